//! S3 and what is compatible with it. `object_store` signs, and [`transport`] sends.
//!
//! A builder of that crate that lacks keys asks the cloud's metadata address. So each source of
//! credentials is checked for completeness here, and only `instance` leaves the builder without.
//! One that lacks an endpoint asks Amazon, which likewise happens only if the operator says so.

mod listing;
mod renewal;
mod transport;
mod xml;

use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore as _, ObjectStoreExt as _, RetryConfig};
use ottla_common::tasks;
use ottla_common::tls::{ConnectorOptions, Store};
use ottla_metadata::config::broker::{CredentialSource, S3Config, ServerSideEncryption};

use self::renewal::{CurrentClient, RenewableClient};
use self::transport::{Connector, Setback, cause_of};
use self::xml::{element, one_line};
use super::{Call, Listed, ListedPage, ObjectStore};
use crate::error::BucketError;
use crate::limits::BLOCK_BYTES;

/// How stores refuse temporary credentials whose time is over. Only Amazon says so.
const MAY_BE_EXPIRED: [&str; 6] = [
    "ExpiredToken",
    "TokenRefreshRequired",
    "InvalidToken",
    "InvalidTokenId",
    "InvalidAccessKeyId",
    "AccessDenied",
];

/// A store that refuses all credentials must not cause a request to their source for each call.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);

/// Ceph answers expired credentials with `AccessDenied`, but that usually means a missing right.
const DENIED_INTERVAL: Duration = Duration::from_secs(300);

pub(super) struct S3Store {
    client: RenewableClient,
    sends_checksums: bool,
    /// Empty, or ends with a slash.
    prefix: String,
}

