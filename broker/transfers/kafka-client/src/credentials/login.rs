//! Reads the SASL login of a credentials file.

use super::directory::SecretsDirectory;
use super::properties::Properties;
use super::{aws, jaas, oauth};
use crate::iam::AwsKey;
use crate::oauth::TokenClient;
use raftline_common::untrusted::excerpt;
use raftline_proto::access::ScramMechanism;
use raftline_security::Secret;
use std::sync::Arc;

/// A SASL mechanism with its secrets.
#[derive(Clone)]
pub(crate) enum Login {
    Plain(Account),
    Scram(ScramMechanism, Account),
    OAuth {
        tokens: Arc<TokenClient>,
        /// The SASL extensions (KIP-342), each as `NAME=VALUE`.
        extensions: Vec<String>,
    },
    Iam(AwsKey),
}

#[derive(Clone)]
pub(crate) struct Account {
    pub(crate) user: String,
    pub(crate) password: Secret,
}

impl Login {
    pub(super) fn read(
        properties: &Properties,
        directory: &mut SecretsDirectory,
    ) -> Result<Self, String> {
        let name = properties
            .get("sasl.mechanism")
            .or(properties.get("sasl.mechanisms"));
        let has_iam_handler = properties
            .get("sasl.login.callback.handler.class")
            .is_some_and(|class| class.ends_with(".IAMOAuthBearerLoginCallbackHandler"));

        match name.map(str::to_ascii_uppercase).as_deref() {
            Some("PLAIN") => Ok(Self::Plain(account(properties)?)),
            Some("SCRAM-SHA-256") => Ok(Self::Scram(ScramMechanism::Sha256, account(properties)?)),
            Some("SCRAM-SHA-512") => Ok(Self::Scram(ScramMechanism::Sha512, account(properties)?)),
            Some("OAUTHBEARER") if !has_iam_handler => oauth::login(properties, directory),
            Some("OAUTHBEARER" | "AWS_MSK_IAM") => aws::key(properties).map(Self::Iam),
            Some("GSSAPI") => Err(NO_KERBEROS.to_owned()),
            _ => Err(UNKNOWN_MECHANISM.to_owned()),
        }
    }

    /// Returns the user name and the password, if the mechanism has them.
    pub(crate) const fn account(&self) -> Option<&Account> {
        match self {
            Self::Plain(account) | Self::Scram(_, account) => Some(account),
            Self::OAuth { .. } | Self::Iam(_) => None,
        }
    }
}

/// Returns the first key that configures a login, but is not among the `known` keys. It is misspelt, belongs to another
/// mechanism, or asks for a feature that links lack.
pub(super) fn foreign_key(properties: &Properties, known: &[&[&str]]) -> Option<String> {
    for (key, value) in properties.entries() {
        let lower_key = key.to_ascii_lowercase();
        let is_login_key = LOGIN_PREFIXES
            .iter()
            .any(|prefix| lower_key.starts_with(prefix));
        let is_known = known.iter().any(|keys| keys.contains(&key));

        if is_login_key && !is_known && !value.is_empty() {
            return Some(excerpt(key));
        }
    }

    None
}

fn account(properties: &Properties) -> Result<Account, &'static str> {
    let separate = properties
        .get("sasl.username")
        .zip(properties.get("sasl.password"));
    let (user, password) = match (properties.get("sasl.jaas.config"), separate) {
        (Some(config), _) => jaas::parse(config)?,
        (None, Some((user, password))) => (user.to_owned(), Secret::new(password)),
        (None, None) => return Err(NO_ACCOUNT),
    };

    Ok(Account { user, password })
}

const LOGIN_PREFIXES: [&str; 5] = [
    "sasl.username",
    "sasl.password",
    "sasl.oauthbearer.",
    "aws_",
    "aws.",
];

const NO_ACCOUNT: &str =
    "the login is missing. Set sasl.jaas.config, or sasl.username and sasl.password";

const NO_KERBEROS: &str = "links do not support GSSAPI. Give the link a SCRAM or PLAIN user, or a client \
    certificate, on the source";

const UNKNOWN_MECHANISM: &str =
    "sasl.mechanism must be set to PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or AWS_MSK_IAM";
