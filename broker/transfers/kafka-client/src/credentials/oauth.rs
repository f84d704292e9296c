//! Reads the settings of OAUTHBEARER with client credentials.
//!
//! The token server's URL comes only from the file that holds the client secret. Neither a link's settings nor its
//! source can therefore send that secret elsewhere.

use super::directory::SecretsDirectory;
use super::login::{Login, foreign_key};
use super::properties::Properties;
use super::{jaas, tls};
use crate::oauth::TokenClient;
use crate::url::percent_encode;
use hyper::Uri;
use raftline_http_client::is_loopback;
use raftline_security::Secret;
use raftline_security::rustls::ClientConfig;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) fn login(
    properties: &Properties,
    directory: &mut SecretsDirectory,
) -> Result<Login, String> {
    let settings = settings(properties)?;
    check_grant(&settings)?;

    let url = settings.get(URL).ok_or(NO_URL)?;
    let url = parse_url(url).ok_or(INVALID_URL)?;
    let tls = match url.scheme_str() {
        Some("https") => tls_config(&settings, directory)?,
        Some("http") if url.host().is_some_and(is_loopback) => tls::system_config(),
        _ => return Err(INVALID_URL.to_owned()),
    };

    let tokens = TokenClient::new(
        url,
        &tls,
        client_login(&settings)?,
        settings.get_any(SCOPE)?,
    );
    Ok(Login::OAuth {
        tokens: Arc::new(tokens),
        extensions: extensions(&settings)?,
    })
}

/// Returns the JAAS options together with the file's OAuth keys. Rejects those that links do not know.
fn settings(properties: &Properties) -> Result<Properties, String> {
    let known = [CLIENT_ID, CLIENT_SECRET, SCOPE, OTHER_KEYS];
    if let Some(key) = foreign_key(properties, &known) {
        return Err(format!(
            "{key} is not a key of OAUTHBEARER with a client secret. Correct or remove it, or change sasl.mechanism"
        ));
    }

    // The error does not name the option, because a misplaced quote turns a part of the secret into a name.
    let options = jaas::options_of(properties)?;
    if !options.keys().all(|name| is_known_option(name)) {
        return Err(UNKNOWN_OPTION.to_owned());
    }

    let own_entries = properties
        .entries()
        .filter(|(key, _)| key.starts_with("sasl.oauthbearer.") || key.starts_with(LIBRDKAFKA_TLS));
    let option_entries = options.iter().map(|(name, value)| (*name, value.as_str()));
    Ok(Properties::of(own_entries.chain(option_entries)))
}

fn is_known_option(name: &str) -> bool {
    matches!(name, "clientId" | "clientSecret" | "scope")
        || name.starts_with(EXTENSION)
        || name.starts_with(JAVA_TLS)
}

fn check_grant(settings: &Properties) -> Result<(), String> {
    for (key, expected) in [(METHOD, "oidc"), (GRANT_TYPE, "client_credentials")] {
        if let Some(value) = settings.get(key)
            && !value.eq_ignore_ascii_case(expected)
        {
            return Err(format!(
                "{key} must be {expected}, because links support only client credentials"
            ));
        }
    }

    if let Some(class) = settings.get(RETRIEVER)
        && !class.ends_with(".ClientCredentialsJwtRetriever")
        && !class.ends_with(".DefaultJwtRetriever")
    {
        return Err(format!(
            "links support only client credentials. Remove {RETRIEVER}"
        ));
    }

    Ok(())
}

/// Returns `None` also for a URL with a login or an invalid port.
fn parse_url(text: &str) -> Option<Uri> {
    let url: Uri = text.parse().ok()?;
    let authority = url.authority()?;
    let has_bad_port = authority.as_str() != authority.host() && authority.port_u16().is_none();
    if has_bad_port || authority.as_str().contains('@') {
        return None;
    }

    Some(url)
}

/// Returns the TLS settings for the token server. As in Kafka's clients, those for the brokers do not apply.
fn tls_config(
    settings: &Properties,
    directory: &mut SecretsDirectory,
) -> Result<Arc<ClientConfig>, String> {
    if !settings.has_prefix(JAVA_TLS) {
        return tls::config(settings, LIBRDKAFKA_TLS, directory);
    }
    if settings.has_prefix(LIBRDKAFKA_TLS) {
        return Err(TWO_TLS_SETTINGS.to_owned());
    }

    tls::config(settings, JAVA_TLS, directory)
        .map_err(|cause| format!("in sasl.jaas.config, {cause}"))
}

