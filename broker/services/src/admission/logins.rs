//! Authentication by a SASL exchange or by the credentials in a request. All APIs share the same users.

mod cluster_tokens;

use super::Admission;
use super::backoff::LoginQueues;
use crate::audit::Outcome;
use crate::limits::{LOGIN_WAIT_MAX, PASSWORD_THREADS, PASSWORDS_CACHED_MAX, TICKET_LIFETIME};
use crate::request::RequestContext;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use raftline_engine::telemetry::counters::Count;
use raftline_proto::access::{ScramCredential, ScramMechanism};
use raftline_proto::limits::SCRAM_ITERATIONS;
use raftline_proto::time::Monotonic;
use raftline_security::aws_lc_rs::hmac;
use raftline_security::sasl::{Evidence, Mechanism, SaslError};
use raftline_security::scram::{self, ScramServer};
use raftline_security::tokens::is_jwt;
use raftline_security::{Secret, random_bytes};
use raftline_shard::image::access::UserGroups;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

/// The identity that a client has proved.
#[derive(Clone, Debug)]
pub struct Login {
    pub principal: Arc<str>,
    groups: UserGroups,
    /// When the client must authenticate again.
    pub expires: Option<Monotonic>,
    /// The stored credential that the password matched. `None` for a token.
    credential: Option<Arc<UserCredential>>,
}

impl Login {
    /// Gives a request this login's user, groups and expiry.
    pub fn apply_to(&self, request: &mut RequestContext) {
        request.principal = Arc::clone(&self.principal);
        request.groups = self.groups.clone();
        request.expires = self.expires;
    }
}

#[derive(Debug)]
struct UserCredential {
    key: (Arc<str>, ScramMechanism),
    credential: ScramCredential,
}

/// The reason why a client was not authenticated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The user is unknown, or the password is wrong.
    #[error("{}", SaslError::WrongPassword)]
    WrongPassword,
    /// The login failed otherwise, and a retry would fail too. The text never quotes the client's input.
    #[error("{0}")]
    Refused(String),
    #[error("authentication is temporarily unavailable: try again")]
    Unavailable,
}

/// The state of a SASL exchange between two messages.
pub enum SaslExchange {
    Begun(Mechanism),
    Challenged(ScramMechanism, Box<ScramServer>),
}

/// The state for verifying passwords and issuing tokens, and the counts of logins.
pub struct Logins {
    /// A random key of this process. It signs the tokens that are issued after a login, and hashes the cached
    /// passwords.
    key: hmac::Key,
    queues: LoginQueues,
    hash_permits: Arc<Semaphore>,
    /// A cache of passwords that were already verified, which avoids repeating the slow password hashing. Each item is
    /// a keyed hash of a password and the credential that it matched.
    verified: Mutex<HashSet<Vec<u8>>>,
    pub accepted: Count,
    pub failed: Count,
    pub passwords_hashed: Count,
}

impl Default for Logins {
    fn default() -> Self {
        let (queues, verified, accepted, failed, passwords_hashed) = Default::default();
        let key = hmac::Key::new(hmac::HMAC_SHA256, &random_bytes::<32>());
        let lanes = Arc::new(Semaphore::new(PASSWORD_THREADS));
        Self {
            key,
            queues,
            hash_permits: lanes,
            verified,
            accepted,
            failed,
            passwords_hashed,
        }
    }
}

impl Logins {
    /// Signs the concatenation of `parts`. Different inputs must not give the same bytes, so the first part must name
    /// the signature's purpose, and only the last part may have a length that the client chooses.
    fn sign(&self, parts: &[&[u8]]) -> Vec<u8> {
        hmac::sign(&self.key, &parts.concat()).as_ref().to_vec()
    }

    /// Runs the slow hashing of a password on one of a few threads.
    async fn hash<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, LoginError> {
        let queued = Arc::clone(&self.hash_permits).acquire_owned();
        let lane = timeout(LOGIN_WAIT_MAX, queued)
            .await
            .or(Err(LoginError::Unavailable))?;
        self.passwords_hashed.add(1);

        let hashed = tokio::task::spawn_blocking(move || (work(), lane).0);
        hashed.await.or(Err(LoginError::Unavailable))
    }
}

/// A guard that counts and audits a login attempt when it is dropped. The attempt is thus recorded even if the client
/// disconnects before the result is sent.
struct LoginAttempt<'a> {
    admission: &'a Admission,
    request: &'a RequestContext,
    user: &'a str,
    failure: Option<String>,
}

