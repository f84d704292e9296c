//! Configures `object_store` for each provider.
//!
//! A builder without keys falls back to the cloud's metadata address. Unless the operator chose
//! [`CredentialSource::Instance`], every function here therefore sets static keys or fails.

use super::keys::{Keys, SERVICE_ACCOUNT};
use super::transport::Transport;
use crate::{CloudLocation, CredentialSource, Provider};
use hyper::Uri;
use object_store::ObjectStore;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::PaginatedListStore;
use raftline_http_client::is_loopback;
use raftline_security::files;
use std::path::Path;
use std::sync::Arc;

/// The client of one of the providers.
pub(super) trait Store: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> Store for T {}

/// Whether uploads to S3 have a checksum header. Buckets with Object Lock require one, and some stores reject it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChecksumHeader {
    Omitted,
    Sent,
}

/// Reads the keys and builds a client, without any request.
pub(super) fn build(
    location: &CloudLocation,
    transport: &Transport,
    checksum: ChecksumHeader,
) -> Result<Arc<dyn Store>, String> {
    let keys = match &location.credentials {
        CredentialSource::File(path) => Keys::from_file(path)?,
        CredentialSource::Environment | CredentialSource::Instance => Keys::from_environment(),
    };
    let transport = transport.clone();

    // The library's own messages can quote a key.
    let malformed = |expected| format!("the credentials are malformed: expected {expected}");
    Ok(match location.provider {
        Provider::S3 => {
            let builder = with_upload_headers(s3(location, &keys)?, location, checksum)?;
            let built = builder.with_http_connector(transport).build();
            Arc::new(built.map_err(|_| malformed("an access key and its secret"))?)
        }
        Provider::Azure => {
            let built = azure(location, &keys)?
                .with_http_connector(transport)
                .build();
            Arc::new(built.map_err(|_| {
                malformed("an account's name, with its key in Base64 or a SAS token")
            })?)
        }
        Provider::Google => {
            let built = google(location, &keys)?
                .with_http_connector(transport)
                .build();
            Arc::new(built.map_err(|_| malformed("the JSON key of a service account"))?)
        }
    })
}