/// Returns `ID:SECRET`. Like Kafka's clients, it percent-encodes both only on request, although RFC 6749 always does.
fn client_login(settings: &Properties) -> Result<Secret, String> {
    let id = settings.get_any(CLIENT_ID)?.ok_or(NO_CLIENT)?;
    let secret = settings.get_any(CLIENT_SECRET)?.ok_or(NO_CLIENT)?;

    let encodes = settings.get(URLENCODE).map(str::to_ascii_lowercase);
    let login = match encodes.as_deref() {
        None | Some("false") => format!("{id}:{secret}"),
        Some("true") => format!("{}:{}", percent_encode(id), percent_encode(secret)),
        Some(_) => return Err(format!("{URLENCODE} must be true or false")),
    };
    Ok(Secret::new(login))
}

/// Returns the SASL extensions, each as `NAME=VALUE`.
fn extensions(settings: &Properties) -> Result<Vec<String>, String> {
    let mut pairs = Vec::new();
    for (key, value) in settings.entries() {
        if let Some(name) = key.strip_prefix(EXTENSION) {
            pairs.push((name, value));
        }
    }

    let list = settings.get(EXTENSIONS).unwrap_or_default();
    for pair in list.split_terminator(',') {
        let (name, value) = pair.split_once('=').ok_or(INVALID_EXTENSION)?;
        pairs.push((name.trim(), value.trim()));
    }

    let mut values = BTreeMap::new();
    for (name, value) in pairs {
        if !is_valid_extension(name, value) {
            return Err(INVALID_EXTENSION.to_owned());
        }
        if *values.entry(name).or_insert(value) != value {
            return Err(format!(
                "the SASL extension {name} has two values. Remove one"
            ));
        }
    }

    Ok(values
        .into_iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect())
}

/// Applies the grammar of RFC 7628, section 3.1, without its line breaks.
fn is_valid_extension(name: &str, value: &str) -> bool {
    let is_valid_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphabetic());
    let is_valid_value = !value.is_empty() && value.bytes().all(|byte| matches!(byte, b' '..=b'~'));

    is_valid_name && is_valid_value && name != "auth"
}

// The spellings of the JAAS options, of Java's keys, and of librdkafka's.
const CLIENT_ID: &[&str] = &[
    "clientId",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.id",
];
const CLIENT_SECRET: &[&str] = &[
    "clientSecret",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.client.secret",
];
const SCOPE: &[&str] = &["scope", "sasl.oauthbearer.scope"];

const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const EXTENSIONS: &str = "sasl.oauthbearer.extensions";
const GRANT_TYPE: &str = "sasl.oauthbearer.grant.type";
const METHOD: &str = "sasl.oauthbearer.method";
const RETRIEVER: &str = "sasl.oauthbearer.jwt.retriever.class";
const URLENCODE: &str = "sasl.oauthbearer.header.urlencode";

const OTHER_KEYS: &[&str] = &[
    URL,
    EXTENSIONS,
    GRANT_TYPE,
    METHOD,
    RETRIEVER,
    URLENCODE,
    // These have no effect, because a link does not look into its tokens.
    "sasl.oauthbearer.jwt.validator.class",
    "sasl.oauthbearer.scope.claim.name",
    "sasl.oauthbearer.sub.claim.name",
];

const EXTENSION: &str = "extension_";
const JAVA_TLS: &str = "ssl.";
const LIBRDKAFKA_TLS: &str = "https.";

const NO_URL: &str = "sasl.oauthbearer.token.endpoint.url is missing. Set it, or set sasl.mechanism=AWS_MSK_IAM for \
    Amazon MSK";

const INVALID_URL: &str = "sasl.oauthbearer.token.endpoint.url must have the form https://HOST[:PORT]/PATH. Only a \
    loopback address may use http://";

const NO_CLIENT: &str = "the client id or secret is missing. Set clientId and clientSecret in sasl.jaas.config, or \
    sasl.oauthbearer.client.id and sasl.oauthbearer.client.secret";

const UNKNOWN_OPTION: &str = "sasl.jaas.config has an unknown option. For OAUTHBEARER, use only clientId, \
    clientSecret, scope, extension_NAME and ssl.*";

const INVALID_EXTENSION: &str = "a SASL extension is invalid. Give it a name of letters other than `auth`, and an \
    ASCII value, as in sasl.oauthbearer.extensions=NAME=VALUE,NAME=VALUE";

const TWO_TLS_SETTINGS: &str = "both https.* and the options ssl.* of sasl.jaas.config set up TLS for the token \
    server. Remove one of them";
