//! The SASL exchange of a new connection.

use super::Connection;
use crate::credentials::{Login, Mechanism};
use crate::error::{ClientError, printable};
use crate::limits::SESSION_MAX;
use crate::messages::handshake::{SaslAuthenticate, SaslHandshake};
use crate::messages::single;
use crate::wire::{Budget, Result};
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

    match authenticate(connection, login, budget).await {
        Ok(lifetime) => Ok(lifetime.map(|lifetime| started + lifetime.min(SESSION_MAX) * 3 / 4)),
        Err(error @ ClientError::Kafka { .. }) => {
            let cause = format!("{error}. Check sasl.mechanism, the user name and the password");
            Err(failure(connection, cause))
        }
        Err(error) => Err(error),
    }
}

async fn authenticate(
    connection: &mut Connection,
    login: &Login,
    budget: &Budget,
) -> Result<Option<Duration>> {
    connection
        .exchange(&SaslHandshake(login.mechanism.name()), &[()], budget)
        .await?;

    let Mechanism::Scram(mechanism) = login.mechanism else {
        let message = SaslAuthenticate(format!("\0{}\0{}", login.user, login.password.expose()));
        let (_, lifetime) = single(connection.exchange(&message, &[()], budget).await?)?;
        return Ok(lifetime);
    };

    let (client, first) = ScramClient::begin(mechanism, &login.user, scram::nonce());
    let (challenge, _) = single(
        connection
            .exchange(&SaslAuthenticate(first), &[()], budget)
            .await?,
    )?;

    // PBKDF2 takes milliseconds, which is too long for a network thread.
    let password = login.password.clone();
    let (proof, expected) =
        tokio::task::spawn_blocking(move || client.prove(&challenge, &password))
            .await
            .map_err(|error| failure(connection, error))?
            .map_err(|error| failure(connection, error))?;

    let (signature, lifetime) = single(
        connection
            .exchange(&SaslAuthenticate(proof), &[()], budget)
            .await?,
    )?;
    if !expected.is(&signature) {
        return Err(failure(
            connection,
            "the broker did not prove that it knows the password",
        ));
    }
    Ok(lifetime)
}

fn failure(connection: &Connection, cause: impl ToString) -> ClientError {
    ClientError::Login {
        address: printable(&connection.address),
        cause: cause.to_string(),
    }
}
