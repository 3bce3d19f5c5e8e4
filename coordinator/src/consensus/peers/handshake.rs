//! The handshake that authenticates two members to each other.
//!
//! ```text
//! dialler   Hello  { magic, version, from, to, cluster_id, address, nonce, proves_first }
//! acceptor  Nonce  { nonce }                              or Refused { reason }
//! dialler   Proof  { proof }
//! acceptor  Proved { proof }                              or Refused { reason }
//! ```
//!
//! A proof is HMAC-SHA256 under the shared key over a label for the side, the bytes of the hello
//! and the acceptor's nonce. Both nonces are fresh, which prevents replays, and the label prevents
//! a proof from being reflected as the other side's. A proof lets its reader test guesses of the
//! key offline, so the acceptor sends none, and tells nothing about the ensemble, before the
//! dialler has proved that it knows the key.
//!
//! Earlier builds ignore `proves_first` and use the other order, which this one still speaks with
//! them (see [`OlderMembers`]):
//!
//! ```text
//! acceptor  Challenge { cluster_id, nonce, proof }
//! dialler   Proof     { proof }
//! acceptor  Welcome                                       or Refused { reason }
//! ```
//!
//! The key authenticates members. It neither encrypts their messages nor protects a connection from
//! being hijacked on the path. `peer.tls` does both. The dialler then checks the acceptor's name
//! as any TLS client does, and the acceptor checks that the dialler's certificate names the host of
//! the member that it claims to be. Neither looks anything up in the DNS for that.

use std::time::Duration;

use bytes::BytesMut;
use ottla_common::coordination::codec::{
    CodecError, decode_message, encode_frame, encode_message, take_frame,
};
use ottla_common::mac::{hmac_sha256, secrets_equal};
use ottla_common::net::host_of;
use ottla_common::tls::Stream;
use ottla_common::types::{MemberId, Uuid};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;

const MAGIC: [u8; 8] = *b"OTTLAPR\x01";
const VERSION: u16 = 1;

/// The longest frame of a handshake, in bytes.
const FRAME_SIZE_MAX: usize = 1024;

/// How long a hello of an earlier build waits for this member's own connections, after a start.
const OLDER_MEMBER_WAIT: Duration = Duration::from_secs(1);

const DIALLER: &[u8] = b"dialler";
const ACCEPTOR: &[u8] = b"acceptor";

type Nonce = [u8; 32];

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Hello {
    magic: [u8; 8],
    version: u16,
    from: MemberId,
    to: MemberId,
    cluster_id: Option<Uuid>,
    /// Where the dialler accepts connections itself.
    address: String,
    nonce: Nonce,
    /// Whether the dialler offers [`ProofOrder::DiallerFirst`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    proves_first: bool,
}

#[derive(Debug, Serialize, Deserialize)]
enum Answer {
    Challenge { cluster_id: Option<Uuid>, nonce: Nonce, proof: [u8; 32] },
    Welcome,
    Refused { reason: String },
    Nonce { nonce: Nonce },
    Proved { proof: [u8; 32] },
}

#[derive(Debug, Serialize, Deserialize)]
struct Proof {
    proof: [u8; 32],
}

/// Which side of a handshake has proved first that it knows the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProofOrder {
    DiallerFirst,
    /// The acceptor is of an earlier build.
    AcceptorFirst,
}

/// Counts the open connections that this member has dialled to members of earlier builds. It proves
/// first only while there is one: a stranger could then get a proof from that member anyway.
#[derive(Default)]
pub(crate) struct OlderMembers(watch::Sender<usize>);

/// One of those connections. It counts until it is dropped.
pub(crate) struct OlderConnection<'a>(&'a OlderMembers);

impl OlderMembers {
    pub(crate) fn add(&self) -> OlderConnection<'_> {
        self.0.send_modify(|count| *count += 1);
        OlderConnection(self)
    }

    async fn exist(&self) -> bool {
        let mut count = self.0.subscribe();
        let any = async { count.wait_for(|count| *count > 0).await.is_ok() };
        tokio::time::timeout(OLDER_MEMBER_WAIT, any).await.unwrap_or(false)
    }
}

impl Drop for OlderConnection<'_> {
    fn drop(&mut self) {
        self.0.0.send_modify(|count| *count -= 1);
    }
}

