//! An administrative connection to a single member (one server of the coordinator's ensemble): it
//! needs no session and no leader, and never switches to another member.

use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::codec::{CodecError, decode_message, encode_frame, take_frame};
use super::login::CoordinatorLogin;
use super::protocol::admin::{
    AdminReply, AdminRequest, AdminRequestFrame, AdminResponse, BackupPiece, MemberStatus, Members,
    StateDigest,
};
use super::protocol::{
    ClientHello, CoordinationError, FRAME_SIZE_MAX, PREAMBLE, PROTOCOL_VERSION, ServerHello,
    SessionRequest,
};
use crate::net;
use crate::tls::Stream;
use crate::types::{MemberId, Zxid};

/// An error of an administrative request.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    #[error(transparent)]
    Refused(#[from] CoordinationError),
    /// The network failed, or a message was invalid.
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error("the member did not respond in time")]
    TimedOut,
    #[error("the member closed the connection")]
    HungUp,
    #[error(
        "it closed the connection as a broker does, whose address belongs in --bootstrap-server; \
         a coordinator that refuses a client logs why"
    )]
    NotGreeted,
    /// The response does not match the request.
    #[error("the response does not match the request")]
    WrongAnswer,
    #[error("the address leads to a member of another ensemble")]
    OtherEnsemble,
    #[error("the lookup of its name has not ended yet")]
    NotResolved,
}

#[derive(Debug)]
pub struct AdminClient {
    pub member_id: MemberId,
    stream: Stream,
    read: BytesMut,
    next_xid: u64,
    timeout: Duration,
}

impl AdminClient {
    /// Connects to the member at `address`. `timeout` applies to the lookup, to connecting, and to
    /// each silence of the member during a request: a piece of a backup may take longer on a slow
    /// line. A caller that has more time for the lookup calls [`net::await_lookups`] first.
    pub async fn connect(address: &str, timeout: Duration) -> Result<Self, AdminError> {
        Self::connect_as(address, &CoordinatorLogin::default(), timeout).await
    }

    /// Likewise, with TLS and credentials.
    pub async fn connect_as(
        address: &str,
        login: &CoordinatorLogin,
        timeout: Duration,
    ) -> Result<Self, AdminError> {
        let address = tokio::time::timeout(timeout, net::resolve(address)).await;
        let address = address.map_err(|_| AdminError::NotResolved)?.map_err(CodecError::from)?;
        let opening = async {
            let stream = login.dial(&address).await.map_err(CodecError::from)?;
            let (read, member_id) = (BytesMut::new(), MemberId(0));
            let mut client = Self { member_id, stream, read, next_xid: 0, timeout };
            client.hello(login).await?;
            // Older members ignore the credentials in the hello.
            if let Some(digest) = &login.digest {
                let (scheme, credential) = ("digest".to_owned(), digest.0.clone().into_bytes());
                client.execute(AdminRequest::Auth { scheme, credential }).await?;
            }
            Ok(client)
        };
        tokio::time::timeout(timeout, opening).await.map_err(|_| AdminError::TimedOut)?
    }

    /// Likewise, at an address that `ensemble` lists. Behind a forwarded port or in a container,
    /// such an address may lead to another ensemble.
    pub async fn connect_listed(
        address: &str,
        ensemble: &Members,
        login: &CoordinatorLogin,
        timeout: Duration,
    ) -> Result<Self, AdminError> {
        let mut client = Self::connect_as(address, login, timeout).await?;
        // A member has no ID until it has joined.
        if let Some(expected) = &ensemble.cluster_id
            && client.members().await?.cluster_id.is_some_and(|found| found != *expected)
        {
            return Err(AdminError::OtherEnsemble);
        }
        Ok(client)
    }

    async fn hello(&mut self, login: &CoordinatorLogin) -> Result<(), AdminError> {
        let mut bytes = BytesMut::from(&PREAMBLE[..]);
        let hello = ClientHello {
            accepts_progress: false,
            version_min: 1,
            version_max: PROTOCOL_VERSION,
            client_name: "administrator".to_owned(),
            session: SessionRequest::None,
            last_zxid_seen: Zxid(0),
            digest: login.digest.clone(),
        };
        encode_frame(&hello, FRAME_SIZE_MAX, &mut bytes)?;
        self.send(&bytes).await?;
        let answer: ServerHello = self.receive().await.map_err(|error| match error {
            AdminError::HungUp => AdminError::NotGreeted,
            other => other,
        })?;
        answer.session?;
        self.member_id = answer.member_id;
        Ok(())
    }

    async fn send(&mut self, bytes: &[u8]) -> Result<(), CodecError> {
        self.stream.write_all(bytes).await?;
        Ok(self.stream.flush().await?)
    }

    async fn receive<T: serde::de::DeserializeOwned>(&mut self) -> Result<T, AdminError> {
        loop {
            if let Some(frame) = take_frame(&mut self.read, FRAME_SIZE_MAX)? {
                return Ok(decode_message(&frame)?);
            }
            let read =
                tokio::time::timeout(self.timeout, self.stream.read_buf(&mut self.read)).await;
            if read.map_err(|_| AdminError::TimedOut)?.map_err(CodecError::from)? == 0 {
                return Err(AdminError::HungUp);
            }
        }
    }

    /// Sends a request and waits for the response. After any error but `Refused` the connection is
    /// unusable.
    pub async fn ask(&mut self, request: AdminRequest) -> Result<AdminResponse, AdminError> {
        self.next_xid += 1;
        let xid = self.next_xid;
        let mut bytes = BytesMut::new();
        encode_frame(&AdminRequestFrame { xid, request }, FRAME_SIZE_MAX, &mut bytes)?;
        let sent = tokio::time::timeout(self.timeout, self.send(&bytes)).await;
        sent.map_err(|_| AdminError::TimedOut)??;
        let reply: AdminReply = self.receive().await?;
        if reply.xid == xid { Ok(reply.result?) } else { Err(AdminError::WrongAnswer) }
    }

    pub async fn status(&mut self) -> Result<MemberStatus, AdminError> {
        match self.ask(AdminRequest::Status).await? {
            AdminResponse::Status(status) => Ok(*status),
            _ => Err(AdminError::WrongAnswer),
        }
    }

    /// The members of the ensemble.
    pub async fn members(&mut self) -> Result<Members, AdminError> {
        match self.ask(AdminRequest::Members).await? {
            AdminResponse::Members(members) => Ok(members),
            _ => Err(AdminError::WrongAnswer),
        }
    }

    /// Hashes of the member's tree and sessions at recent zxids, to compare members.
    pub async fn digests(&mut self) -> Result<Vec<StateDigest>, AdminError> {
        match self.ask(AdminRequest::Digests).await? {
            AdminResponse::Digests(digests) => Ok(digests),
            _ => Err(AdminError::WrongAnswer),
        }
    }

    /// The next part of a backup.
    pub async fn backup_piece(&mut self) -> Result<BackupPiece, AdminError> {
        match self.ask(AdminRequest::Backup).await? {
            AdminResponse::Backup(piece) => Ok(piece),
            _ => Err(AdminError::WrongAnswer),
        }
    }

    /// Sends a request that returns no data.
    pub async fn execute(&mut self, request: AdminRequest) -> Result<(), AdminError> {
        match self.ask(request).await? {
            AdminResponse::Done => Ok(()),
            _ => Err(AdminError::WrongAnswer),
        }
    }
}
