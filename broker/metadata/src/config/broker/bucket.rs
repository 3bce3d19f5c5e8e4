//! The configs of the bucket, for tiered storage and the backup.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use ottla_common::config::Secret;

use super::{Problem, Read};
use crate::config::typed_values::TypedValues as _;

const URL: &str = "bucket.url";
const ADDRESSING: &str = "bucket.s3.addressing";
const CREDENTIALS: &str = "bucket.s3.credentials";
const ENDPOINT: &str = "bucket.s3.endpoint";
const KMS_KEY: &str = "bucket.s3.kms.key.id";
const REGION: &str = "bucket.s3.region";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketConfig {
    /// `s3://BUCKET/PREFIX` or a folder; `None` if the broker has no bucket.
    pub url: Option<String>,
    pub s3: S3Config,
    pub backs_up: bool,
    pub backup_interval_ms: u64,
    pub backup_password: Option<Secret>,
    pub cache_bytes: u64,
    pub delete_delay_ms: u64,
    pub object_bytes: u64,
    pub object_ms: u64,
    /// `remote.log.manager.task.interval.ms`: between two rounds of retention and eviction.
    pub task_interval_ms: u64,
    pub list_offsets_timeout_ms: u64,
    pub copy_bytes_per_second_max: u64,
    pub fetch_bytes_per_second_max: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct S3Config {
    pub credentials: Option<CredentialSource>,
    pub access_key_id: Option<String>,
    pub secret_access_key: Option<Secret>,
    /// A URL, or [`S3Config::AMAZON`].
    pub endpoint: Option<String>,
    pub region: String,
    pub trust_store: Option<PathBuf>,
    /// Whether requests name the bucket in the host; `None` leaves that to the endpoint.
    pub is_virtual_hosted: Option<bool>,
    pub sends_checksums: bool,
    pub encryption: Option<ServerSideEncryption>,
    pub kms_key_id: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerSideEncryption {
    S3,
    Kms,
}

impl S3Config {
    /// The endpoint that stands for Amazon's own. It is no default, so that a forgotten setting
    /// sends nothing there.
    pub const AMAZON: &str = "amazon";
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialSource {
    Static,
    /// `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and `AWS_SESSION_TOKEN`.
    Environment,
    /// A service account of Kubernetes.
    WebIdentity,
    /// ECS tasks and EKS pod identities.
    Container,
    /// The instance metadata service of EC2.
    Instance,
}

impl BucketConfig {
    pub(super) fn read(read: &Read<'_>) -> Self {
        let given = |name: &str| read.optional(name).filter(|text| !text.is_empty());
        let s3 = S3Config {
            credentials: match given(CREDENTIALS).as_deref() {
                Some("static") => Some(CredentialSource::Static),
                Some("environment") => Some(CredentialSource::Environment),
                Some("web-identity") => Some(CredentialSource::WebIdentity),
                Some("container") => Some(CredentialSource::Container),
                Some("instance") => Some(CredentialSource::Instance),
                _ => None,
            },
            access_key_id: given("bucket.s3.access.key.id"),
            secret_access_key: given("bucket.s3.secret.access.key").map(Secret::new),
            endpoint: given(ENDPOINT),
            region: read.text(REGION),
            trust_store: given("bucket.s3.truststore.location").map(PathBuf::from),
            is_virtual_hosted: given(ADDRESSING).map(|style| style == "virtual-hosted"),
            sends_checksums: read.boolean("bucket.s3.checksum.enable"),
            encryption: match given("bucket.s3.encryption").as_deref() {
                Some("sse-s3") => Some(ServerSideEncryption::S3),
                Some("sse-kms") => Some(ServerSideEncryption::Kms),
                _ => None,
            },
            kms_key_id: given(KMS_KEY),
        };
        let config = Self {
            url: given(URL),
            s3,
            backs_up: read.boolean("bucket.backup.enable"),
            backup_interval_ms: read.u64("bucket.backup.interval.ms"),
            backup_password: given("bucket.backup.password").map(Secret::new),
            cache_bytes: read.u64("bucket.cache.bytes"),
            delete_delay_ms: read.u64("bucket.delete.delay.ms"),
            object_bytes: read.u64("bucket.object.bytes"),
            object_ms: read.u64("bucket.object.ms"),
            task_interval_ms: read.u64("remote.log.manager.task.interval.ms"),
            list_offsets_timeout_ms: read.u64("remote.list.offsets.request.timeout.ms"),
            copy_bytes_per_second_max: read.u64("remote.log.manager.copy.max.bytes.per.second"),
            fetch_bytes_per_second_max: read.u64("remote.log.manager.fetch.max.bytes.per.second"),
        };
        read.checked(config.check());
        config
    }

    /// The bucket's name and the prefix in it, if the URL is one of S3.
    pub fn in_s3(&self) -> Option<(&str, &str)> {
        let (scheme, rest) = self.url.as_deref()?.split_once("://")?;
        let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        scheme.eq_ignore_ascii_case("s3").then_some((name, prefix.trim_matches('/')))
    }

    /// The folder, if the URL is a path or has the scheme `file`.
    pub fn folder(&self) -> Option<PathBuf> {
        let url = self.url.as_deref()?;
        match url.split_once(':').filter(|(scheme, _)| !scheme.contains('/')) {
            Some((scheme, rest)) => {
                // Without a host, or with the empty one.
                let path = rest.strip_prefix("//").unwrap_or(rest);
                (scheme.eq_ignore_ascii_case("file") && path.starts_with('/')).then(|| path.into())
            }
            // No shell has expanded it.
            None => (!url.starts_with('~')).then(|| url.into()),
        }
    }

    fn check(&self) -> Result<(), Problem> {
        let means_s3 = self.s3.credentials.is_some() || self.s3.endpoint.is_some();
        // A path is allowed beside the settings of S3, for a copy of the bucket.
        let is_path = |folder: PathBuf| folder.is_absolute() || folder.starts_with(".");
        match self.folder().map(is_path) {
            Some(false) if means_s3 => {
                let reason = "begin a bucket in S3 with s3://, and a directory with / or ./";
                Err(Problem::new(URL, reason))
            }
            Some(_) => Ok(()),
            None if self.url.is_some() => {
                self.check_address().and(self.check_credentials()).and(self.check_requests())
            }
            None if means_s3 => {
                let reason = "is not set, so nothing would be backed up: set it, or remove \
                              bucket.s3.endpoint and bucket.s3.credentials";
                Err(Problem::new(URL, reason))
            }
            None => Ok(()),
        }
    }

    /// No message repeats a value, which may hold a password by mistake.
    fn check_address(&self) -> Result<(), Problem> {
        let is_prefix = |prefix: &str| {
            !prefix.contains(|c: char| c.is_control() || "?#".contains(c))
                && (prefix.is_empty() || prefix.split('/').all(|it| !matches!(it, "" | "." | "..")))
        };
        if !self.in_s3().is_some_and(|(name, prefix)| is_name(name) && is_prefix(prefix)) {
            let reason = "expected s3://BUCKET/PREFIX, without a server, keys or options, or the \
                          full path of a directory";
            return Err(Problem::new(URL, reason));
        }
        let reason = match self.s3.endpoint.as_deref() {
            None => "is needed for S3: amazon, or the URL of another server",
            Some(endpoint) if endpoint != S3Config::AMAZON && !is_server(endpoint) => {
                "expected amazon, or http(s)://HOST:PORT without a user, a password or options"
            }
            Some(_) if is_name(&self.s3.region) => return Ok(()),
            Some(_) => return Err(Problem::new(REGION, "expected a name such as eu-central-1")),
        };
        Err(Problem::new(ENDPOINT, reason))
    }

    fn check_requests(&self) -> Result<(), Problem> {
        let server = self.s3.endpoint.as_deref().and_then(|url| url.split_once("://"));
        let host = server.and_then(|(_, rest)| rest.split([':', '/']).next());
        let is_address =
            host.is_some_and(|host| host.starts_with('[') || host.parse::<Ipv4Addr>().is_ok());
        if self.s3.is_virtual_hosted == Some(true) && is_address {
            let reason = "virtual-hosted needs a host name in bucket.s3.endpoint, not an address";
            return Err(Problem::new(ADDRESSING, reason));
        }
        if self.s3.kms_key_id.is_some() && self.s3.encryption != Some(ServerSideEncryption::Kms) {
            return Err(Problem::new(KMS_KEY, "needs bucket.s3.encryption=sse-kms"));
        }
        Ok(())
    }

    fn check_credentials(&self) -> Result<(), Problem> {
        let keys = [self.s3.access_key_id.is_some(), self.s3.secret_access_key.is_some()];
        let reason = match self.s3.credentials {
            None => {
                let reason = "needs bucket.s3.credentials: static, environment, web-identity, \
                              container or instance";
                return Err(Problem::new(URL, reason));
            }
            Some(CredentialSource::Static) if keys == [true; 2] => return Ok(()),
            Some(CredentialSource::Static) => {
                "static needs bucket.s3.access.key.id and bucket.s3.secret.access.key"
            }
            Some(_) if keys == [false; 2] => return Ok(()),
            Some(_) => "must be static for bucket.s3.access.key.id and its secret to be used",
        };
        Err(Problem::new(CREDENTIALS, reason))
    }
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
}

/// The port and a path are optional. The client of S3 panics at a URL that it cannot parse.
fn is_server(url: &str) -> bool {
    let Some(rest) = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://")) else {
        return false;
    };
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let with_port = authority.rsplit_once(':').filter(|_| !authority.ends_with(']'));
    let (host, port) = with_port.unwrap_or((authority, "80"));
    let last_label = host.trim_end_matches('.').rsplit('.').next().unwrap_or_default();
    let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        // In a URL, a host that ends in a number is an address.
        None if last_label.chars().all(|c| c.is_ascii_digit()) => host.parse::<Ipv4Addr>().is_ok(),
        None => is_name(host),
    };
    is_host && port.parse::<u16>().is_ok() && path.split('/').all(|it| it.is_empty() || is_name(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With these two settings, and with credentials unless the endpoint is `None`.
    fn config(url: &str, endpoint: Option<&str>) -> BucketConfig {
        let given = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
        BucketConfig {
            url: given(url),
            s3: S3Config {
                credentials: endpoint.map(|_| CredentialSource::Environment),
                endpoint: endpoint.and_then(given),
                region: "us-east-1".to_owned(),
                ..S3Config::default()
            },
            backs_up: true,
            backup_interval_ms: 1,
            backup_password: None,
            cache_bytes: 1,
            delete_delay_ms: 1,
            object_bytes: 1,
            object_ms: 1,
            task_interval_ms: 1,
            list_offsets_timeout_ms: 1,
            copy_bytes_per_second_max: 1,
            fetch_bytes_per_second_max: 1,
        }
    }

    fn wrong_key(url: &str, endpoint: Option<&str>) -> Option<&'static str> {
        config(url, endpoint).check().err().map(|problem| problem.key)
    }

    #[test]
    fn a_mistyped_url_is_not_taken_for_a_folder() {
        for url in ["/mnt/a:b", "file:/mnt/a:b", "FILE:///mnt/a:b"] {
            assert_eq!(config(url, None).folder(), Some(PathBuf::from("/mnt/a:b")));
        }
        for url in ["s3:/records", "arn:aws:s3:::records", "file://host/b", "nas:/b", "~/b"] {
            assert_eq!(wrong_key(url, None), Some(URL), "{url}");
        }
        for url in ["", "records/a", "s3://a/b?endpoint=c", "s3://a/b//c", "s3://key:secret@a"] {
            assert_eq!(wrong_key(url, Some("http://localhost")), Some(URL), "{url}");
        }
        for url in ["s3://a", "S3://a/b c/d/", "/copy", "./copy"] {
            assert_eq!(wrong_key(url, Some("http://localhost")), None, "{url}");
        }
        assert_eq!([wrong_key("", None), wrong_key("bucket", None)], [None, None]);
    }

    #[test]
    fn a_setting_for_requests_that_cannot_work_is_refused() {
        for (endpoint, works) in
            [("http://127.0.0.1:1", false), ("http://[::1]", false), ("https://a.example", true)]
        {
            let mut config = config("s3://a", Some(endpoint));
            config.s3.is_virtual_hosted = Some(true);
            assert_eq!(config.check().is_ok(), works, "{endpoint}");
        }
        let mut config = config("s3://a", Some("amazon"));
        config.s3.kms_key_id = Some("alias/records".to_owned());
        assert_eq!(config.check().unwrap_err().key, KMS_KEY);
        config.s3.encryption = Some(ServerSideEncryption::Kms);
        assert!(config.check().is_ok());
    }

    #[test]
    fn the_endpoint_has_no_default_and_must_be_a_server() {
        for endpoint in [
            "",
            "a:9000",
            "http://a:90000",
            "http://a.9000",
            "http://a b",
            "http://",
            "http://u:p@a",
        ] {
            assert_eq!(wrong_key("s3://a", Some(endpoint)), Some(ENDPOINT), "{endpoint}");
        }
        for endpoint in ["amazon", "https://a.example/s3/", "http://127.0.0.1:1", "http://[::1]"] {
            assert_eq!(wrong_key("s3://a", Some(endpoint)), None, "{endpoint}");
        }
    }
}
