//! The tokens of Amazon MSK's IAM login: URLs with AWS's Signature Version 4, which MSK accepts through OAUTHBEARER.
//!
//! Signing contacts no server.

use crate::error::ClientError;
use crate::url::percent_encode;
use crate::wire::{CLIENT_ID, Result};
use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    SignableBody, SignableRequest, SignatureLocation, SigningSettings, sign,
};
use aws_sigv4::sign::v4::SigningParams;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use raftline_common::untrusted::excerpt;
use raftline_security::Secret;
use std::time::Duration;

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

        let url = self.signed_url(region, now).ok_or_else(|| {
            ClientError::Config(format!("`{}` is not an AWS region", excerpt(region)))
        })?;
        Ok(Secret::new(URL_SAFE_NO_PAD.encode(url)))
    }

    fn signed_url(&self, region: &str, now: Timestamp) -> Option<String> {
        let session_token = self
            .session_token
            .as_ref()
            .map(|token| token.expose().to_owned());
        let identity =
            Credentials::new(&self.id, self.secret.expose(), session_token, None, "link").into();

        let mut settings = SigningSettings::default();
        settings.signature_location = SignatureLocation::QueryParams;
        settings.expires_in = Some(LIFETIME);
        let parameters = SigningParams::builder()
            .identity(&identity)
            .region(region)
            .name("kafka-cluster")
            .time(now.try_into().ok()?)
            .settings(settings)
            .build()
            .ok()?;

        let mut url =
            format!("https://kafka.{region}.amazonaws.com/?Action=kafka-cluster%3AConnect");
        let request =
            SignableRequest::new("GET", &url, std::iter::empty(), SignableBody::empty()).ok()?;
        let signed = sign(request, &parameters.into()).ok()?;
        for (name, value) in signed.output().params() {
            url.push_str(&format!("&{name}={}", percent_encode(value)));
        }

        // AWS's own signers also add their name after signing.
        Some(format!("{url}&User-Agent={CLIENT_ID}"))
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

/// The lifetime that AWS recommends.
const LIFETIME: Duration = Duration::from_mins(15);
