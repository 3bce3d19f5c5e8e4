//! S3 and what is compatible with it. `object_store` signs and retries; our HTTP client sends.
//!
//! A builder of that crate that lacks keys asks the cloud's metadata address. So each source of
//! credentials is checked for completeness here, and only `instance` leaves the builder without.
//! One that lacks an endpoint asks Amazon, which likewise happens only if the operator says so.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use http_body_util::BodyExt as _;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::client::{
    HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::path::Path;
use object_store::{ClientOptions, GetOptions, ObjectStore as _, ObjectStoreExt as _, RetryConfig};
use ottla_common::http_client::HttpClient;
use ottla_common::tasks;
use ottla_common::tls::{ConnectorOptions, Store};
use ottla_metadata::config::broker::{CredentialSource, S3Config};
use parking_lot::Mutex;

use super::{Call, Listed, ObjectStore};
use crate::error::BucketError;
use crate::limits::{BLOCK_BYTES, DOWNLOADS_MAX};

/// Above the largest object.
const BODY_BYTES_MAX: usize = 1 << 30;
/// A request without a large body that takes longer is sent again.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// A slower upload is sent again.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 512 << 10;

pub(super) struct S3Store {
    client: AmazonS3,
    /// Empty, or ends with a slash.
    prefix: String,
}

impl S3Store {
    pub(super) fn new(name: &str, prefix: &str, config: &S3Config) -> Result<Self, BucketError> {
        let trust_store = config.trust_store.as_ref().map(Store::file);
        let tls = ConnectorOptions { trust_store, ..ConnectorOptions::default() };
        let retry_timeout = Duration::from_secs(25);
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(name)
            .with_region(&config.region)
            .with_retry(RetryConfig { max_retries: 3, retry_timeout, ..RetryConfig::default() })
            .with_disable_bulk_delete(true)
            .with_http_connector(Connector(tls));
        builder = match config.endpoint.as_deref() {
            // Amazon's certificates do not cover a name with dots.
            Some(S3Config::AMAZON) => {
                builder.with_virtual_hosted_style_request(!name.contains('.'))
            }
            Some(endpoint) => builder.with_endpoint(endpoint).with_allow_http(true),
            None => return Err(BucketError::Refused("set bucket.s3.endpoint".to_owned())),
        };
        for (key, value) in credentials(config, &|name| std::env::var(name).ok())? {
            builder = builder.with_config(key, value);
        }
        let client = builder.build().map_err(|error| BucketError::Refused(error.to_string()))?;
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        Ok(Self { client, prefix })
    }

    fn path(&self, key: &str) -> Result<Path, BucketError> {
        let path = Path::parse(format!("{}{key}", self.prefix));
        path.map_err(|error| BucketError::Refused(format!("invalid name in the bucket: {error}")))
    }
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
    let text = error.to_string();
    let element = |name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    // The rest of an answer may repeat the session token.
    let request = text.split('<').next().unwrap_or_default();
    let code = element("Code").unwrap_or_default();
    let cause = match code {
        // A mere 404 may come from a proxy that has lost its server.
        "NoSuchKey" => return BucketError::Missing(key.to_owned()),
        "InvalidRange" => return BucketError::damaged(key, "it is too short"),
        "NoSuchBucket" => "the bucket does not exist: create it, or correct bucket.url",
        "InvalidAccessKeyId" => "the server does not know the access key (bucket.s3.credentials)",
        "SignatureDoesNotMatch" => "the secret key is wrong (bucket.s3.credentials)",
        "AccessDenied" => "access is denied: the key must get, put, list and delete objects",
        "RequestTimeTooSkewed" => "this machine's clock differs too much from the server's",
        "AuthorizationHeaderMalformed" => "the bucket is in another region (bucket.s3.region)",
        "" if matches!(error, object_store::Error::NotFound { .. }) => {
            let cause = "the server answers 404, and not as S3 does (bucket.s3.endpoint)";
            return BucketError::Unavailable(cause.to_owned());
        }
        _ => {
            let all = format!("{request} {code} {}", element("Message").unwrap_or_default());
            let words: Vec<&str> = all.split_whitespace().collect();
            return BucketError::Unavailable(words.join(" ").chars().take(500).collect());
        }
    };
    BucketError::Unavailable(format!("{cause} ({code})"))
}