impl Drop for LoginAttempt<'_> {
    fn drop(&mut self) {
        let Self {
            admission,
            request,
            user,
            failure,
        } = self;
        let Some(why) = failure else {
            return admission.logins.accepted.add(1);
        };

        admission.logins.failed.add(1);

        // An unknown user name is not logged: it may be a password typed in the wrong field.
        let named = admission
            .known_credential(user, ScramMechanism::ALL)
            .map(|_| format!("user:{user}"));

        admission.audit.record_refusal(
            request,
            ("login", &named.unwrap_or_default()),
            Outcome::Unauthenticated,
            why,
        );
    }
}

impl From<SaslError> for LoginError {
    fn from(error: SaslError) -> Self {
        if matches!(error, SaslError::WrongPassword) {
            Self::WrongPassword
        } else {
            Self::Refused(error.to_string())
        }
    }
}

impl Admission {
    /// Processes the client's next SASL message. Returns the response and, after the last message, the login.
    pub fn sasl_step<'a>(
        &'a self,
        request: &'a RequestContext,
        exchange: &'a mut SaslExchange,
        message: &'a [u8],
    ) -> BoxFuture<'a, Result<(String, Option<Login>), LoginError>> {
        Box::pin(async move {
            self.wait_for_users().await?;
            let evidence = match *exchange {
                SaslExchange::Begun(Mechanism::Plain) => Evidence::of_plain(message),
                SaslExchange::Begun(Mechanism::OAuthBearer) => Evidence::of_oauth_bearer(message),
                SaslExchange::Begun(Mechanism::Scram(mechanism)) => {
                    let find = |user: &str| self.credential(user, &[mechanism]).credential;
                    match ScramServer::begin(mechanism, message, &scram::nonce(), find) {
                        Ok((server, challenge)) => {
                            *exchange = SaslExchange::Challenged(mechanism, Box::new(server));
                            return Ok((challenge, None));
                        }
                        Err(error) => Err(error),
                    }
                }
                SaslExchange::Challenged(mechanism, ref server) => {
                    let (user, credential) = server.claim();
                    let claimed = UserCredential {
                        key: (user.into(), mechanism),
                        credential: credential.clone(),
                    };
                    let judging =
                        async { Ok((server.finish(message)?, Some(self.login_by(claimed)?))) };
                    return self.attempt(request, user, judging).await;
                }
            };

            Ok((String::new(), Some(self.log_in(request, evidence).await?)))
        })
    }

    /// Checks a password, an OAuth token, or a ticket (a token that this broker issued after an earlier login). A wrong
    /// password or OAuth token is reported only after a delay.
    pub fn log_in<'a>(
        &'a self,
        request: &'a RequestContext,
        evidence: Result<Evidence, SaslError>,
    ) -> BoxFuture<'a, Result<Login, LoginError>> {
        Box::pin(async move {
            self.wait_for_users().await?;
            match evidence {
                Ok(Evidence::Password { user, password }) => {
                    self.attempt(request, &user, self.check_password(&user, password))
                        .await
                }
                Ok(Evidence::Token { token, user }) => {
                    if let Some(keys) = &self.security.token_keys
                        && keys.current().is_none_or(|keys| keys.lacks_key_of(&token))
                    {
                        keys.refresh().await;
                    }
                    self.attempt(request, "", async {
                        self.check_token(&token, user.as_deref())
                    })
                    .await
                }
                // No backoff: a ticket cannot be guessed, and after a restart every client presents a stale one.
                Ok(Evidence::Ticket(ticket)) => self.check_ticket(&ticket).ok_or_else(|| {
                    LoginError::Refused(
                        "the session from an earlier login is not valid any more: log in again"
                            .into(),
                    )
                }),
                Ok(Evidence::ClusterToken(token)) => {
                    self.check_cluster_token(request, &token).await
                }
                Err(error) => self.attempt(request, "", async { Err(error.into()) }).await,
            }
        })
    }

    /// Interprets the credentials of Redis' `AUTH`, whose password may be an OAuth token. The user `default` stands for
    /// the user that the token names.
    pub fn password_or_token(&self, user: String, secret: Secret) -> Evidence {
        let accepts_tokens = self.check_offered(Mechanism::OAuthBearer).is_ok();
        if !accepts_tokens || !is_jwt(&secret) {
            return Evidence::Password {
                user,
                password: secret,
            };
        }

        Evidence::Token {
            token: secret,
            user: Some(user).filter(|user| user != "default"),
        }
    }

    /// Returns whether the login has not expired and its password has not changed.
    pub fn is_login_valid(&self, login: &Login) -> bool {
        let is_current = |known: &Arc<UserCredential>| {
            self.view.with_image(|image| {
                image.access.credentials.get(&known.key) == Some(&known.credential)
            })
        };
        login.expires.is_none_or(|end| self.clock.monotonic() < end)
            && login.credential.as_ref().is_none_or(is_current)
    }

    /// Returns a ticket (a signed token that replaces the password in later requests to this process) and its lifetime.
    /// A login with an OAuth token gets no ticket, so a ticket needs no groups.
    pub fn ticket(&self, login: &Login) -> Option<(Secret, Duration)> {
        Some((
            self.ticket_of(login.credential.as_ref()?, self.clock.monotonic()),
            self.ticket_lifetime(),
        ))
    }

    /// Counts and audits a client that is rejected before it has presented credentials.
    pub fn reject_unauthenticated(&self, request: &RequestContext, why: &str) {
        self.logins.failed.add(1);
        self.audit
            .record_refusal(request, ("login", ""), Outcome::Unauthenticated, why);
    }

    /// Waits until this broker's metadata, which holds the users, has caught up after a start. Otherwise a valid login
    /// could fail, and Kafka clients do not retry a failed login.
    async fn wait_for_users(&self) -> Result<(), LoginError> {
        self.view.current().await;
        if self.view.with_image(|image| image.cluster.is_some()) {
            Ok(())
        } else {
            Err(LoginError::Unavailable)
        }
    }

    async fn attempt<T>(
        &self,
        request: &RequestContext,
        user: &str,
        judging: impl Future<Output = Result<T, LoginError>>,
    ) -> Result<T, LoginError> {
        let mut attempt = LoginAttempt {
            admission: self,
            request,
            user,
            failure: Some(
                "the client disconnected while the broker was checking its credentials".into(),
            ),
        };

        let judged = self
            .logins
            .queues
            .run_serialized(request.ip(), judging)
            .await;
        let judged = judged.unwrap_or(Err((LoginError::Unavailable, Duration::ZERO)));
        attempt.failure = judged.as_ref().err().map(|(error, _)| error.to_string());
        drop(attempt);

        if let Some(delay) = judged.as_ref().err().map(|(_, delay)| *delay) {
            sleep(delay).await;
        }
        judged.map_err(|(error, _)| error)
    }

    async fn check_password(&self, user: &str, password: Secret) -> Result<Login, LoginError> {
        self.check_offered(Mechanism::Plain)?;
        let logins = &self.logins;
        let known = self.credential(user, ScramMechanism::ALL);
        let digest = logins.sign(&[
            b"password",
            &known.credential.stored_key,
            password.expose().as_bytes(),
        ]);

        if !logins.verified.lock().contains(&digest) {
            let mechanism = known.key.1;
            let credential = known.credential.clone();
            let matches = move || scram::is_password(mechanism, &credential, &password);
            if !logins.hash(matches).await? {
                return Err(SaslError::WrongPassword.into());
            }

            let mut verified = logins.verified.lock();
            if verified.len() >= PASSWORDS_CACHED_MAX {
                verified.clear();
            }
            verified.insert(digest);
        }

        self.login_by(known)
    }

    fn check_token(&self, token: &Secret, claimed: Option<&str>) -> Result<Login, LoginError> {
        self.check_offered(Mechanism::OAuthBearer)?;
        let issuer = self
            .security
            .token_keys
            .as_ref()
            .ok_or(LoginError::Unavailable)?;
        let verified = issuer.current().ok_or(LoginError::Unavailable)?.verify(
            token,
            &issuer.config.rules,
            self.clock.now().wall,
        );
        let verified = verified.map_err(|error| LoginError::Refused(error.to_string()))?;
        let user = verified.user;
        let left = verified.lifetime;

        if claimed.is_some_and(|claimed| claimed != user) {
            return Err(SaslError::OtherIdentity.into());
        }

        let groups = accept_groups(&verified.groups)?;
        let expires = Some(
            self.clock
                .after(left.min(self.security.config.session_max.unwrap_or(left))),
        );

        Ok(Login {
            principal: format!("User:{user}").into(),
            groups,
            expires,
            credential: None,
        })
    }

    fn check_ticket(&self, ticket: &Secret) -> Option<Login> {
        let bytes = STANDARD.decode(ticket.expose()).ok()?;
        let (given, rest) = bytes.split_first_chunk::<32>()?.1.split_first_chunk()?;
        let given = Monotonic(u64::from_le_bytes(*given));
        let (mechanism, user) = rest.split_first()?;
        let known = self.credential(
            str::from_utf8(user).ok()?,
            &[ScramMechanism::from_code(*mechanism)?],
        );
        if self.ticket_of(&known, given) != *ticket
            || self.clock.monotonic().since(given) >= self.ticket_lifetime()
        {
            return None;
        }

        Some(Login {
            expires: self.security.config.session_max.map(|max| given + max),
            ..self.login_by(known).ok()?
        })
    }

    /// Encodes a ticket, the token that a client sends in place of its password after a login. It holds a signature,
    /// the issue time, the SCRAM mechanism and the user. The signature also covers the stored credential, so a password
    /// change invalidates the ticket.
    fn ticket_of(
        &self,
        UserCredential {
            key: (user, mechanism),
            credential,
        }: &UserCredential,
        given: Monotonic,
    ) -> Secret {
        let said = [
            &given.0.to_le_bytes()[..],
            &mechanism.code().to_le_bytes(),
            user.as_bytes(),
        ]
        .concat();

        Secret::new(
            STANDARD.encode(
                [
                    self.logins
                        .sign(&[b"ticket", &credential.stored_key, &said]),
                    said,
                ]
                .concat(),
            ),
        )
    }

    fn ticket_lifetime(&self) -> Duration {
        self.security
            .config
            .session_max
            .unwrap_or(TICKET_LIFETIME)
            .min(TICKET_LIFETIME)
    }

    fn check_offered(&self, mechanism: Mechanism) -> Result<(), LoginError> {
        let refused = || {
            LoginError::Refused(format!(
                "{} is not among this broker's sasl-mechanisms",
                mechanism.name()
            ))
        };

        self.security
            .config
            .mechanisms
            .contains(&mechanism)
            .then_some(())
            .ok_or_else(refused)
    }

    /// Creates the login, unless the user was deleted or changed while the client was proving its password.
    fn login_by(&self, proved: UserCredential) -> Result<Login, LoginError> {
        let login = Login {
            principal: format!("User:{}", proved.key.0).into(),
            groups: UserGroups::default(),
            expires: None,
            credential: Some(Arc::new(proved)),
        };
        let expires = self
            .security
            .config
            .session_max
            .map(|max| self.clock.after(max));

        if self.is_login_valid(&login) {
            Ok(Login { expires, ..login })
        } else {
            Err(SaslError::WrongPassword.into())
        }
    }

    /// Returns the user's credential. For an unknown user, returns a fake one that matches no password, so that the
    /// login fails at the same step and as slowly as with a wrong password.
    fn credential(&self, user: &str, mechanisms: &[ScramMechanism]) -> UserCredential {
        self.known_credential(user, mechanisms).unwrap_or_else(|| {
            let mechanism = mechanisms[0];
            let iterations = *SCRAM_ITERATIONS.start();

            // Like a real salt, this one is the same on every broker. Unauthenticated clients cannot learn the cluster
            // id.
            let key = hmac::Key::new(
                hmac::HMAC_SHA256,
                &self
                    .identity
                    .cluster_id()
                    .map_or(0, |id| id.0)
                    .to_le_bytes(),
            );
            let salt = hmac::sign(&key, format!("{mechanism}{user}").as_bytes());

            UserCredential {
                key: (user.into(), mechanism),
                credential: scram::credential(
                    mechanism,
                    &random_bytes::<32>(),
                    salt.as_ref(),
                    iterations,
                ),
            }
        })
    }

    /// Returns the user's credential for the first of `mechanisms` that has one.
    fn known_credential(
        &self,
        user: &str,
        mechanisms: &[ScramMechanism],
    ) -> Option<UserCredential> {
        let image = self.view.image();
        mechanisms.iter().find_map(|mechanism| {
            let key = (user.into(), *mechanism);
            Some(UserCredential {
                credential: image.access.credentials.get(&key)?.clone(),
                key,
            })
        })
    }
}

/// Accepts all of a token's groups, or rejects the login. A login with only some of them could escape a deny ACL.
fn accept_groups(names: &[String]) -> Result<UserGroups, LoginError> {
    UserGroups::new(names).map_err(|why| {
        LoginError::Refused(format!(
            "{why}. Configure the token's issuer to list only the groups that ACLs name"
        ))
    })
}
