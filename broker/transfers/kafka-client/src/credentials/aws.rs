//! Reads the AWS key for Amazon MSK. Unlike AWS's libraries, a link looks for it nowhere but in its credentials file.

use super::jaas;
use super::login::foreign_key;
use super::properties::Properties;
use crate::iam::AwsKey;
use raftline_security::Secret;

pub(super) fn key(properties: &Properties) -> Result<AwsKey, String> {
    check_keys(properties)?;

    let id = value(properties, KEY_ID)?.ok_or(NO_KEY)?;
    let secret = value(properties, SECRET)?.ok_or(NO_KEY)?;
    let session_token = value(properties, SESSION_TOKEN)?;
    if id.starts_with("ASIA") && session_token.is_none() {
        return Err("aws_session_token is missing, which a temporary key needs. Add it".into());
    }

    let region = value(properties, REGION)?;
    if region.is_some_and(|region| !region.bytes().all(is_region_byte)) {
        return Err("aws_region must be the code of a region, such as eu-west-1".into());
    }

    Ok(AwsKey {
        id: id.to_owned(),
        secret: Secret::new(secret),
        session_token: session_token.map(Secret::new),
        region: region.map(str::to_owned),
    })
}

/// Rejects the settings with which AWS's libraries would log in as another identity than the link.
fn check_keys(properties: &Properties) -> Result<(), String> {
    if let Some(key) = foreign_key(properties, &[KEY_ID, SECRET, SESSION_TOKEN, REGION]) {
        return Err(format!(
            "{key} is not a key of the IAM login. Remove it, or correct it to aws_access_key_id, \
             aws_secret_access_key, aws_session_token or aws_region"
        ));
    }

    let options = jaas::options_of(properties)?;
    if options.keys().any(|name| !IGNORED_OPTIONS.contains(name)) {
        return Err(NO_ROLES.to_owned());
    }

    // The last value of a key wins, so the keys of several pasted profiles would mix.
    let profiles = properties.entries().filter(|(key, _)| key.starts_with('['));
    if profiles.count() > 1 {
        return Err("the file has several AWS profiles. Keep only one".into());
    }

    Ok(())
}

fn value<'a>(properties: &'a Properties, keys: &[&str]) -> Result<Option<&'a str>, String> {
    let value = properties.get_any(keys)?;
    let is_bare = |byte: u8| byte.is_ascii_graphic() && !matches!(byte, b'"' | b'\'');
    if value.is_some_and(|value| !value.bytes().all(is_bare)) {
        return Err(format!(
            "{} has an invalid character. Write it without quotes or a comment",
            keys[0]
        ));
    }

    Ok(value)
}

const fn is_region_byte(byte: u8) -> bool {
    matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-')
}

// The spellings of AWS's credentials file, of its environment variables, and of its Java properties.
const KEY_ID: &[&str] = &["aws_access_key_id", "AWS_ACCESS_KEY_ID", "aws.accessKeyId"];
const SECRET: &[&str] = &[
    "aws_secret_access_key",
    "AWS_SECRET_ACCESS_KEY",
    "aws.secretAccessKey",
    "aws.secretKey",
];
const SESSION_TOKEN: &[&str] = &["aws_session_token", "AWS_SESSION_TOKEN", "aws.sessionToken"];
const REGION: &[&str] = &["aws_region", "AWS_REGION", "aws.region", "region"];

/// The JAAS options that do not choose an identity.
const IGNORED_OPTIONS: [&str; 4] = [
    "awsDebugCreds",
    "awsMaxBackOffTimeMs",
    "awsMaxRetries",
    "awsStsRegion",
];

const NO_KEY: &str = "the AWS key is missing. Write aws_access_key_id and aws_secret_access_key into the file, \
    without `export`. A link takes no key from the environment or from an instance's role";

const NO_ROLES: &str = "sasl.jaas.config has an option that the IAM login does not support, such as awsRoleArn or \
    awsProfileName. Remove it, and write the key of that role or profile into the file";
