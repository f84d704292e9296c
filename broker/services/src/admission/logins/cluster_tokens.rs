//! The expiring tokens of etcd's clients, which log in at one broker and send the token to all.
//!
//! A token is `ISSUED.MECHANISM.USER.PROOF`. The proof signs the other parts with the user's password, as in SCRAM.
//! Every broker can thus verify a token with the stored credential, and a change of the password ends it. Brokers share
//! no signing key, with which a reader of the metadata or of a backup could forge tokens.

use super::{Admission, Login, LoginError};
use crate::limits::CLUSTER_TOKENS_LEVEL;
use crate::request::RequestContext;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use futures_util::future::BoxFuture;
use raftline_proto::access::ScramMechanism;
use raftline_security::sasl::{Mechanism, SaslError};
use raftline_security::{Secret, scram};
use std::time::Duration;

/// The parts of a token.
struct ClusterToken<'a> {
    /// The text that the proof signs.
    claims: &'a str,
    /// The time of the login, in milliseconds since 1970.
    issued_ms: i64,
    mechanism: ScramMechanism,
    user: String,
    proof: Vec<u8>,
}

impl<'a> ClusterToken<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (claims, proof) = text.rsplit_once('.')?;
        let (issued_ms, rest) = claims.split_once('.')?;
        let (mechanism, user) = rest.split_once('.')?;

        Some(Self {
            claims,
            issued_ms: issued_ms.parse().ok()?,
            mechanism: ScramMechanism::from_code(mechanism.parse::<i8>().ok()?)?,
            user: String::from_utf8(URL_SAFE_NO_PAD.decode(user).ok()?).ok()?,
            proof: URL_SAFE_NO_PAD.decode(proof).ok()?,
        })
    }
}

impl Admission {
    /// Returns an `Authorization` header that replaces the password of a login on every broker.
    ///
    /// # Errors
    /// Fails if the login used no password, or if the broker is stopping.
    pub fn cluster_token<'a>(
        &'a self,
        login: &'a Login,
        password: Secret,
    ) -> BoxFuture<'a, Result<String, LoginError>> {
        Box::pin(async move {
            let known = login.credential.clone().ok_or(LoginError::WrongPassword)?;
            let (user, mechanism) = known.key.clone();

            // An older broker accepts only the password itself.
            if self.view.with_image(|image| image.feature_level) < CLUSTER_TOKENS_LEVEL {
                let pair = format!("{user}:{}", password.expose());
                return Ok(format!("Basic {}", STANDARD.encode(pair)));
            }

            let claims = format!(
                "{}.{}.{}",
                self.clock.now().wall.get(),
                mechanism.code(),
                URL_SAFE_NO_PAD.encode(&*user)
            );
            let message = self.token_message(&claims);
            let prove = move || scram::prove(mechanism, &known.credential, &password, &message);
            let proof = self.logins.hash(prove).await?;

            Ok(format!(
                "Cluster {claims}.{}",
                URL_SAFE_NO_PAD.encode(proof)
            ))
        })
    }

    /// Verifies a token. A wrong proof is reported after a delay, because it could test a guessed password.
    pub(super) async fn check_cluster_token(
        &self,
        request: &RequestContext,
        token: &Secret,
    ) -> Result<Login, LoginError> {
        self.check_offered(Mechanism::Plain)?;
        let expired =
            || LoginError::Refused("the token is malformed or has expired: log in again".into());
        let token = ClusterToken::parse(token.expose()).ok_or_else(expired)?;

        // The issuer's clock may be ahead of this broker's.
        let now = self.clock.now();
        let age = Duration::from_millis(now.wall.get().abs_diff(token.issued_ms));
        if age >= self.ticket_lifetime() {
            return Err(expired());
        }

        let verify = async {
            let known = self.credential(&token.user, &[token.mechanism]);
            let message = self.token_message(token.claims);
            if !scram::is_proof(token.mechanism, &known.credential, &token.proof, &message) {
                return Err(SaslError::WrongPassword.into());
            }
            self.login_by(known)
        };
        let login = self.attempt(request, &token.user, verify).await?;

        let session_max = self.security.config.session_max;
        Ok(Login {
            expires: session_max.map(|max| now.monotonic + max.saturating_sub(age)),
            ..login
        })
    }

    /// Returns the message that a token's proof signs. No SCRAM exchange starts like it.
    fn token_message(&self, claims: &str) -> String {
        let cluster = self.identity.cluster_id().map_or(0, |id| id.0);
        format!("token,{cluster},{claims}")
    }
}