impl S3Store {
    pub(super) fn new(name: &str, prefix: &str, config: &S3Config) -> Result<Self, BucketError> {
        let trust_store = config.trust_store.as_ref().map(Store::file);
        let tls = ConnectorOptions { trust_store, ..ConnectorOptions::default() };
        let refused = |error: object_store::Error| BucketError::Refused(error.to_string());
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(name)
            .with_region(&config.region)
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_disable_bulk_delete(true)
            .with_http_connector(Connector(tls));
        builder = match config.endpoint.as_deref() {
            // Amazon's certificates do not cover a name with dots.
            Some(S3Config::AMAZON) => builder.with_virtual_hosted_style_request(
                config.is_virtual_hosted.unwrap_or(!name.contains('.')),
            ),
            Some(endpoint) if config.is_virtual_hosted == Some(true) => builder
                .with_endpoint(virtual_host(endpoint, name))
                .with_virtual_hosted_style_request(true)
                .with_allow_http(true),
            Some(endpoint) => builder.with_endpoint(endpoint).with_allow_http(true),
            None => return Err(BucketError::Refused("set bucket.s3.endpoint".to_owned())),
        };
        if config.sends_checksums {
            // The signature needs this one anyway.
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        if let Some(encryption) = config.encryption {
            let algorithm = match encryption {
                ServerSideEncryption::S3 => "AES256",
                ServerSideEncryption::Kms => "aws:kms",
            };
            let key = "aws_server_side_encryption".parse().map_err(refused)?;
            builder = builder.with_config(key, algorithm);
        }
        if let Some(id) = &config.kms_key_id {
            builder = builder.with_sse_kms_encryption(id);
        }
        for (key, value) in credentials(config, &|name| std::env::var(name).ok())? {
            builder = builder.with_config(key, value);
        }
        let is_fixed = matches!(
            config.credentials,
            Some(CredentialSource::Static | CredentialSource::Environment)
        );
        let client = RenewableClient::new(builder, !is_fixed).map_err(refused)?;
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        Ok(Self { client, sends_checksums: config.sends_checksums, prefix })
    }

    fn path(&self, key: &str) -> Result<Path, BucketError> {
        let path = Path::parse(format!("{}{key}", self.prefix));
        path.map_err(|error| BucketError::Refused(format!("invalid name in the bucket: {error}")))
    }

    /// Explains the error, and drops temporary credentials that the store has refused.
    fn failed(&self, used: &CurrentClient, key: &str, error: &object_store::Error) -> BucketError {
        let text = error.to_string();
        let code = element(&text, "Code").unwrap_or_default();
        // An `ErrorResponse` is from the source of the credentials, and not from the store.
        if !MAY_BE_EXPIRED.contains(&code) || text.contains("<ErrorResponse") {
            return explain(key, error);
        }
        let interval = if code == "AccessDenied" { DENIED_INTERVAL } else { RENEWAL_INTERVAL };
        match (self.client.renew(used, interval), explain(key, error)) {
            (true, BucketError::Unavailable(cause)) => BucketError::Transient(cause),
            (_, error) => error,
        }
    }

    async fn list_page(
        &self,
        prefix: &str,
        options: PaginatedListOptions,
    ) -> Result<ListedPage, BucketError> {
        let full = format!("{}{prefix}", self.prefix);
        let used = self.client.get();
        let page = used.client.list_paginated(Some(&full), options).await;
        let page = page.map_err(|error| self.failed(&used, prefix, &error))?;
        let objects = page.result.objects.iter().filter_map(|object| {
            let key = object.location.as_ref().strip_prefix(&self.prefix)?.to_owned();
            Some(Listed { key, bytes: object.size })
        });
        let next = page.page_token.filter(|token| !token.is_empty());
        Ok(ListedPage { objects: objects.collect(), next })
    }
}

fn virtual_host(endpoint: &str, bucket: &str) -> String {
    endpoint.trim_end_matches('/').replacen("://", &format!("://{bucket}."), 1)
}

/// The builder's settings for the one source of credentials that the operator has chosen.
fn credentials(
    config: &S3Config,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<Vec<(Key, String)>, BucketError> {
    let lacks = |what: &str| BucketError::Refused(format!("bucket.s3.credentials needs {what}"));
    // Secrets that are made from files often end with a line break.
    let value = |name: &str| variable(name).map(|text| text.trim().to_owned());
    let optional = |key, name: &str| Some((key, value(name).filter(|text| !text.is_empty())?));
    let needed = |key, name: &str| optional(key, name).ok_or_else(|| lacks(&format!("${name}")));
    let mut settings = Vec::new();
    match config.credentials.ok_or_else(|| lacks("a value"))? {
        CredentialSource::Static => {
            let keys = config.access_key_id.as_ref().zip(config.secret_access_key.as_ref());
            let (id, secret) = keys.ok_or_else(|| lacks("an access key and its secret"))?;
            settings.push((Key::AccessKeyId, id.clone()));
            settings.push((Key::SecretAccessKey, secret.expose().trim().to_owned()));
        }
        CredentialSource::Environment => {
            settings.push(needed(Key::AccessKeyId, "AWS_ACCESS_KEY_ID")?);
            settings.push(needed(Key::SecretAccessKey, "AWS_SECRET_ACCESS_KEY")?);
            settings.extend(optional(Key::Token, "AWS_SESSION_TOKEN"));
        }
        CredentialSource::WebIdentity => {
            settings.push(needed(Key::WebIdentityTokenFile, "AWS_WEB_IDENTITY_TOKEN_FILE")?);
            settings.push(needed(Key::RoleArn, "AWS_ROLE_ARN")?);
            settings.extend(optional(Key::RoleSessionName, "AWS_ROLE_SESSION_NAME"));
            // Without it, the token goes to Amazon.
            let issuer = needed(Key::StsEndpoint, "AWS_ENDPOINT_URL_STS");
            match config.endpoint.as_deref() {
                Some(S3Config::AMAZON) => settings.extend(issuer.ok()),
                _ => settings.push(issuer?),
            }
        }
        CredentialSource::Container => {
            let relative = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
            let (full, token) =
                ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
            match optional(Key::ContainerCredentialsRelativeUri, relative) {
                Some(setting) => settings.push(setting),
                None => settings.extend([
                    needed(Key::ContainerCredentialsFullUri, full)?,
                    needed(Key::ContainerAuthorizationTokenFile, token)?,
                ]),
            }
        }
        CredentialSource::Instance => {}
    }
    // The crate panics at a value that does not fit into a header.
    if settings.iter().any(|(_, value)| value.contains(char::is_control)) {
        return Err(lacks("values without line breaks"));
    }
    Ok(settings)
}

fn explain(key: &str, error: &object_store::Error) -> BucketError {
    if let Some(setback) = cause_of::<Setback>(error) {
        return setback.0.clone();
    }
    if let Some(cause) = cause_of::<url::ParseError>(error) {
        return BucketError::Unavailable(format!("bucket.s3.endpoint is not a valid URL: {cause}"));
    }
    let text = error.to_string();
    // The rest of an answer may have keys or a token, also if it is quoted as unreadable.
    let request = text.split(['<', '{', '"']).next().unwrap_or_default();
    let code = element(&text, "Code").unwrap_or_default();
    let cause = match code {
        // A mere 404 may come from a proxy that has lost its server.
        "NoSuchKey" => return BucketError::Missing(key.to_owned()),
        "InvalidRange" => return BucketError::damaged(key, "it is too short"),
        "InvalidArgument" | "NotImplemented" if text.contains("x-amz-checksum") => {
            "the server takes no checksums: set bucket.s3.checksum.enable=false"
        }
        "NoSuchBucket" => "the bucket does not exist: create it, or correct bucket.url",
        "InvalidAccessKeyId" => "the server does not know the access key (bucket.s3.credentials)",
        "SignatureDoesNotMatch" => "the secret key is wrong (bucket.s3.credentials)",
        "AccessDenied" => {
            "access is denied: the key or role must get, put, list and delete objects, and the \
             bucket's policy may demand bucket.s3.encryption"
        }
        "RequestTimeTooSkewed" => "this machine's clock differs too much from the server's",
        "AuthorizationHeaderMalformed" => "the bucket is in another region (bucket.s3.region)",
        "" if matches!(error, object_store::Error::NotFound { .. }) => {
            let cause = "the server answers 404, and not as S3 does (bucket.s3.endpoint)";
            return BucketError::Unavailable(cause.to_owned());
        }
        _ => {
            let message = element(&text, "Message").unwrap_or_default();
            return BucketError::Unavailable(one_line(&format!("{request} {code} {message}")));
        }
    };
    BucketError::Unavailable(format!("{cause} ({code})"))
}

/// The client panics at a URL, or at credentials from a server, that do not fit into a request.
fn caught<'a, T>(call: impl Future<Output = Result<T, BucketError>> + Send + 'a) -> Call<'a, T> {
    Box::pin(async {
        let reason = "cannot build a request from bucket.s3.endpoint and the credentials";
        let outcome = AssertUnwindSafe(call).catch_unwind().await;
        outcome.unwrap_or_else(|_| Err(BucketError::Unavailable(reason.to_owned())))
    })
}

