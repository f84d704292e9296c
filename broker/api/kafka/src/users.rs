//! DescribeUserScramCredentials and AlterUserScramCredentials (KIP-554). Responses never contain a salt or a key.

use super::call::Call;
use super::errors::{self, KafkaError, outcome};
use super::listener::{ListenerState, text};
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use raftline_kafka::kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use raftline_kafka::kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use raftline_kafka::kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use raftline_proto::access::{AccessRecord, ScramMechanism};
use raftline_services::cluster::access::credential;
use raftline_shard::controller::access::{InvalidAccess, check};
use raftline_shard::image::access::Access;
use std::collections::BTreeMap;

/// Handles DescribeUserScramCredentials, for the named users or for all.
pub(crate) async fn describe(
    listener: &ListenerState,
    call: &Call,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let found = listener
        .broker
        .cluster
        .confirmed_access(&call.context)
        .await
        .map_err(errors::controller_error);

    let mut results = Vec::new();
    if let Ok(access) = &found {
        let mut named: BTreeMap<&str, usize> = BTreeMap::new();
        for user in request.users.iter().flatten() {
            *named.entry(&user.name).or_default() += 1;
        }
        if named.is_empty() {
            named.extend(access.credentials.keys().map(|(user, _)| (&**user, 1)));
        }

        results.extend(
            named
                .into_iter()
                .map(|(user, times)| described(access, user, times)),
        );
    }

    let (error, why) = outcome(found.map(drop));
    DescribeUserScramCredentialsResponse::default()
        .with_results(results)
        .with_error_code(error)
        .with_error_message(why)
}

fn described(
    access: &Access,
    user: &str,
    times_named: usize,
) -> DescribeUserScramCredentialsResult {
    let found = ScramMechanism::ALL
        .iter()
        .filter(|_| times_named == 1)
        .filter_map(|mechanism| {
            let iterations = access
                .credentials
                .get(&(user.into(), *mechanism))?
                .iterations;
            Some(
                CredentialInfo::default()
                    .with_mechanism(mechanism.code())
                    .with_iterations(iterations.cast_signed()),
            )
        });
    let found: Vec<_> = found.collect();
    let (error, why) = outcome(match times_named {
        2.. => Err(duplicate_credential()),
        _ if found.is_empty() => Err(not_found()),
        _ => Ok(()),
    });

    DescribeUserScramCredentialsResult::default()
        .with_user(text(user))
        .with_credential_infos(found)
        .with_error_code(error)
        .with_error_message(why)
}

/// A mechanism's code and its new credential. `None` deletes the credential.
type CredentialChange<'a> = (i8, Option<&'a ScramCredentialUpsertion>);

/// Handles AlterUserScramCredentials, with one result per user. A user's changes are applied atomically.
pub(crate) async fn alter(
    listener: &ListenerState,
    call: &Call,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let mut asked: BTreeMap<&str, Vec<CredentialChange<'_>>> = BTreeMap::new();
    for it in request.deletions.iter() {
        asked
            .entry(&it.name)
            .or_default()
            .push((it.mechanism, None))
    }

    for it in request.upsertions.iter() {
        asked
            .entry(&it.name)
            .or_default()
            .push((it.mechanism, Some(it)))
    }

    let access = listener
        .broker
        .cluster
        .confirmed_access(&call.context)
        .await
        .map_err(errors::controller_error);

    let slots = &listener.broker.lists;
    let access = &access;
    let items = asked.into_iter().map(|(user, asked)| {
        let user = user.to_owned();
        slots.item(user.clone(), async move {
            alter_user(listener, call, access, &user, &asked).await
        })
    });

    AlterUserScramCredentialsResponse::default().with_results(call.push_all(slots, items).await)
}

async fn alter_user(
    listener: &ListenerState,
    call: &Call,
    access: &Result<Access, KafkaError>,
    user: &str,
    asked: &[CredentialChange<'_>],
) -> AlterUserScramCredentialsResult {
    let done = async {
        listener
            .broker
            .admission
            .require_credential_change(&call.context, user)
            .map_err(|denial| (ErrorCode::ClusterAuthorizationFailed, denial.0))?;

        let changes = changes(&access.clone()?, user, asked)?;
        listener
            .broker
            .cluster
            .change_access(&call.context, &changes)
            .await
            .map_err(errors::controller_error)
    };
    let (error, why) = outcome(done.await);

    AlterUserScramCredentialsResult::default()
        .with_user(text(user))
        .with_error_code(error)
        .with_error_message(why)
}

fn changes(
    access: &Access,
    user: &str,
    asked: &[CredentialChange<'_>],
) -> Result<Vec<AccessRecord>, KafkaError> {
    if user.is_empty() {
        return Err((
            ErrorCode::UnacceptableCredential,
            "the user's name is empty".into(),
        ));
    }

    let unacceptable =
        |error: InvalidAccess| (ErrorCode::UnacceptableCredential, error.to_string());
    let changes = asked.iter().enumerate().map(|(at, &(code, new))| {
        let unknown = || {
            (
                ErrorCode::UnsupportedSaslMechanism,
                "unknown mechanism: use SCRAM-SHA-256 or SCRAM-SHA-512".to_owned(),
            )
        };
        let mechanism = ScramMechanism::from_code(code).ok_or_else(unknown)?;

        if asked[..at].iter().any(|(earlier, _)| *earlier == code) {
            return Err(duplicate_credential());
        }
        if new.is_none() && !access.credentials.contains_key(&(user.into(), mechanism)) {
            return Err(not_found());
        }

        let made = new.map(|new| {
            credential(
                mechanism,
                &new.salted_password,
                &new.salt,
                new.iterations.try_into().unwrap_or(0),
            )
        });

        let change = AccessRecord::Credential {
            user: user.into(),
            mechanism,
            credential: made.transpose().map_err(unacceptable)?,
        };
        check(&change).map(|()| change).map_err(unacceptable)
    });

    changes.collect()
}

fn duplicate_credential() -> KafkaError {
    (
        ErrorCode::DuplicateResource,
        "the credential appears in the request more than once".to_owned(),
    )
}

fn not_found() -> KafkaError {
    (
        ErrorCode::ResourceNotFound,
        "the user has no such credential".to_owned(),
    )
}
