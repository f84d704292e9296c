//! The tokens of Amazon MSK's IAM login: URLs with AWS's Signature Version 4, which MSK accepts through OAUTHBEARER.
//!
//! Signing contacts no server. The bucket's library cannot do it, because it presigns only S3's URLs.

use crate::error::ClientError;
use crate::url::percent_encode;
use crate::wire::{CLIENT_ID, Result};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use raftline_common::untrusted::excerpt;
use raftline_security::Secret;
use raftline_security::aws_lc_rs::hmac;
use raftline_security::digest::sha256;

/// An AWS access key.
#[derive(Clone)]
pub(crate) struct AwsKey {
    pub(crate) id: String,
    pub(crate) secret: Secret,
    /// Only a temporary key has one.
    pub(crate) session_token: Option<Secret>,
    /// The region of the brokers whose host names have none.
    pub(crate) region: Option<String>,
}

impl AwsKey {
    /// Returns a token for the broker at `address`. Fails if the broker's region is unknown.
    pub(crate) fn token(&self, address: &str, now: Timestamp) -> Result<Secret> {
        let Some(region) = region_of(address).or(self.region.as_deref()) else {
            return Err(ClientError::Config(format!(
                "the address {} names no AWS region. Set aws_region in the credentials file",
                excerpt(address)
            )));
        };

        let url = self.signed_url(region, now);
        Ok(Secret::new(URL_SAFE_NO_PAD.encode(url)))
    }

    fn signed_url(&self, region: &str, now: Timestamp) -> String {
        let time = format!("{now:.0}").replace(['-', ':'], "");
        let date = time.split('T').next().unwrap_or_default();
        let scope = format!("{date}/{region}/kafka-cluster/aws4_request");
        let host = format!("kafka.{region}.amazonaws.com");

        // The signature covers the parameters in alphabetical order.
        let credential = percent_encode(&format!("{}/{scope}", self.id));
        let mut query = format!(
            "Action=kafka-cluster%3AConnect&X-Amz-Algorithm={ALGORITHM}&X-Amz-Credential={credential}\
             &X-Amz-Date={time}&X-Amz-Expires={LIFETIME_SECONDS}"
        );
        if let Some(token) = &self.session_token {
            query.push_str("&X-Amz-Security-Token=");
            query.push_str(&percent_encode(token.expose()));
        }
        query.push_str("&X-Amz-SignedHeaders=host");

        let body_digest = const_hex::encode(sha256([""]));
        let request = format!("GET\n/\n{query}\nhost:{host}\n\nhost\n{body_digest}");
        let request_digest = const_hex::encode(sha256([request]));
        let summary = format!("{ALGORITHM}\n{time}\n{scope}\n{request_digest}");

        let mut key = format!("AWS4{}", self.secret.expose()).into_bytes();
        for part in scope.split('/') {
            key = sign(&key, part);
        }
        let signature = const_hex::encode(sign(&key, &summary));

        // AWS's own signers also add their name after signing.
        format!("https://{host}/?{query}&X-Amz-Signature={signature}&User-Agent={CLIENT_ID}")
    }
}

/// Returns the region in an address such as `b-1.shop.abc123.c2.kafka.eu-west-1.amazonaws.com:9098`.
fn region_of(address: &str) -> Option<&str> {
    let (name, _) = address.rsplit_once(".amazonaws.com")?;
    let mut labels = name.rsplit('.');
    let region = labels.next()?;

    // The names of load balancers and of VPC endpoints have other labels in these places.
    match labels.next()? {
        "kafka" | "kafka-serverless" => Some(region),
        _ => None,
    }
}

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    hmac::sign(&key, text.as_bytes()).as_ref().to_vec()
}

const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// The lifetime that AWS recommends.
const LIFETIME_SECONDS: u32 = 900;
