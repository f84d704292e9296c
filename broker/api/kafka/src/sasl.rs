//! SASL authentication of a connection (KIP-43, KIP-152), and reauthentication before the login expires (KIP-368).
//!
//! Every request frame goes to the [`SaslSession`] first. Until the client has logged in, only ApiVersions and SASL
//! requests are decoded. Any failure closes the connection.

use super::call::{Call, CloseReason, ResponseFrames};
use super::listener::{ListenerState, text};
use crate::limits::{LOGIN_MESSAGE_BYTES_MAX, LOGIN_REQUESTS_MAX};
use bytes::Bytes;
use raftline_kafka::api::Api;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use raftline_kafka::limits::FRAME_BYTES_MAX;
use raftline_kafka::messages::{Body, encode};
use raftline_kafka::request::Request;
use raftline_listener::client_identity::ClientIdentity;
use raftline_security::sasl::Mechanism;
use raftline_services::admission::logins::{LoginError, SaslExchange};
use raftline_services::broker::Broker;
use raftline_services::request::RequestContext;
use std::sync::Arc;

pub(crate) struct SaslSession {
    broker: Arc<Broker>,
    pub(crate) identity: Arc<ClientIdentity>,
    /// The client's authenticated identity and its expiry.
    pub(crate) client: RequestContext,
    state: SaslState,
    /// The mechanism of the first login. Reauthentication must keep the mechanism and the principal.
    logged_in_by: Option<Mechanism>,
    /// The number of frames received since the connection, or the current login exchange, began.
    frames: u32,
}

enum SaslState {
    /// The initial state, in which only ApiVersions requests have arrived.
    Fresh,
    /// A login is in progress. After a version 0 handshake, the SASL messages arrive as bare frames without a request
    /// header.
    Exchanging {
        mechanism: Mechanism,
        exchange: SaslExchange,
        is_bare: bool,
    },
    Serving,
}

/// A response that the SASL session produces itself, and whether the connection stays open afterwards.
pub(crate) type SaslAnswer = (ResponseFrames, Result<(), CloseReason>);

impl SaslSession {
    pub(crate) fn new(broker: Arc<Broker>, visitor: Arc<ClientIdentity>) -> Self {
        let state = if visitor.policy.sasl {
            SaslState::Fresh
        } else {
            SaslState::Serving
        };

        Self {
            broker,
            client: visitor.client.clone(),
            identity: visitor,
            state,
            logged_in_by: None,
            frames: 0,
        }
    }

    /// Returns the size limit for the next frame.
    pub(crate) fn bytes_max(&self) -> u32 {
        if self.serves() {
            FRAME_BYTES_MAX
        } else {
            LOGIN_MESSAGE_BYTES_MAX
        }
    }

    /// Counts a frame against the limit on requests before login. Returns true if the frame is a bare SASL message
    /// without a request header, which must go to [`SaslSession::handle_bare_frame`].
    pub(crate) fn is_bare(&mut self) -> Result<bool, CloseReason> {
        self.frames = if self.serves() { 0 } else { self.frames + 1 };
        if self.frames > LOGIN_REQUESTS_MAX {
            return Err(self.reject(
                "the client sent too many requests before completing SASL authentication. Check its \
                     security.protocol and sasl.mechanism",
            ));
        }

        Ok(matches!(
            self.state,
            SaslState::Exchanging { is_bare: true, .. }
        ))
    }

    /// Returns true if the request must go to [`SaslSession::handle_request`], and false if it may go to its handler.
    pub(crate) fn intercepts(&mut self, api: Api) -> Result<bool, CloseReason> {
        match (&self.state, api) {
            (SaslState::Fresh, Api::ApiVersions) => Ok(false),
            (SaslState::Fresh, Api::SaslHandshake)
            | (SaslState::Exchanging { .. }, Api::SaslAuthenticate) => Ok(true),
            (SaslState::Serving, Api::SaslHandshake) => Ok(self.client.expires.is_some()),
            _ if !self.serves() => Err(self.reject(&format!(
                "the client sent {api} before it had logged in, but this listener needs SASL. Set the \
                 client's security.protocol to SASL_SSL or SASL_PLAINTEXT"
            ))),
            _ if self.client.has_expired(&self.broker.clock) => {
                Err(CloseReason::refused("the client's login has expired"))
            }
            _ => {
                self.state = SaslState::Serving;
                Ok(false)
            }
        }
    }

    pub(crate) async fn handle_request(
        &mut self,
        request: &Request,
    ) -> Result<SaslAnswer, CloseReason> {
        let version = request.header.version;
        let correlation_id = request.header.correlation_id;
        self.client.client_id = request
            .header
            .client_id
            .as_deref()
            .unwrap_or_default()
            .into();

        let (frame, goes_on) = match Body::decode(request).map_err(CloseReason::refused)? {
            Body::SaslHandshake(asked) => {
                let offered = self
                    .broker
                    .security
                    .config
                    .mechanisms
                    .iter()
                    .map(|mechanism| text(mechanism.name()))
                    .collect();

                let begun = self.begin(&asked.mechanism, version);
                let code = begun
                    .as_ref()
                    .err()
                    .map_or(ErrorCode::None, |(code, _)| *code);
                let answer = SaslHandshakeResponse::default()
                    .with_mechanisms(offered)
                    .with_error_code(code.code());

                (
                    encode(version, correlation_id, &answer),
                    begun.map_err(|(_, why)| self.reject(&why)),
                )
            }
            Body::SaslAuthenticate(asked) => {
                let (answer, goes_on) = match self.step(&asked.auth_bytes).await {
                    Ok(message) => (self.success_response(message), Ok(())),
                    Err(why @ (LoginError::WrongPassword | LoginError::Refused(_))) => (
                        refusal(
                            ErrorCode::SaslAuthenticationFailed,
                            &format!("Authentication failed: {why}"),
                        ),
                        Err(CloseReason::Unauthenticated),
                    ),
                    // Any error code would be fatal for the client, whereas it retries after a closed connection.
                    Err(unavailable) => return Err(CloseReason::refused(unavailable)),
                };

                (encode(version, correlation_id, &answer), goes_on)
            }
            _ => {
                return Err(CloseReason::refused(
                    "internal error: the broker mistook another request for a SASL login. Please report it \
                     with `raftline debug bundle`",
                ));
            }
        };

        Ok((vec![frame.map_err(CloseReason::refused)?], goes_on))
    }