impl ObjectStore for S3Store {
    fn put<'a>(&'a self, key: &'a str, content: Bytes) -> Call<'a, ()> {
        caught(async move {
            let (path, is_large) = (self.path(key)?, content.len() > BLOCK_BYTES);
            let used = self.client.get();
            let mut put = std::pin::pin!(used.client.put(&path, content.into()));
            // Hashing the content for the signature would hold up this thread's clients.
            let put = std::future::poll_fn(|context| match is_large {
                true => tasks::block_in_place(|| put.as_mut().poll(context)),
                false => put.as_mut().poll(context),
            });
            put.await.map(drop).map_err(|error| match self.failed(&used, key, &error) {
                // Google Cloud Storage answers so to checksums that it does not take.
                BucketError::Unavailable(cause)
                    if self.sends_checksums && cause.ends_with("(SignatureDoesNotMatch)") =>
                {
                    let advice = "if the key is right, try bucket.s3.checksum.enable=false";
                    BucketError::Unavailable(format!("{cause}; {advice}"))
                }
                error => error,
            })
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Call<'a, Bytes> {
        caught(async move {
            let options = GetOptions { range: range.map(Into::into), ..GetOptions::default() };
            let used = self.client.get();
            let found = used.client.get_opts(&self.path(key)?, options).await;
            let found = found.map_err(|error| self.failed(&used, key, &error))?;
            found.bytes().await.map_err(|error| explain(key, &error))
        })
    }

    fn list<'a>(&'a self, prefix: &'a str, token: Option<&'a str>) -> Call<'a, ListedPage> {
        let page_token = token.map(str::to_owned);
        let options = PaginatedListOptions { page_token, ..PaginatedListOptions::default() };
        caught(self.list_page(prefix, options))
    }

