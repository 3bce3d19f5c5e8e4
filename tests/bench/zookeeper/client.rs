//! A lightweight client for ZooKeeper's protocol: one connection, and requests that are buffered
//! and sent together.

use std::net::SocketAddr;

use anyhow::{Context, bail, ensure};
use bytes::{Buf, BytesMut};
use ottla_coordinator::frontends::zookeeper::jute::{Jute, Reader, put_message};
use ottla_coordinator::frontends::zookeeper::messages::{
    Acl, ConnectRequest, ConnectResponse, CreateRequest, Id, ReplyHeader, Request, RequestHeader,
    SetDataRequest, WatchedPath, error_code, xid,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The requested session timeout, in milliseconds. ZooKeeper's default maximum is 40 s.
const SESSION_TIMEOUT_MS: i32 = 30_000;

/// The initial size of a connection's buffers, in bytes. Small, since there may be 10,000
/// connections.
const BUFFER_SIZE: usize = 512;

/// All permissions of an ACL.
const ALL_PERMISSIONS: i32 = 31;

/// The header of a reply or watch event.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reply {
    /// The request's number, or a special value for events and pings.
    pub xid: i32,
    /// 0, or an error code.
    pub err: i32,
}

impl Reply {
    pub(crate) const fn is_event(self) -> bool {
        self.xid == xid::WATCH_EVENT
    }
}

/// The session to resume has expired.
#[derive(Debug, thiserror::Error)]
#[error("the session has expired")]
pub(crate) struct Expired;

/// A session with its current connection.
#[derive(Debug)]
pub(crate) struct Session {
    stream: TcpStream,
    incoming: BytesMut,
    outgoing: BytesMut,
    next_xid: i32,
    /// The highest zxid in a reply. A server that is behind it refuses to resume the session.
    zxid: i64,
    /// The session's ID and password, for `resume`.
    granted: ConnectResponse,
}

impl Session {
    pub(crate) async fn open(server: SocketAddr) -> anyhow::Result<Self> {
        Self::connect(server, &ConnectRequest::default()).await
    }

    /// Resumes the session on a new connection, perhaps to another server.
    pub(crate) async fn resume(&self, server: SocketAddr) -> anyhow::Result<Self> {
        let request = ConnectRequest {
            last_zxid_seen: self.zxid,
            session_id: self.granted.session_id,
            passwd: self.granted.passwd.clone(),
            ..Default::default()
        };
        Self::connect(server, &request).await
    }

    async fn connect(server: SocketAddr, request: &ConnectRequest) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(server).await?;
        stream.set_nodelay(true)?;
        let mut session = Self {
            stream,
            incoming: BytesMut::with_capacity(BUFFER_SIZE),
            outgoing: BytesMut::with_capacity(BUFFER_SIZE),
            next_xid: 0,
            zxid: request.last_zxid_seen,
            granted: ConnectResponse::default(),
        };
        let passwd = Some(request.passwd.clone().unwrap_or_else(|| vec![0; 16]));
        let request = ConnectRequest {
            time_out: SESSION_TIMEOUT_MS,
            passwd,
            read_only: Some(false),
            ..request.clone()
        };
        put_message(&mut session.outgoing, |out| request.encode(out));
        session.flush().await?;
        let message = session.message().await?;
        session.granted = Reader::new(&message).read()?;
        ensure!(session.granted.session_id != 0, Expired);
        Ok(session)
    }

    /// Buffers a request. Returns its xid.
    pub(crate) fn put(&mut self, request: &Request) -> i32 {
        self.next_xid += 1;
        let header = RequestHeader { xid: self.next_xid, op: request.op() };
        put_message(&mut self.outgoing, |out| {
            header.encode(out);
            request.encode(out);
        });
        self.next_xid
    }

    pub(crate) fn put_ping(&mut self) {
        let header = RequestHeader { xid: xid::PING, op: Request::Ping.op() };
        put_message(&mut self.outgoing, |out| header.encode(out));
    }

    /// Sends the buffered requests.
    pub(crate) async fn flush(&mut self) -> anyhow::Result<()> {
        self.stream.write_all(&self.outgoing).await?;
        self.outgoing.clear();
        Ok(())
    }

    /// Waits for the next reply or event.
    pub(crate) async fn next(&mut self) -> anyhow::Result<Reply> {
        let message = self.message().await?;
        let header: ReplyHeader = Reader::new(&message).read()?;
        self.zxid = self.zxid.max(header.zxid);
        Ok(Reply { xid: header.xid, err: header.err })
    }

    /// Sends a request and waits for its reply. An error code in the reply is an error.
    pub(crate) async fn call(&mut self, request: &Request) -> anyhow::Result<()> {
        match self.ask(request).await? {
            error_code::OK => Ok(()),
            err => bail!("{request:?} failed with error code {err}"),
        }
    }

    /// Sends a request and waits for its reply. Returns its error code, or 0. Discards the events
    /// and other replies that arrive first.
    pub(crate) async fn ask(&mut self, request: &Request) -> anyhow::Result<i32> {
        let number = self.put(request);
        self.flush().await?;
        loop {
            let reply = self.next().await?;
            if reply.xid == number {
                return Ok(reply.err);
            }
        }
    }

    /// Reads the next message and returns it without its four-byte length prefix.
    async fn message(&mut self) -> anyhow::Result<BytesMut> {
        loop {
            if let Some(length) = self.incoming.first_chunk::<4>() {
                let length = usize::try_from(i32::from_be_bytes(*length)).context("a length")?;
                if self.incoming.len() >= 4 + length {
                    self.incoming.advance(4);
                    return Ok(self.incoming.split_to(length));
                }
            }
            ensure!(
                self.stream.read_buf(&mut self.incoming).await? > 0,
                "the server closed the connection"
            );
        }
    }
}

/// Creates a persistent node with an open ACL.
pub(crate) fn create(path: String, data: &[u8]) -> Request {
    let anyone = Id { scheme: "world".to_owned(), id: "anyone".to_owned() };
    let acl = vec![Acl { perms: ALL_PERMISSIONS, id: anyone }];
    Request::Create(CreateRequest { path, data: Some(data.to_vec()), acl, flags: 0 })
}

/// Replaces a node's data, at any version.
pub(crate) fn set(path: String, data: &[u8]) -> Request {
    Request::SetData(SetDataRequest { path, data: Some(data.to_vec()), version: -1 })
}

/// Reads a node's data, and sets a watch if asked to.
pub(crate) fn get(path: String, watch: bool) -> Request {
    Request::GetData(WatchedPath { path, watch })
}
