//! The options for the bucket and for backups.

use super::sources::{self, Origin};
use super::{ConfigError, Reader};
use hyper::Uri;
use raftline_proto::backups::BackupSettings;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The validated options of a broker that has a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketOptions {
    pub location: BucketLocation,
    /// The memory that transfers and the read cache may use together.
    pub memory_bytes: u64,
    /// This broker's options for backups, which the cluster merges with those of the other brokers.
    pub backups: BackupSettings,
    /// Whether `backup-all-topics` is set. Its default does not apply to a cluster whose upgrade is not finalized.
    pub has_chosen_topics: bool,
    /// Whether ordinary topics are uploaded only for a backup. A development broker then writes each record once, unless
    /// it runs long enough for one.
    pub uploads_on_demand: bool,
    /// The interval at which unused objects are deleted.
    pub cleanup_interval: Duration,
}

/// A bucket, and the way to reach it. It holds no secret, and is displayed as its URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BucketLocation {
    Directory { root: PathBuf, missing: MissingRoot },
    Cloud(CloudLocation),
}

/// The handling of a bucket's directory that does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingRoot {
    /// Requests fail, because the directory may be on a share that is not mounted.
    Fail,
    /// The first upload creates the directory.
    Create,
}

/// A bucket that is reached over HTTP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CloudLocation {
    pub provider: Provider,
    /// The name of the bucket, or of Azure's container.
    pub name: String,
    /// The folder that holds all objects, without a slash at either end. May be empty.
    pub prefix: String,
    pub credentials: CredentialSource,
    /// The store's URL, without a trailing slash. `None` means the provider's own.
    pub endpoint: Option<String>,
    pub region: Option<String>,
    /// The CA certificates to trust instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// The value of S3's header `x-amz-server-side-encryption`. `None` leaves the choice to the bucket.
    pub encryption: Option<String>,
    pub kms_key: Option<String>,
}

/// The API of an object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provider {
    S3,
    Azure,
    Google,
}

/// The source of a bucket's credentials. It has no default, so that no metadata service is contacted unasked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CredentialSource {
    /// Static keys in the provider's usual environment variables.
    Environment,
    /// Static keys in a file.
    File(PathBuf),
    /// The identity of the machine or the pod, from the cloud's metadata or token service.
    Instance,
}

impl BucketLocation {
    /// Parses a URL or a path for a tool. `options` has the names and values of the broker's options
    /// `bucket-credentials`, `bucket-endpoint`, `bucket-region` and `bucket-ca`, as far as they are set.
    ///
    /// # Errors
    /// Fails with the invalid or missing option.
    pub fn parse(url: &str, options: &[(String, String)]) -> Result<Self, ConfigError> {
        let mut options = options.to_vec();
        options.push(("bucket".to_owned(), url.to_owned()));

        let values = sources::gather_options(&options)?;
        Reader { values: &values }.bucket_location(url.trim(), MissingRoot::Fail)
    }
}

impl fmt::Display for BucketLocation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory { root, .. } => write!(formatter, "{}", root.display()),
            Self::Cloud(location) => write!(formatter, "{location}"),
        }
    }
}

impl fmt::Display for CloudLocation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.provider {
            Provider::S3 => "s3",
            Provider::Azure => "az",
            Provider::Google => "gs",
        };
        let url = format!("{scheme}://{}/{}", self.name, self.prefix);

        formatter.write_str(url.trim_end_matches('/'))
    }
}

