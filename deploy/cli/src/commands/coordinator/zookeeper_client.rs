//! A read-only client for ZooKeeper's protocol that pipelines its requests.
//! `ottla coordinator import` uses it to read both the source tree and the copy.

use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::{Buf, Bytes, BytesMut};
use ottla_common::coordination::login::CoordinatorLogin;
use ottla_common::kerberos::{KerberosClient, TicketSource};
use ottla_common::net::host_of;
use ottla_common::net::{self, ResolvedAddress};
use ottla_common::tls::Stream;
use ottla_coordinator::frontends::zookeeper::jute::{Jute, Reader, put_message};
use ottla_coordinator::frontends::zookeeper::messages::{
    AuthPacket, ConnectRequest, ConnectResponse, ReplyHeader, Request, RequestHeader, Response,
    SaslToken, error_code, xid,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The time allowed for a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The client sends no pings: only its requests keep the session alive.
const SESSION_TIMEOUT_MS: i32 = 40_000;

const REPLY_HEADER_SIZE: usize = 16;

/// The maximum size of a response, far above ZooKeeper's own limit.
const ANSWER_SIZE_MAX: usize = 64 * 1024 * 1024;

/// A session with a ZooKeeper.
#[derive(Debug)]
pub(crate) struct ZooKeeperClient {
    address: String,
    stream: Stream,
    read: BytesMut,
    next_xid: i32,
    /// The server has lost its majority and allows reads only.
    pub is_read_only: bool,
    /// The newest zxid that the server has sent.
    pub zxid: i64,
}

impl ZooKeeperClient {
    /// Opens a session with the first server that grants one, preferably one with a majority.
    pub(crate) async fn connect(
        addresses: &[String],
        login: &CoordinatorLogin,
    ) -> anyhow::Result<Self> {
        let (mut reasons, mut survivor) = (Vec::new(), None);
        for address in addresses {
            match Self::open(address, login).await {
                Ok(client) if client.is_read_only => survivor = survivor.or(Some(client)),
                Ok(client) => return Ok(client),
                Err(error) => reasons.push(format!("{address}: {error:#}")),
            }
        }
        survivor.with_context(|| {
            format!(
                "no ZooKeeper answers ({}); a server that has lost its majority allows reads only \
                 with readonlymode.enabled=true and localSessionsEnabled=true",
                reasons.join("; ")
            )
        })
    }

    async fn open(address: &str, login: &CoordinatorLogin) -> anyhow::Result<Self> {
        let resolved = net::resolve(address).await?;
        let opening = Self::open_session(address, &resolved, login);
        let opened = tokio::time::timeout(RESPONSE_TIMEOUT, opening).await;
        opened.unwrap_or_else(|_| bail!("no response in time"))
    }

    async fn open_session(
        address: &str,
        resolved: &ResolvedAddress,
        login: &CoordinatorLogin,
    ) -> anyhow::Result<Self> {
        let stream = login.dial(resolved).await?;
        let (read, next_xid, is_read_only, zxid) = (BytesMut::new(), 0, false, 0);
        let mut client =
            Self { address: address.to_owned(), stream, read, next_xid, is_read_only, zxid };
        let request = ConnectRequest {
            time_out: SESSION_TIMEOUT_MS,
            passwd: Some(vec![0; 16]),
            read_only: Some(true),
            ..ConnectRequest::default()
        };
        let mut bytes = BytesMut::new();
        put_message(&mut bytes, |out| request.encode(out));
        client.send(&bytes).await?;
        let answer = client.message().await.context("no session was granted")?;
        // A ZooKeeper in read-only mode treats a new session as a write and refuses it with a reply
        // header, unless local sessions are enabled.
        if let Ok(ReplyHeader { err: error_code::NOT_READ_ONLY, .. }) = Reader::new(&answer).read()
            && answer.len() == REPLY_HEADER_SIZE
        {
            bail!(
                "it has lost its majority, and grants sessions only with localSessionsEnabled=true"
            );
        }
        let answer: ConnectResponse = Reader::new(&answer).read()?;
        if answer.session_id == 0 {
            bail!("no session was granted");
        }
        client.is_read_only = answer.read_only == Some(true);
        if let Some(credential) = &login.digest {
            client.authenticate(&credential.0).await?;
        }
        Ok(client)
    }

    async fn send(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await
    }

    /// Authenticates with the scheme `digest` as `user:password`.
    pub(crate) async fn authenticate(&mut self, credentials: &str) -> anyhow::Result<()> {
        let packet = AuthPacket {
            kind: 0,
            scheme: "digest".to_owned(),
            auth: Some(credentials.as_bytes().to_vec()),
        };
        let request = Request::Auth(packet);
        let mut bytes = BytesMut::new();
        put_request(&mut bytes, xid::AUTH, &request);
        self.send(&bytes).await?;
        let answer = tokio::time::timeout(RESPONSE_TIMEOUT, self.message()).await??;
        let header: ReplyHeader = Reader::new(&answer).read()?;
        if header.err != error_code::OK {
            bail!("ZooKeeper refused the credentials: error {}", header.err);
        }
        Ok(())
    }

    /// Logs in with the Kerberos ticket of `kinit`.
    pub(crate) async fn log_in_with_kerberos(&mut self) -> anyhow::Result<()> {
        let (service, source) = ("zookeeper".to_owned(), TicketSource::Cache(None));
        let client = KerberosClient { service, principal: None, source };
        let begun = client.begin(host_of(&self.address)).await;
        let (mut handshake, first) = begun.map_err(|error| anyhow::Error::msg(error.reason))?;
        let mut next = Some(first);
        while let Some(token) = next {
            let answers = self.ask(&[Request::Sasl(SaslToken { token: Some(token) })]).await?;
            let Some(Ok(Response::Sasl(challenge))) = answers.into_iter().next() else {
                bail!("ZooKeeper refused the Kerberos ticket; its log names the reason");
            };
            let challenge = challenge.token.unwrap_or_default();
            next = handshake.answer(&challenge).map_err(anyhow::Error::msg)?;
        }
        Ok(())
    }

    /// Sends all requests and returns the responses, or ZooKeeper's error codes, in the same order.
    /// The requests must be short: no response is read while they are written.
    pub(crate) async fn ask(
        &mut self,
        requests: &[Request],
    ) -> anyhow::Result<Vec<Result<Response, i32>>> {
        let mut bytes = BytesMut::new();
        let first_xid = self.next_xid;
        for request in requests {
            put_request(&mut bytes, self.next_xid, request);
            // Negative xids have special meanings.
            self.next_xid = self.next_xid.checked_add(1).unwrap_or_default();
        }
        let asking = async {
            self.send(&bytes).await?;
            let mut answers = Vec::with_capacity(requests.len());
            let mut expected = first_xid;
            for request in requests {
                let answer = self.message().await?;
                let mut reader = Reader::new(&answer);
                let header: ReplyHeader = reader.read()?;
                if header.xid != expected {
                    bail!("ZooKeeper answered request {} instead of {expected}", header.xid);
                }
                expected = expected.checked_add(1).unwrap_or_default();
                self.zxid = self.zxid.max(header.zxid);
                answers.push(match header.err {
                    error_code::OK => Ok(Response::decode(request.op(), &mut reader)?
                        .context("unexpected response type")?),
                    error => Err(error),
                });
            }
            Ok(answers)
        };
        let answers = tokio::time::timeout(RESPONSE_TIMEOUT, asking).await;
        answers.context("no response from ZooKeeper in time")?
    }

    /// The next message, without its length.
    async fn message(&mut self) -> anyhow::Result<Bytes> {
        loop {
            if let Some(prefix) = self.read.first_chunk() {
                let size = usize::try_from(i32::from_be_bytes(*prefix))?;
                if size > ANSWER_SIZE_MAX {
                    bail!("a response of {size} bytes: this is not a ZooKeeper server");
                }
                if self.read.len() >= 4 + size {
                    self.read.advance(4);
                    return Ok(self.read.split_to(size).freeze());
                }
            }
            if self.stream.read_buf(&mut self.read).await? == 0 {
                bail!("ZooKeeper closed the connection");
            }
        }
    }
}

fn put_request(bytes: &mut BytesMut, xid: i32, request: &Request) {
    put_message(bytes, |out| {
        RequestHeader { xid, op: request.op() }.encode(out);
        request.encode(out);
    });
}