/// What a side tells and checks in the handshake.
#[derive(Clone, Debug)]
pub(crate) struct Side<'a> {
    pub member_id: MemberId,
    /// The secret shared by all members. Empty if none is set; anyone can then compute a proof.
    pub key: &'a [u8],
    pub cluster_id: Option<Uuid>,
    /// Where this side accepts connections.
    pub address: &'a str,
}

/// The authenticated dialler of a connection.
#[derive(Debug)]
pub(crate) struct Dialler {
    pub member_id: MemberId,
    /// Where it accepts connections itself.
    pub address: String,
    /// Bytes that were read after its proof: the start of its messages.
    pub read: BytesMut,
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error("no randomness: {0}")]
    Randomness(#[from] getrandom::Error),
    #[error("this is not a member of an ensemble")]
    NotAPeer,
    #[error("it speaks version {0} of the members' protocol, and this one {VERSION}")]
    Version(u16),
    #[error("it does not know the ensemble's key")]
    WrongKey,
    #[error(
        "the dialler uses the handshake of an earlier build, which is accepted only while the \
         acceptor can itself reach a member of such a build"
    )]
    OlderOrder,
    #[error("it belongs to the ensemble {theirs} and not to {ours}")]
    OtherCluster { theirs: Uuid, ours: Uuid },
    #[error("it takes this member for member {0}")]
    NotMe(MemberId),
    #[error(
        "member {0} does not belong to the ensemble; to add it, run \
         `ottla coordinator add {0} --peer HOST:PORT --client HOST:PORT`"
    )]
    NotAMember(MemberId),
    #[error("its certificate does not name the host of member {0}")]
    WrongName(MemberId),
    #[error("TLS: {0}")]
    Tls(String),
    #[error("it refuses: {0}")]
    Refused(String),
}

impl From<std::io::Error> for HandshakeError {
    fn from(error: std::io::Error) -> Self {
        Self::Codec(CodecError::Io(error))
    }
}

impl From<ottla_common::tls::HandshakeError> for HandshakeError {
    fn from(error: ottla_common::tls::HandshakeError) -> Self {
        use ottla_common::tls::HandshakeError::{Closed, Io};
        match error {
            error @ (Closed | Io(_)) => std::io::Error::from(error).into(),
            error => Self::Tls(error.to_string()),
        }
    }
}

/// Runs the dialler's side. On success, the acceptor is member `to` and knows the key.
pub(crate) async fn dial(
    stream: &mut Stream,
    side: &Side<'_>,
    to: MemberId,
) -> Result<ProofOrder, HandshakeError> {
    let mut read = BytesMut::new();
    let hello = Hello {
        magic: MAGIC,
        version: VERSION,
        from: side.member_id,
        to,
        cluster_id: side.cluster_id,
        address: side.address.to_owned(),
        nonce: nonce()?,
        proves_first: true,
    };
    send(stream, &hello).await?;
    let (order, proofs) = match receive(stream, &mut read).await? {
        Answer::Nonce { nonce } => {
            (ProofOrder::DiallerFirst, Proofs::new(side.key, &hello, &nonce)?)
        }
        Answer::Challenge { cluster_id, nonce, proof } => {
            // The acceptor has encoded the hello again, without the field that it does not know.
            let proofs = Proofs::new(side.key, &Hello { proves_first: false, ..hello }, &nonce)?;
            check_proof(&proof, &proofs.acceptor)?;
            check_cluster(cluster_id, side.cluster_id)?;
            (ProofOrder::AcceptorFirst, proofs)
        }
        Answer::Refused { reason } => return Err(HandshakeError::Refused(reason)),
        Answer::Proved { .. } | Answer::Welcome => return Err(HandshakeError::NotAPeer),
    };
    send(stream, &Proof { proof: proofs.dialler }).await?;
    match (receive(stream, &mut read).await?, order) {
        (Answer::Refused { reason }, _) => return Err(HandshakeError::Refused(reason)),
        (Answer::Proved { proof }, ProofOrder::DiallerFirst) => {
            check_proof(&proof, &proofs.acceptor)?
        }
        (Answer::Welcome, ProofOrder::AcceptorFirst) => {}
        _ => return Err(HandshakeError::NotAPeer),
    }
    if read.is_empty() { Ok(order) } else { Err(HandshakeError::NotAPeer) }
}