impl Reader<'_> {
    /// Reads the bucket's options. `dev_dir` is the data directory of a development broker.
    pub(crate) fn bucket(
        &self,
        dev_dir: Option<&Path>,
    ) -> Result<Option<BucketOptions>, ConfigError> {
        let memory_bytes = self.number("bucket-memory-bytes", 128 << 20, 1 << 40)?;
        let backup_interval = self.duration("backup-interval-ms", 0, CENTURY_MS)?;
        let backup_retention = self.duration("backup-retention-ms", 0, CENTURY_MS)?;
        let cleanup_interval = self.duration("bucket-cleanup-interval-ms", 100, CENTURY_MS)?;
        let backup_all_topics = self.required("backup-all-topics", "true or false", |text| {
            text.parse().ok()
        })?;
        let has_chosen_topics = self
            .values
            .get("backup-all-topics")
            .is_some_and(|value| value.origin != Origin::Default);

        let url = self.optional("bucket", URL_RULE, |text| Some(text.to_owned()))?;
        let missing = dev_dir.map_or(MissingRoot::Fail, |_| MissingRoot::Create);
        let needed_by = |by| ConfigError::Needed { key: "bucket", by };
        if let (None, Some(key)) = (&url, self.first_cloud_option()) {
            return Err(needed_by(key));
        }

        // Other brokers could not read the objects in this broker's data directory.
        let is_alone = self.values.get("join").is_none()
            && self
                .values
                .get("peer")
                .is_none_or(|peers| peers.texts.len() == 1);

        let location = match (url.as_deref(), dev_dir.filter(|_| is_alone)) {
            (None, None) if backup_all_topics && has_chosen_topics => {
                return Err(needed_by("backup-all-topics"));
            }
            (Some("none"), _) | (None, None) => return Ok(None),
            (Some(url), _) => self.bucket_location(url, missing)?,
            (None, Some(directory)) => BucketLocation::Directory {
                root: directory.join(DEV_FOLDER),
                missing,
            },
        };

        Ok(Some(BucketOptions {
            location,
            memory_bytes,
            backups: BackupSettings {
                all_topics: backup_all_topics,
                interval: backup_interval,
                retention: backup_retention,
            },
            has_chosen_topics,
            uploads_on_demand: dev_dir.is_some(),
            cleanup_interval,
        }))
    }

    fn bucket_location(
        &self,
        url: &str,
        missing: MissingRoot,
    ) -> Result<BucketLocation, ConfigError> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
        let root = match scheme.to_ascii_lowercase().as_str() {
            "s3" => return self.cloud_location(Provider::S3, rest),
            "az" => return self.cloud_location(Provider::Azure, rest),
            "gs" => return self.cloud_location(Provider::Google, rest),
            "file" if rest.starts_with('/') => PathBuf::from(rest),
            "" if !rest.is_empty() && !url.contains(":/") && !url.contains(';') => {
                PathBuf::from(rest)
            }
            _ => return Err(self.invalid("bucket", URL_RULE)),
        };

        match self.first_cloud_option() {
            Some(key) => Err(self.unusable(
                key,
                "the bucket is a directory. Remove this option, or start the bucket's URL with s3://, az:// or gs://",
            )),
            None => Ok(BucketLocation::Directory { root, missing }),
        }
    }

    fn cloud_location(
        &self,
        provider: Provider,
        path: &str,
    ) -> Result<BucketLocation, ConfigError> {
        let path = path.trim_end_matches('/');
        if !path.split('/').all(is_plain_name) {
            return Err(self.invalid(
                "bucket",
                "a bucket's name and an optional prefix, made of letters, digits, dots, underscores, dashes and \
                 equals signs. Give the server with --bucket-endpoint, and keys with --bucket-credentials",
            ));
        }

        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        let credentials = self.optional(
            "bucket-credentials",
            "env, instance or a path",
            |text| match text {
                "" => None,
                "env" => Some(CredentialSource::Environment),
                "instance" => Some(CredentialSource::Instance),
                path => Some(CredentialSource::File(path.into())),
            },
        )?;

        let (encryption, kms_key) = self.encryption(provider)?;

        Ok(BucketLocation::Cloud(CloudLocation {
            provider,
            encryption,
            kms_key,
            name: name.to_owned(),
            prefix: prefix.to_owned(),
            credentials: credentials.ok_or(ConfigError::Needed {
                key: "bucket-credentials",
                by: "this bucket: `env` for keys in the environment, the path of a file with keys, or `instance` \
                     for the identity of this machine or pod",
            })?,
            endpoint: self.optional(
                "bucket-endpoint",
                "an https:// or http:// URL without a login or a query",
                endpoint,
            )?,
            region: self.optional("bucket-region", "a region such as eu-west-1", |text| {
                is_plain_name(text).then(|| text.to_owned())
            })?,
            ca_file: self.optional("bucket-ca", "a path", |text| (!text.is_empty()).then(|| PathBuf::from(text)))?,
        }))
    }

    /// Reads the kind of server-side encryption, and the id of its key.
    fn encryption(
        &self,
        provider: Provider,
    ) -> Result<(Option<String>, Option<String>), ConfigError> {
        let kind = self.optional(
            "bucket-encryption",
            "AES256, aws:kms or aws:kms:dsse",
            |text| matches!(text, "AES256" | "aws:kms" | "aws:kms:dsse").then(|| text.to_owned()),
        )?;
        let key = self.optional("bucket-kms-key", "the id, ARN or alias of a key", |text| {
            let is_valid = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
            is_valid.then(|| text.to_owned())
        })?;

        if kind.is_some() && provider != Provider::S3 {
            let why =
                "it applies only to s3:// buckets. Choose the key in the store's own settings";
            return Err(self.unusable("bucket-encryption", why));
        }
        if key.is_some() && matches!(kind.as_deref(), None | Some("AES256")) {
            let why = "it needs --bucket-encryption aws:kms or aws:kms:dsse";
            return Err(self.unusable("bucket-kms-key", why));
        }

        Ok((kind, key))
    }

    fn first_cloud_option(&self) -> Option<&'static str> {
        [
            "bucket-credentials",
            "bucket-endpoint",
            "bucket-region",
            "bucket-ca",
            "bucket-encryption",
            "bucket-kms-key",
        ]
        .into_iter()
        .find(|key| self.values.get(key).is_some())
    }
}