fn s3(location: &CloudLocation, keys: &Keys) -> Result<AmazonS3Builder, String> {
    let region =
        location
            .region
            .as_deref()
            .or(keys.get(&["AWS_REGION", "AWS_DEFAULT_REGION", "REGION"]));
    let builder = AmazonS3Builder::new()
        .with_bucket_name(&location.name)
        .with_region(region.unwrap_or("us-east-1"))
        .with_disable_bulk_delete(true)
        .with_unsigned_payload(location.endpoint.as_deref().is_none_or(protects_uploads));

    let mut builder = match &location.endpoint {
        Some(endpoint) => builder.with_endpoint(endpoint),
        // Ignoring the variable would send the records of a private store to Amazon.
        None if keys
            .get(&["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "ENDPOINT_URL"])
            .is_some() =>
        {
            return Err(
                "the credentials come with an endpoint URL. Give it with --bucket-endpoint"
                    .to_owned(),
            );
        }
        // Amazon's wildcard certificate does not cover a name with dots.
        None => builder.with_virtual_hosted_style_request(!location.name.contains('.')),
    };

    if location.credentials == CredentialSource::Instance {
        for (name, option) in S3_IDENTITY {
            if let Some(value) = keys.get(&[name]) {
                builder = builder.with_config(option, value);
            }
        }
        return Ok(builder);
    }

    if let Some(token) = keys.get(&["AWS_SESSION_TOKEN"]) {
        builder = builder.with_token(token);
    }
    Ok(builder
        .with_access_key_id(keys.require(&["AWS_ACCESS_KEY_ID"])?)
        .with_secret_access_key(keys.require(&["AWS_SECRET_ACCESS_KEY"])?))
}

fn with_upload_headers(
    mut builder: AmazonS3Builder,
    location: &CloudLocation,
    checksum: ChecksumHeader,
) -> Result<AmazonS3Builder, String> {
    if checksum == ChecksumHeader::Sent {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }

    // The library exports these two keys only by their names.
    for (name, value) in [
        ("aws_server_side_encryption", &location.encryption),
        ("aws_sse_kms_key_id", &location.kms_key),
    ] {
        if let Some(value) = value {
            let key = name
                .parse::<AmazonS3ConfigKey>()
                .map_err(|error| error.to_string())?;
            builder = builder.with_config(key, value);
        }
    }

    Ok(builder)
}

/// Returns whether bytes cannot change on their way to an endpoint. Otherwise S3 must verify their hash, because the
/// local copy is deleted after the upload.
fn protects_uploads(endpoint: &str) -> bool {
    endpoint.starts_with("https://")
        || endpoint
            .parse::<Uri>()
            .is_ok_and(|url| url.host().is_some_and(is_loopback))
}

fn azure(location: &CloudLocation, keys: &Keys) -> Result<MicrosoftAzureBuilder, String> {
    let account = keys.require(&[
        "AZURE_STORAGE_ACCOUNT",
        "AZURE_STORAGE_ACCOUNT_NAME",
        "ACCOUNTNAME",
    ])?;
    let suffix = keys.get(&["ENDPOINTSUFFIX"]).unwrap_or("core.windows.net");
    let endpoint = match location.endpoint.as_deref().or(keys.get(&["BLOBENDPOINT"])) {
        Some(endpoint) => endpoint.trim_end_matches('/').to_owned(),
        None => format!("https://{account}.blob.{suffix}"),
    };

    // `object_store` accepts other URLs, and then panics at a request.
    if !endpoint
        .parse::<Uri>()
        .is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")))
    {
        return Err(
            "the credentials give no valid https:// or http:// URL. Correct the account's name or BlobEndpoint"
                .to_owned(),
        );
    }

    let mut builder = MicrosoftAzureBuilder::new()
        .with_container_name(&location.name)
        .with_account(account)
        .with_endpoint(endpoint);

    if location.credentials == CredentialSource::Instance {
        for (name, option) in AZURE_IDENTITY {
            if let Some(value) = keys.get(&[name]) {
                builder = builder.with_config(option, value);
            }
        }
        return Ok(builder);
    }

    if let Some(token) = keys.get(&["AZURE_STORAGE_SAS_TOKEN", "SHAREDACCESSSIGNATURE"]) {
        return Ok(builder
            .with_credential_type("sas_token")
            .with_config(AzureConfigKey::SasKey, token));
    }

    let key = keys.require(&[
        "AZURE_STORAGE_KEY",
        "AZURE_STORAGE_ACCOUNT_KEY",
        "ACCOUNTKEY",
    ])?;
    Ok(builder
        .with_credential_type("access_key")
        .with_access_key(key))
}

fn google(location: &CloudLocation, keys: &Keys) -> Result<GoogleCloudStorageBuilder, String> {
    const PATH: &str = "GOOGLE_APPLICATION_CREDENTIALS";

    let mut builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(&location.name)
        .with_disable_bulk_delete(true);
    if let Some(endpoint) = &location.endpoint {
        builder = builder.with_base_url(endpoint);
    }
    if location.credentials == CredentialSource::Instance {
        return Ok(builder);
    }

    let account = match (keys.get(&[SERVICE_ACCOUNT]), keys.get(&[PATH])) {
        (Some(json), _) => json.to_owned(),
        (None, Some(path)) => files::read_text(Path::new(path))
            .map_err(|error| format!("cannot read the file in {PATH}: {}", error.reason))?,
        (None, None) => return Err(keys.missing(&format!("service account key or {PATH}"))),
    };

    Ok(builder.with_service_account_key(account))
}

/// The variables through which EKS and ECS give a workload its identity.
const S3_IDENTITY: [(&str, AmazonS3ConfigKey); 6] = [
    (
        "AWS_WEB_IDENTITY_TOKEN_FILE",
        AmazonS3ConfigKey::WebIdentityTokenFile,
    ),
    ("AWS_ROLE_ARN", AmazonS3ConfigKey::RoleArn),
    ("AWS_ROLE_SESSION_NAME", AmazonS3ConfigKey::RoleSessionName),
    (
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
        AmazonS3ConfigKey::ContainerCredentialsRelativeUri,
    ),
    (
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        AmazonS3ConfigKey::ContainerCredentialsFullUri,
    ),
    (
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
        AmazonS3ConfigKey::ContainerAuthorizationTokenFile,
    ),
];

/// The variables through which AKS gives a workload its identity.
const AZURE_IDENTITY: [(&str, AzureConfigKey); 4] = [
    ("AZURE_CLIENT_ID", AzureConfigKey::ClientId),
    ("AZURE_TENANT_ID", AzureConfigKey::AuthorityId),
    ("AZURE_AUTHORITY_HOST", AzureConfigKey::AuthorityHost),
    (
        "AZURE_FEDERATED_TOKEN_FILE",
        AzureConfigKey::FederatedTokenFile,
    ),
];