    pub(crate) async fn handle_bare_frame(
        &mut self,
        message: &[u8],
    ) -> Result<ResponseFrames, CloseReason> {
        let answer = self
            .step(message)
            .await
            .or(Err(CloseReason::Unauthenticated))?;
        let size = u32::try_from(answer.len()).map_err(CloseReason::refused)?;
        Ok(vec![
            Bytes::copy_from_slice(&size.to_be_bytes()),
            answer.into(),
        ])
    }

    fn serves(&self) -> bool {
        match self.state {
            SaslState::Fresh => !self.identity.needs_login(),
            SaslState::Exchanging { .. } => false,
            SaslState::Serving => true,
        }
    }

    fn begin(&mut self, name: &str, version: i16) -> Result<(), (ErrorCode, String)> {
        let offered = Mechanism::named(name)
            .filter(|mechanism| self.broker.security.config.mechanisms.contains(mechanism));
        let mechanism = offered.ok_or_else(|| {
            // The client's own text stays out of the log.
            let asked = Mechanism::named(name).map_or("an unknown SASL mechanism", |known| known.name());
            let accepted: Vec<_> =
                self.broker.security.config.mechanisms.iter().map(|it| it.name()).collect();
            let accepted = accepted.join(", ");
            let why = format!(
                "the client requested {asked}, which --sasl-mechanisms does not enable. Set the client's \
                 sasl.mechanism to one of {accepted}"
            );
            (ErrorCode::UnsupportedSaslMechanism, why)
        })?;

        if self
            .logged_in_by
            .is_some_and(|first| first != mechanism || version == 0)
        {
            let why = if version == 0 {
                "reauthentication needs SaslHandshake version 1, but the client sent version 0. Upgrade \
                 the client"
            } else {
                "reauthentication must use the same SASL mechanism as the connection's first login"
            };
            return Err((ErrorCode::IllegalSaslState, why.to_owned()));
        }

        self.state = SaslState::Exchanging {
            mechanism,
            exchange: SaslExchange::Begun(mechanism),
            is_bare: version == 0,
        };
        Ok(())
    }

    async fn step(&mut self, message: &[u8]) -> Result<String, LoginError> {
        let SaslState::Exchanging {
            mechanism,
            exchange,
            ..
        } = &mut self.state
        else {
            return Err(LoginError::Unavailable);
        };

        let request = RequestContext {
            api: "SaslAuthenticate",
            ..self.client.clone()
        };
        let (answer, login) = self
            .broker
            .admission
            .sasl_step(&request, exchange, message)
            .await?;

        if let Some(login) = login {
            if self.logged_in_by.replace(*mechanism).is_some()
                && login.principal != self.client.principal
            {
                let why = "reauthentication must use the same user as the connection's first login";
                self.broker.admission.reject_unauthenticated(&request, why);
                return Err(LoginError::Refused(why.to_owned()));
            }

            login.apply_to(&mut self.client);
            self.state = SaslState::Serving;
            self.identity.trusted.cancel();
        }

        Ok(answer)
    }

    /// Builds a successful SaslAuthenticate response. The final response of a login carries the session lifetime, where
    /// 0 means unlimited.
    fn success_response(&self, message: String) -> SaslAuthenticateResponse {
        let left = self
            .client
            .expires
            .filter(|_| self.serves())
            .map(|end| end.since(self.broker.clock.monotonic()).as_millis().max(1));
        let lifetime = i64::try_from(left.unwrap_or(0)).unwrap_or(i64::MAX);
        SaslAuthenticateResponse::default()
            .with_error_message(None)
            .with_auth_bytes(message.into())
            .with_session_lifetime_ms(lifetime)
    }

    fn reject(&self, why: &str) -> CloseReason {
        self.broker
            .admission
            .reject_unauthenticated(&self.client, why);
        CloseReason::Unauthenticated
    }
}

/// Rejects a handshake on a listener without SASL, or on a connection that has finished its login. The principal does
/// not change.
pub(crate) async fn unexpected_handshake(
    _: &ListenerState,
    _: &Call,
    _: SaslHandshakeRequest,
) -> SaslHandshakeResponse {
    SaslHandshakeResponse::default().with_error_code(ErrorCode::IllegalSaslState.code())
}

/// Rejects a SaslAuthenticate request on a listener without SASL, or on a connection that has finished its login, like
/// [`unexpected_handshake`].
pub(crate) async fn unexpected_authenticate(
    _: &ListenerState,
    _: &Call,
    _: SaslAuthenticateRequest,
) -> SaslAuthenticateResponse {
    refusal(
        ErrorCode::IllegalSaslState,
        "no login is in progress on this connection. Send SaslHandshake first, and check that this \
         listener uses SASL",
    )
}

fn refusal(code: ErrorCode, why: &str) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse::default()
        .with_error_code(code.code())
        .with_error_message(Some(text(why)))
}