/// Returns whether an option's value may be a key or a connection string that was pasted in the wrong place.
pub(crate) fn may_hold_secret(key: &str, value: &str) -> bool {
    match key {
        "bucket" | "bucket-endpoint" => value.contains(['@', '?', ';']),
        "bucket-credentials" => !matches!(value, "env" | "instance") && !Path::new(value).exists(),
        _ => false,
    }
}

fn is_plain_name(name: &str) -> bool {
    let is_legal = |letter: char| letter.is_ascii_alphanumeric() || "._-=".contains(letter);
    !matches!(name, "" | "." | "..") && name.chars().all(is_legal)
}

fn endpoint(text: &str) -> Option<String> {
    let uri: Uri = text.parse().ok()?;
    let has_valid_port = uri.port().is_some() || uri.authority()?.as_str() == uri.host()?;
    let is_http = text.starts_with("https://") || text.starts_with("http://");

    (is_http && has_valid_port && !text.contains(['@', '?', '#']))
        .then(|| text.trim_end_matches('/').to_owned())
}

/// The bucket of a development broker, inside its data directory.
const DEV_FOLDER: &str = "bucket";

const CENTURY_MS: u64 = 36_500 * 86_400_000;

const URL_RULE: &str = "s3://BUCKET/PREFIX, az://CONTAINER/PREFIX, gs://BUCKET/PREFIX, file:///PATH or a path. \
    Give the address of a server with --bucket-endpoint";

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Option<BucketOptions>, String> {
        let options: Vec<_> = format!("node-id=1 cluster=c data-dir=data {line}")
            .split_whitespace()
            .map(|option| option.split_once('=').unwrap())
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();

        crate::from_options(&options)
            .map(|config| config.bucket)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn only_a_single_development_broker_has_a_bucket_by_default() {
        for (line, expected) in [
            ("", None),
            ("dev=true", Some("data/bucket")),
            ("dev=true bucket=none", None),
            ("dev=true join=127.0.0.1:1", None),
            ("bucket=file:///mnt/share", Some("/mnt/share")),
            (
                "bucket=S3://logs/a/b/ bucket-credentials=env",
                Some("s3://logs/a/b"),
            ),
            (
                "bucket=az://logs bucket-credentials=keys.env",
                Some("az://logs"),
            ),
        ] {
            let url = read(line)
                .unwrap()
                .map(|bucket| bucket.location.to_string());
            assert_eq!(url.as_deref(), expected, "{line}");
        }
    }

    #[test]
    fn mistakes_are_named_without_their_secrets() {
        for (line, expected) in [
            ("bucket=s3://logs", "`bucket-credentials` is not set"),
            ("backup-all-topics=true", "`bucket` is not set"),
            (
                "bucket=logs bucket-credentials=env",
                "the bucket is a directory",
            ),
            ("bucket=logs bucket-credentials=hunter2", "(hidden)"),
            ("bucket=AccountName=a;AccountKey=hunter2", "az://CONTAINER"),
            (
                "bucket=az://a bucket-credentials=env bucket-encryption=AES256",
                "only to s3://",
            ),
            (
                "bucket=s3://a bucket-credentials=env bucket-kms-key=k",
                "aws:kms",
            ),
            ("bucket=s3:/logs", "s3://BUCKET/PREFIX"),
            ("bucket=s3://key:hunter2/x@logs", "--bucket-credentials"),
            (
                "bucket=https://a.example/logs?sig=hunter2",
                "--bucket-endpoint",
            ),
            (
                "bucket=gs://a bucket-credentials=env bucket-endpoint=http://u:hunter2@h",
                "without a login",
            ),
        ] {
            let message = read(line).unwrap_err();
            assert!(
                message.contains(expected) && !message.contains("hunter2"),
                "{message}"
            );
        }
    }
}
