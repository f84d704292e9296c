//! The SASL exchange of a new connection.

use super::Connection;
use crate::credentials::{Account, Login};
use crate::error::ClientError;
use crate::limits::SESSION_MAX;
use crate::messages::handshake::{SaslAuthenticate, SaslHandshake};
use crate::messages::single;
use crate::wire::{Budget, Result};
use bytes::Bytes;
use jiff::Timestamp;
use raftline_common::untrusted::excerpt;
use raftline_kafka::error::ErrorCode;
use raftline_proto::access::ScramMechanism;
use raftline_security::Secret;
use raftline_security::sasl::Mechanism;
use raftline_security::scram::{self, ScramClient};
use std::time::Duration;
use tokio::time::Instant;

/// Logs in, and returns the time at which to replace the connection if its session expires (KIP-368).
pub(super) async fn log_in(
    connection: &mut Connection,
    login: &Login,
    budget: &Budget,
) -> Result<Option<Instant>> {
    let started = Instant::now();

    match Box::pin(authenticate(connection, login, budget)).await {
        Ok(lifetime) => Ok(lifetime.map(|lifetime| started + lifetime.min(SESSION_MAX) * 3 / 4)),
        Err(error @ ClientError::Kafka { .. }) => {
            if let Login::OAuth { tokens, .. } = login {
                tokens.note_rejection();
            }

            Err(failure(connection, format!("{error}. {}", advice(login))))
        }
        Err(error) => Err(error),
    }
}

/// Returns the lifetime of the session.
async fn authenticate(
    connection: &mut Connection,
    login: &Login,
    budget: &Budget,
) -> Result<Option<Duration>> {
    let handshake = SaslHandshake(mechanism(login).name());
    connection.exchange(&handshake, &[()], budget).await?;

    match login {
        Login::Plain(account) => {
            let message = format!("\0{}\0{}", account.user, account.password.expose());
            let (_, lifetime) = send(connection, message, budget).await?;
            Ok(lifetime)
        }
        Login::Scram(mechanism, account) => {
            prove_password(connection, *mechanism, account, budget).await
        }
        Login::OAuth { tokens, extensions } => {
            let token = tokens.token().await?;
            present_token(connection, &token, extensions, budget).await
        }
        Login::Iam(key) => {
            let token = key.token(&connection.address, Timestamp::now())?;
            present_token(connection, &token, &[], budget).await
        }
    }
}

async fn prove_password(
    connection: &mut Connection,
    mechanism: ScramMechanism,
    account: &Account,
    budget: &Budget,
) -> Result<Option<Duration>> {
    let (client, first) = ScramClient::begin(mechanism, &account.user, scram::nonce());
    let (challenge, _) = send(connection, first, budget).await?;

    // PBKDF2 takes milliseconds, which is too long for a network thread.
    let password = account.password.clone();
    let (proof, expected) =
        tokio::task::spawn_blocking(move || client.prove(&challenge, &password))
            .await
            .map_err(|error| failure(connection, error))?
            .map_err(|error| failure(connection, error))?;

    let (signature, lifetime) = send(connection, proof, budget).await?;
    if !expected.is(&signature) {
        return Err(failure(
            connection,
            "the broker did not prove that it knows the password",
        ));
    }
    Ok(lifetime)
}

/// Performs the exchange of OAUTHBEARER (RFC 7628).
async fn present_token(
    connection: &mut Connection,
    token: &Secret,
    extensions: &[String],
    budget: &Budget,
) -> Result<Option<Duration>> {
    let mut message = format!("n,,\x01auth=Bearer {}\x01", token.expose());
    for extension in extensions {
        message.push_str(extension);
        message.push('\x01');
    }
    message.push('\x01');

    let (objection, lifetime) = send(connection, message, budget).await?;
    if objection.is_empty() {
        return Ok(lifetime);
    }

    // A broker rejects a token with a challenge, whose text could quote the token. It records the failed login only
    // after this acknowledgement, and may close the connection without a response.
    _ = send(connection, "\x01".to_owned(), budget).await;
    Err(ErrorCode::SaslAuthenticationFailed.into())
}

/// Returns the broker's message, and the lifetime of the session.
async fn send(
    connection: &mut Connection,
    message: String,
    budget: &Budget,
) -> Result<(Bytes, Option<Duration>)> {
    let request = SaslAuthenticate(message);
    single(connection.exchange(&request, &[()], budget).await?)
}

const fn mechanism(login: &Login) -> Mechanism {
    match login {
        Login::Plain(_) => Mechanism::Plain,
        Login::Scram(mechanism, _) => Mechanism::Scram(*mechanism),
        Login::OAuth { .. } | Login::Iam(_) => Mechanism::OAuthBearer,
    }
}

/// Returns the next step after the source has rejected a login.
const fn advice(login: &Login) -> &'static str {
    match login {
        Login::Plain(_) | Login::Scram(..) => {
            "Check sasl.mechanism, the user name and the password"
        }
        Login::OAuth { .. } => {
            "Check sasl.mechanism, the scope and the SASL extensions, and that the source trusts the token server"
        }
        Login::Iam(_) => {
            "Check that this is MSK's IAM port, that the AWS key has not expired and may connect, the region, and \
             this broker's clock"
        }
    }
}

fn failure(connection: &Connection, cause: impl ToString) -> ClientError {
    ClientError::Login {
        address: excerpt(&connection.address),
        cause: cause.to_string(),
    }
}