/// Runs the acceptor's side. Admits known members, and unknown ones of the same ensemble: they may
/// have been added while this member was away. `address_of` returns the address of a known member.
pub(crate) async fn accept(
    stream: &mut Stream,
    side: &Side<'_>,
    older_members: &OlderMembers,
    address_of: impl Fn(MemberId) -> Option<String>,
) -> Result<Dialler, HandshakeError> {
    let mut read = BytesMut::new();
    let hello: Hello = receive(stream, &mut read).await?;
    if hello.magic != MAGIC {
        return Err(HandshakeError::NotAPeer);
    }
    if hello.version != VERSION {
        let error = HandshakeError::Version(hello.version);
        return refuse(stream, error).await;
    }
    let nonce = nonce()?;
    let proofs = Proofs::new(side.key, &hello, &nonce)?;
    let (cluster_id, proof) = (side.cluster_id, proofs.acceptor);
    let (first, last) = if hello.proves_first {
        (Answer::Nonce { nonce }, Answer::Proved { proof })
    } else if side.key.is_empty() || older_members.exist().await {
        (Answer::Challenge { cluster_id, nonce, proof }, Answer::Welcome)
    } else {
        return refuse(stream, HandshakeError::OlderOrder).await;
    };
    send(stream, &first).await?;
    let Proof { proof } = receive(stream, &mut read).await?;
    if let Err(error) = check_proof(&proof, &proofs.dialler) {
        // The attempt is reported as a wrong key even if the dialler has left.
        let _ = send(stream, &Answer::Refused { reason: "the keys differ".to_owned() }).await;
        return Err(error);
    }
    let found = check_cluster(hello.cluster_id, side.cluster_id).and_then(|()| {
        if hello.to != side.member_id {
            return Err(HandshakeError::NotMe(hello.to));
        }
        let is_of_ours = side.cluster_id.is_some() && hello.cluster_id == side.cluster_id;
        let known = address_of(hello.from);
        if hello.from == side.member_id || !(is_of_ours || known.is_some()) {
            return Err(HandshakeError::NotAMember(hello.from));
        }
        // A new or moved member reports its own address. That is trusted only if a key is set,
        // since the certificate authority may have signed the certificates of other machines too.
        let told = (!side.key.is_empty()).then_some(&hello.address);
        let is_named = |address: &String| stream.peer_has_name(host_of(address));
        if matches!(stream, Stream::Tls(_)) && !known.iter().chain(told).any(is_named) {
            return Err(HandshakeError::WrongName(hello.from));
        }
        Ok(())
    });
    if let Err(error) = found {
        return refuse(stream, error).await;
    }
    send(stream, &last).await?;
    Ok(Dialler { member_id: hello.from, address: hello.address, read })
}

async fn refuse<T>(stream: &mut Stream, error: HandshakeError) -> Result<T, HandshakeError> {
    send(stream, &Answer::Refused { reason: error.to_string() }).await?;
    Err(error)
}

fn check_cluster(theirs: Option<Uuid>, ours: Option<Uuid>) -> Result<(), HandshakeError> {
    match (theirs, ours) {
        (Some(theirs), Some(ours)) if theirs != ours => {
            Err(HandshakeError::OtherCluster { theirs, ours })
        }
        _ => Ok(()),
    }
}

fn nonce() -> Result<Nonce, HandshakeError> {
    let mut nonce = [0; 32];
    getrandom::fill(&mut nonce)?;
    Ok(nonce)
}

fn check_proof(sent: &[u8], expected: &[u8]) -> Result<(), HandshakeError> {
    secrets_equal(sent, expected).then_some(()).ok_or(HandshakeError::WrongKey)
}

/// The proofs of both sides in one handshake.
struct Proofs {
    dialler: [u8; 32],
    acceptor: [u8; 32],
}

impl Proofs {
    fn new(key: &[u8], hello: &Hello, nonce: &Nonce) -> Result<Self, CodecError> {
        let hello = encode_message(hello)?;
        // The length prefixes keep different parts from concatenating to the same input.
        let length = |part: &[u8]| (part.len() as u64).to_be_bytes();
        let proof = |side: &[u8]| {
            hmac_sha256(key, &[&length(side), side, &length(&hello), &hello, &length(nonce), nonce])
        };
        Ok(Self { dialler: proof(DIALLER), acceptor: proof(ACCEPTOR) })
    }
}