impl ObjectStore for S3Store {
    fn put<'a>(&'a self, key: &'a str, content: Bytes) -> Call<'a, ()> {
        Box::pin(async move {
            let (path, is_large) = (self.path(key)?, content.len() > BLOCK_BYTES);
            let mut put = std::pin::pin!(self.client.put(&path, content.into()));
            // Hashing the content for the signature would hold up this thread's clients.
            let put = std::future::poll_fn(|context| match is_large {
                true => tasks::block_in_place(|| put.as_mut().poll(context)),
                false => put.as_mut().poll(context),
            });
            put.await.map(drop).map_err(|error| explain(key, &error))
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Call<'a, Bytes> {
        Box::pin(async move {
            let options = GetOptions { range: range.map(Into::into), ..GetOptions::default() };
            let found = self.client.get_opts(&self.path(key)?, options).await;
            let found = found.map_err(|error| explain(key, &error))?;
            found.bytes().await.map_err(|error| explain(key, &error))
        })
    }

    fn list<'a>(&'a self, prefix: &'a str) -> Call<'a, Vec<Listed>> {
        Box::pin(async move {
            let (mut objects, mut found) = (self.client.list(Some(&self.path(prefix)?)), vec![]);
            while let Some(it) = objects.try_next().await.map_err(|e| explain(prefix, &e))? {
                let key = it.location.as_ref().strip_prefix(&self.prefix);
                found.extend(key.map(|key| Listed { key: key.to_owned(), bytes: it.size }));
            }
            Ok(found)
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> Call<'a, ()> {
        Box::pin(async move {
            match self.client.delete(&self.path(key)?).await.map_err(|e| explain(key, &e)) {
                Err(BucketError::Missing(_)) => Ok(()),
                deleted => deleted,
            }
        })
    }
}

#[derive(Debug)]
struct Connector(ConnectorOptions);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<object_store::client::HttpClient> {
        let pool = Pool { tls: self.0.clone(), idle: Mutex::default() };
        Ok(object_store::client::HttpClient::new(pool))
    }
}

/// Each client keeps one connection.
#[derive(Debug)]
struct Pool {
    tls: ConnectorOptions,
    idle: Mutex<Vec<HttpClient>>,
}

#[async_trait::async_trait]
impl HttpService for Pool {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let headers = head.headers.iter().filter(|(name, _)| *name != hyper::header::HOST);
        let headers: Vec<(&str, &str)> =
            headers.map(|(name, value)| (name.as_str(), value.to_str().unwrap_or(""))).collect();
        let idle = self.idle.lock().pop();
        let client = idle.unwrap_or_else(|| HttpClient::new(self.tls.clone(), BODY_BYTES_MAX));
        let sending_time = Duration::from_secs(body.len() as u64 / UPLOAD_BYTES_PER_SECOND_MIN);
        let url = head.uri.to_string();
        let sending = client.send(head.method.clone(), &url, &headers, body);
        let answer = tokio::time::timeout(ATTEMPT_TIMEOUT + sending_time, sending).await;
        let answer = answer.map_err(|elapsed| HttpError::new(HttpErrorKind::Timeout, elapsed))?;
        // All our requests may be repeated, and this kind of error always is.
        let answer = answer.map_err(|error| HttpError::new_boxed(HttpErrorKind::Request, error))?;
        let mut idle = self.idle.lock();
        if idle.len() < DOWNLOADS_MAX {
            idle.push(client);
        }
        let mut response = HttpResponse::new(answer.body.into());
        (*response.status_mut(), *response.headers_mut()) = (answer.status, answer.headers);
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::config::BrokerConfig;
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    fn config(credentials: Option<CredentialSource>, endpoint: &str) -> S3Config {
        S3Config {
            credentials,
            access_key_id: None,
            secret_access_key: None,
            endpoint: Some(endpoint.to_owned()),
            region: String::new(),
            trust_store: None,
        }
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

    /// Lists the bucket of a server on this machine, with one more setting.
    async fn list(endpoint: &str, key: &str, value: &str) -> BucketError {
        let settings = [
            ("node.id", "1"),
            ("log.dirs", "/data"),
            ("bucket.url", "s3://records"),
            ("bucket.s3.endpoint", endpoint),
            ("bucket.s3.credentials", "static"),
            ("bucket.s3.access.key.id", "id"),
            ("bucket.s3.secret.access.key", "secret"),
            (key, value),
        ];
        let config = BrokerConfig::from_properties(settings).unwrap().bucket.s3;
        S3Store::new("records", "", &config).unwrap().list("a").await.unwrap_err()
    }

    #[tokio::test]
    async fn requests_are_signed_for_the_region_and_need_the_trust_store() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = server.local_addr().unwrap();
        let refuse = async {
            let (mut stream, mut head) =
                (BufReader::new(server.accept().await.unwrap().0), String::new());
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            stream.write_all(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n").await.unwrap();
            head
        };
        let plain = format!("http://{address}");
        let (head, _) = tokio::join!(refuse, list(&plain, "bucket.s3.region", "moon-1"));
        assert!(head.contains("/moon-1/s3/aws4_request"), "{head}");

        let key = "bucket.s3.truststore.location";
        let error = list(&format!("https://{address}"), key, "/nowhere/ca.pem").await.to_string();
        assert!(error.contains("/nowhere/ca.pem"), "{error}");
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
    }
}
