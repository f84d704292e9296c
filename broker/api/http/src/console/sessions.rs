//! Console sessions: a user logs in once, and the browser then sends a cookie. Sessions exist only in this broker
//! process.

use super::{Console, Empty, Viewer};
use crate::header_text;
use crate::json::HttpError;
use crate::limits::{SESSION_LIFETIME, SESSIONS_MAX, SESSIONS_PER_USER_MAX};
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use raftline_proto::access::{Operation, Resource};
use raftline_security::{Secret, random_bytes};
use raftline_services::admission::logins::Login;
use raftline_services::broker::Broker;
use raftline_services::request::ANONYMOUS;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

pub(crate) struct BrowserSession {
    /// The user's login, which expires together with the session.
    pub(crate) login: Login,
    cookie: Secret,
    /// A token against cross-site request forgery. Only the console's own page can read it, and every request that
    /// changes something must carry it.
    csrf_token: Secret,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct LoginRequired {
    needs_login: bool,
}

/// The viewer's identity, and its permissions on the cluster.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct SessionDetails {
    cluster: String,
    node: u32,
    principal: String,
    can_log_in: bool,
    csrf_token: Option<String>,
    may_describe: bool,
    may_alter: bool,
    may_alter_configs: bool,
}

impl Console {
    /// Returns the request's session, if it has a valid one. Fails if the request changes something and lacks the
    /// session's CSRF token.
    pub(crate) fn find_session(
        &self,
        broker: &Broker,
        request: &Request,
    ) -> Result<Option<Arc<BrowserSession>>, HttpError> {
        let header = |name| header_text(request.headers(), name);
        let name = cookie_name(broker);
        let cookie = header("cookie")
            .split(';')
            .find_map(|part| part.trim().strip_prefix(&name)?.strip_prefix('='));
        let session = cookie.and_then(|cookie| {
            self.sessions
                .lock()
                .iter()
                .find(|it| it.cookie.is(cookie.as_bytes()))
                .cloned()
        });
        let session = session.filter(|session| broker.admission.is_login_valid(&session.login));
        let lacks_token = session
            .as_ref()
            .is_some_and(|it| !it.csrf_token.is(header("x-csrf-token").as_bytes()));

        if !request.method().is_safe() && lacks_token {
            let why = "nothing was changed, because this page does not match your current login (wrong or missing \
                 CSRF token). Reload the page, then try again";
            return Err(HttpError::new(StatusCode::FORBIDDEN, 40301, why));
        }

        Ok(session)
    }

    fn begin(&self, broker: &Broker, login: Login) -> Arc<BrowserSession> {
        let [cookie, csrf_token] =
            [(); 2].map(|()| Secret::new(URL_SAFE_NO_PAD.encode(random_bytes::<32>())));
        let mut sessions = self.sessions.lock();
        sessions.retain(|session| broker.admission.is_login_valid(&session.login));

        let own: Vec<usize> = (0..sessions.len())
            .filter(|at| sessions[*at].login.principal == login.principal)
            .collect();
        if own.len() >= SESSIONS_PER_USER_MAX || sessions.len() >= SESSIONS_MAX {
            sessions.remove(own.first().copied().unwrap_or(0));
        }

        let session = Arc::new(BrowserSession {
            login,
            cookie,
            csrf_token,
        });
        sessions.push_back(Arc::clone(&session));
        session
    }
}

impl Viewer {
    /// Returns false after a logout, a password change or the expiry of the login.
    pub(super) fn is_still_logged_in(&self) -> bool {
        let login = self
            .session
            .as_ref()
            .map(|session| &session.login)
            .or(self.login.as_ref());

        login.is_none_or(|login| self.broker.admission.is_login_valid(login))
            && self.session.as_ref().is_none_or(|own| {
                self.console
                    .sessions
                    .lock()
                    .iter()
                    .any(|it| Arc::ptr_eq(it, own))
            })
    }

    fn set_cookie(&self, value: &str, lifetime: Duration) -> Response {
        let name = cookie_name(&self.broker);
        let seconds = lifetime.as_secs();
        let secure = if self.identity.has_tls {
            "; Secure"
        } else {
            ""
        };
        let cookie = format!(
            "{name}={value}; Path=/console; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}"
        );

        ([(header::SET_COOKIE, cookie)], Json(Empty {})).into_response()
    }
}

/// Describes the viewer's session. A viewer that has not logged in learns only that a login is required.
pub(super) async fn describe(Extension(viewer): Extension<Viewer>) -> Response {
    let Viewer {
        broker,
        context,
        identity: visitor,
        session,
        ..
    } = &viewer;
    if visitor.needs_login() && session.is_none() && viewer.login.is_none() {
        return Json(LoginRequired { needs_login: true }).into_response();
    }

    Json(SessionDetails {
        cluster: broker.identity.cluster_name(),
        node: broker.identity.node().0,
        principal: context.principal.to_string(),
        can_log_in: visitor.policy.sasl && &*context.principal == ANONYMOUS,
        csrf_token: session
            .as_ref()
            .map(|session| session.csrf_token.expose().to_owned()),
        may_describe: viewer.may(Operation::Describe, Resource::CLUSTER),
        may_alter: viewer.may(Operation::Alter, Resource::CLUSTER),
        may_alter_configs: viewer.may(Operation::AlterConfigs, Resource::CLUSTER),
    })
    .into_response()
}

/// Starts a session for a user whose password or token the middleware has already verified. An existing session cookie
/// cannot be used to start a new session.
pub(super) async fn log_in(Extension(viewer): Extension<Viewer>) -> Result<Response, HttpError> {
    let lacking = || {
        HttpError::malformed(if viewer.identity.policy.sasl {
            "the login failed, because the request has no Authorization header"
        } else {
            "this listener does not use passwords or tokens, because SASL is not enabled on it. Open the \
             console without logging in"
        })
    };
    let mut login = viewer.login.clone().ok_or_else(lacking)?;
    let clock = viewer.broker.clock;
    let ends = *login
        .expires
        .insert(clock.no_later_than(login.expires, SESSION_LIFETIME));

    Ok(viewer.set_cookie(
        viewer.console.begin(&viewer.broker, login).cookie.expose(),
        ends.since(clock.monotonic()),
    ))
}

pub(super) async fn log_out(Extension(viewer): Extension<Viewer>) -> Response {
    viewer.console.sessions.lock().retain(|it| {
        viewer
            .session
            .as_ref()
            .is_none_or(|own| !Arc::ptr_eq(it, own))
    });
    viewer.set_cookie("", Duration::ZERO)
}

/// Returns the cookie's name. It includes the node id, because cookies ignore ports and brokers may share a host.
fn cookie_name(broker: &Broker) -> String {
    format!("raftline-{}", broker.identity.node())
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<LoginRequired>();
    types.add::<SessionDetails>();
}