    fn list_singly<'a>(&'a self, prefix: &'a str, token: Option<&'a str>) -> Call<'a, ListedPage> {
        let (page_token, max_keys) = (token.map(str::to_owned), Some(1));
        let options = PaginatedListOptions { page_token, max_keys, ..Default::default() };
        caught(self.list_page(prefix, options))
    }

    fn delete<'a>(&'a self, key: &'a str) -> Call<'a, ()> {
        caught(async move {
            let used = self.client.get();
            let deleted = used.client.delete(&self.path(key)?).await;
            match deleted.map_err(|error| self.failed(&used, key, &error)) {
                Err(BucketError::Missing(_)) => Ok(()),
                deleted => deleted,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::config::BrokerConfig;
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    fn config(credentials: Option<CredentialSource>, endpoint: &str) -> S3Config {
        S3Config { credentials, endpoint: Some(endpoint.to_owned()), ..S3Config::default() }
    }

    #[test]
    fn an_incomplete_source_of_credentials_is_refused_and_not_replaced() {
        use CredentialSource::{Container, Environment, Static, WebIdentity};
        for source in [None, Some(Static), Some(Environment), Some(WebIdentity), Some(Container)] {
            let config = config(source, "http://localhost");
            for value in [None, Some(""), Some("\n"), Some("two\nlines")] {
                let found = credentials(&config, &|_| value.map(str::to_owned));
                assert!(found.is_err(), "{source:?}");
            }
        }
    }

    /// Uploads to a server on this machine, with more settings.
    async fn put(endpoint: &str, more: &[(&str, &str)]) -> BucketError {
        let settings = [
            ("node.id", "1"),
            ("log.dirs", "/data"),
            ("bucket.url", "s3://records"),
            ("bucket.s3.endpoint", endpoint),
            ("bucket.s3.credentials", "static"),
            ("bucket.s3.access.key.id", "id"),
            ("bucket.s3.secret.access.key", "secret"),
        ];
        let settings = settings.iter().chain(more).copied();
        let config = BrokerConfig::from_properties(settings).unwrap().bucket.s3;
        S3Store::new("records", "", &config).unwrap().put("a", Bytes::new()).await.unwrap_err()
    }

    /// The head of an upload, and what becomes of this answer.
    async fn exchange(more: &[(&str, &str)], status: u16, code: &str) -> (String, BucketError) {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", server.local_addr().unwrap());
        let refuse = async {
            let mut stream = BufReader::new(server.accept().await.unwrap().0);
            let mut head = String::new();
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let answer = format!("HTTP/1.1 {status} No\r\n\r\n<Code>{code}</Code>");
            stream.write_all(answer.as_bytes()).await.unwrap();
            head
        };
        tokio::join!(refuse, put(&endpoint, more))
    }

    #[tokio::test]
    async fn requests_are_signed_for_the_region_and_need_the_trust_store() {
        let (head, _) = exchange(&[("bucket.s3.region", "moon-1")], 403, "").await;
        assert!(head.contains("/moon-1/s3/aws4_request"), "{head}");

        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("https://{}", server.local_addr().unwrap());
        let error = put(&endpoint, &[("bucket.s3.truststore.location", "/nowhere/ca.pem")]).await;
        assert!(error.to_string().contains("/nowhere/ca.pem"), "{error}");
    }

    #[tokio::test]
    async fn an_upload_has_a_checksum_and_its_encryption_and_asks_for_no_json() {
        let (head, _) = exchange(&[("bucket.s3.addressing", "path")], 403, "").await;
        assert!(head.starts_with("PUT /records/a ") && head.contains("x-amz-checksum-"), "{head}");
        assert!(!head.contains("json") && !head.contains("encryption"), "{head}");
        let (head, _) = exchange(&[("bucket.s3.encryption", "sse-s3")], 403, "").await;
        assert!(head.contains("x-amz-server-side-encryption: AES256"), "{head}");
        let (head, _) = exchange(&[("bucket.s3.checksum.enable", "false")], 403, "").await;
        assert!(!head.contains("checksum"), "{head}");
        let kms = [("bucket.s3.encryption", "sse-kms"), ("bucket.s3.kms.key.id", "alias/a")];
        let (head, _) = exchange(&kms, 403, "").await;
        assert!(head.contains(": aws:kms") && head.contains("kms-key-id: alias/a"), "{head}");
        assert_eq!(virtual_host("https://a.example:1/", "b"), "https://b.a.example:1");
    }

    #[tokio::test]
    async fn a_refused_signature_of_an_upload_names_the_checksum_if_there_is_one() {
        for (is_enabled, is_named) in [("true", true), ("false", false)] {
            let setting = [("bucket.s3.checksum.enable", is_enabled)];
            let (_, error) = exchange(&setting, 403, "SignatureDoesNotMatch").await;
            assert_eq!(error.to_string().contains("checksum.enable=false"), is_named, "{error}");
        }
    }

    #[tokio::test]
    async fn only_an_answer_that_may_pass_is_worth_another_attempt() {
        for (status, code, passes) in [
            (503, "SlowDown", true),
            (429, "", true),
            (520, "", true),
            (400, "RequestTimeout", true),
            (403, "AccessDenied", false),
            (400, "ExpiredToken", false),
            (501, "NotImplemented", false),
        ] {
            let (_, error) = exchange(&[], status, code).await;
            assert_eq!(!matches!(error, BucketError::Unavailable(_)), passes, "{error}");
            assert!(error.to_string().contains(code), "{error}");
        }
    }

    #[test]
    fn a_line_break_after_a_key_is_dropped() {
        let config = config(Some(CredentialSource::Environment), "http://localhost");
        let found = credentials(&config, &|_| Some("key\r\n".to_owned())).unwrap();
        assert!(found.len() == 3 && found.iter().all(|(_, value)| value == "key"));
    }

    #[test]
    fn the_token_for_another_server_does_not_go_to_amazon() {
        let variable = |name: &str| (name != "AWS_ENDPOINT_URL_STS").then(|| "set".to_owned());
        let source = Some(CredentialSource::WebIdentity);
        assert!(credentials(&config(source, "http://localhost"), &variable).is_err());
        assert!(credentials(&config(source, S3Config::AMAZON), &variable).is_ok());
    }

    #[test]
    fn only_s3_can_say_that_an_object_is_missing_and_its_answer_is_not_repeated() {
        let explained = |body: &str| {
            explain("k", &object_store::Error::NotFound { path: "k".into(), source: body.into() })
        };
        let missing = explained("<Error><Code>NoSuchKey</Code></Error>");
        assert_eq!(missing, BucketError::Missing("k".to_owned()));
        assert!(!explained("404 page not found").is_loss());
        let body = "<Code>ExpiredToken</Code><Message>Too old</Message><Token-0>hush</Token-0>";
        assert!(explained(body).to_string().ends_with("ExpiredToken Too old"));
        let source = r#"invalid type: string "{SecretAccessKey: hush}""#.into();
        let unreadable = explain("k", &object_store::Error::Generic { store: "S3", source });
        assert!(!unreadable.to_string().contains("hush"), "{unreadable}");
    }

    #[tokio::test]
    async fn an_endpoint_that_the_client_cannot_parse_is_an_error() {
        // The configuration would refuse this endpoint, so it is bypassed.
        let config = S3Config {
            access_key_id: Some("id".to_owned()),
            secret_access_key: Some(ottla_common::config::Secret::new("secret".to_owned())),
            ..config(Some(CredentialSource::Static), "http://localhost.9000")
        };
        let store = S3Store::new("records", "", &config).unwrap();
        let error = store.put("a", Bytes::new()).await.unwrap_err().to_string();
        assert!(error.contains("bucket.s3.endpoint"), "{error}");
    }
}