async fn send<T: Serialize>(stream: &mut Stream, message: &T) -> Result<(), HandshakeError> {
    let mut bytes = BytesMut::new();
    encode_frame(message, FRAME_SIZE_MAX, &mut bytes)?;
    stream.write_all(&bytes).await?;
    Ok(stream.flush().await?)
}

async fn receive<T: DeserializeOwned>(
    stream: &mut Stream,
    read: &mut BytesMut,
) -> Result<T, HandshakeError> {
    loop {
        if let Some(frame) = take_frame(read, FRAME_SIZE_MAX)? {
            return Ok(decode_message(&frame)?);
        }
        if stream.read_buf(read).await? == 0 {
            return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into());
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    const KEY: &[u8] = b"key";

    fn side(id: u64) -> Side<'static> {
        Side { member_id: MemberId(id), key: KEY, cluster_id: None, address: "localhost:1" }
    }

    async fn pair() -> (Stream, Stream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let dialled = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (Stream::Plain(dialled), Stream::Plain(listener.accept().await.unwrap().0))
    }

    /// What member 1 answers to a dialler that makes its proof with `key`.
    async fn answers(key: &[u8], proves_first: bool, older: &OlderMembers) -> Vec<Answer> {
        let (mut near, mut far) = pair().await;
        let (from, to, address) = (MemberId(2), MemberId(1), String::new());
        let (magic, version, cluster_id, nonce) = (MAGIC, VERSION, None, [0; 32]);
        let hello = Hello { magic, version, from, to, cluster_id, address, nonce, proves_first };
        let dialling = async {
            let mut read = BytesMut::new();
            send(&mut near, &hello).await.unwrap();
            let first = receive(&mut near, &mut read).await.unwrap();
            let (Answer::Nonce { nonce } | Answer::Challenge { nonce, .. }) = first else {
                return vec![first];
            };
            let proof = Proofs::new(key, &hello, &nonce).unwrap().dialler;
            send(&mut near, &Proof { proof }).await.unwrap();
            vec![first, receive(&mut near, &mut read).await.unwrap()]
        };
        let own = side(1);
        tokio::join!(dialling, accept(&mut far, &own, older, |_| Some(String::new()))).0
    }

    #[tokio::test]
    async fn a_stranger_gets_no_proof_in_either_order() {
        let none = OlderMembers::default();
        let sent = answers(b"guess", true, &none).await;
        assert!(matches!(sent[..], [Answer::Nonce { .. }, Answer::Refused { .. }]), "{sent:?}");
        drop(none.add());
        let sent = answers(b"guess", false, &none).await;
        assert!(matches!(sent[..], [Answer::Refused { .. }]), "{sent:?}");
    }

    #[tokio::test]
    async fn members_of_an_earlier_build_are_dialled_and_then_accepted() {
        let (mut near, mut far) = pair().await;
        let as_earlier_build = async {
            let mut read = BytesMut::new();
            let hello =
                Hello { proves_first: false, ..receive(&mut far, &mut read).await.unwrap() };
            let (nonce, proofs) = ([1; 32], Proofs::new(KEY, &hello, &[1; 32]).unwrap());
            let challenge = Answer::Challenge { cluster_id: None, nonce, proof: proofs.acceptor };
            send(&mut far, &challenge).await.unwrap();
            let Proof { proof } = receive(&mut far, &mut read).await.unwrap();
            assert_eq!(proof, proofs.dialler);
            send(&mut far, &Answer::Welcome).await.unwrap();
        };
        let own = side(1);
        let (order, ()) = tokio::join!(dial(&mut near, &own, MemberId(2)), as_earlier_build);
        assert_eq!(order.unwrap(), ProofOrder::AcceptorFirst);
        let older = OlderMembers::default();
        let _connection = older.add();
        let sent = answers(KEY, false, &older).await;
        assert!(matches!(sent[..], [Answer::Challenge { .. }, Answer::Welcome]), "{sent:?}");
    }
}
