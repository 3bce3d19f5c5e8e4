//! Frames of the native protocol: a 4-byte big-endian length, then that many bytes of MessagePack
//! with named fields.
//!
//! Data from the network is not trusted. A length over the limit is an error immediately; below it,
//! memory is only reserved as bytes arrive. The nesting depth is bounded, and trailing bytes are an
//! error. After an error the connection is unusable.

use std::io;
use std::marker::PhantomData;

use bytes::{Buf, BufMut, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_util::codec::{Decoder, Encoder};

use super::message_pack::{MessagePackError, MessagePackReader};
use super::protocol::FRAME_SIZE_MAX;

/// In bytes.
const LENGTH_SIZE: usize = 4;

/// The maximum memory reserved for a frame before its bytes arrive.
const RESERVE_SIZE_MAX: usize = 64 * 1024;

/// The maximum nesting depth. The protocol's own messages need fewer than 16 levels.
const DEPTH_MAX: usize = 32;

/// An error of encoding or decoding.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    #[error("connection failed: {0}")]
    Io(#[from] io::Error),
    #[error("a frame of {size} bytes exceeds the limit of {size_max}")]
    TooLong {
        /// The announced length, or that of the encoded message.
        size: usize,
        size_max: usize,
    },
    #[error("it expects TLS; set coordinator.ssl.enable=true")]
    TlsAlert,
    #[error("it speaks HTTP; name the port of a coordinator's listen")]
    Http,
    #[error("invalid message: {0}")]
    Malformed(#[from] MessagePackError),
    #[error("unexpected bytes after the message")]
    TrailingBytes,
    #[error("cannot encode a message: {0}")]
    Encode(#[from] rmp_serde::encode::Error),
}

/// Decodes frames of `In`, and encodes any message.
pub struct MessageCodec<In> {
    frame_size_max: usize,
    decodes: PhantomData<fn() -> In>,
}

impl<In> MessageCodec<In> {
    /// Uses the protocol's limit, [`FRAME_SIZE_MAX`].
    pub fn new() -> Self {
        Self::with_frame_size_max(FRAME_SIZE_MAX)
    }

    /// Uses another limit, in bytes, for instance before the peer has authenticated.
    pub(crate) fn with_frame_size_max(frame_size_max: usize) -> Self {
        Self { frame_size_max, decodes: PhantomData }
    }
}

impl<In> Default for MessageCodec<In> {
    fn default() -> Self {
        Self::new()
    }
}

impl<In: DeserializeOwned> Decoder for MessageCodec<In> {
    type Item = In;
    type Error = CodecError;

    fn decode(&mut self, source: &mut BytesMut) -> Result<Option<In>, CodecError> {
        let frame = take_frame(source, self.frame_size_max)?;
        frame.map(|frame| decode_message(&frame)).transpose()
    }
}

/// Removes a frame from `source` if it has arrived completely. Returns it without its length.
pub fn take_frame(
    source: &mut BytesMut,
    frame_size_max: usize,
) -> Result<Option<BytesMut>, CodecError> {
    let Some(length) = source.first_chunk::<LENGTH_SIZE>() else { return Ok(None) };
    let size = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
    if size > frame_size_max {
        return Err(match length {
            // How a TLS port answers plaintext.
            [0x15, 0x03, _, _] => CodecError::TlsAlert,
            [b'H', b'T', b'T', b'P'] => CodecError::Http,
            _ => CodecError::TooLong { size, size_max: frame_size_max },
        });
    }
    let missing = (LENGTH_SIZE + size).saturating_sub(source.len());
    if missing > 0 {
        source.reserve(missing.min(RESERVE_SIZE_MAX));
        return Ok(None);
    }
    source.advance(LENGTH_SIZE);
    Ok(Some(source.split_to(size)))
}

impl<In, Out: Serialize> Encoder<Out> for MessageCodec<In> {
    type Error = CodecError;

    fn encode(&mut self, message: Out, target: &mut BytesMut) -> Result<(), CodecError> {
        encode_frame(&message, self.frame_size_max, target)
    }
}

/// Decodes a message that takes up all of `bytes`.
pub fn decode_message<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let mut reader = MessagePackReader::new(bytes, DEPTH_MAX);
    let message = T::deserialize(&mut reader)?;
    if reader.is_at_end() { Ok(message) } else { Err(CodecError::TrailingBytes) }
}

/// Encodes a message without a frame.
pub fn encode_message<T: Serialize>(message: &T) -> Result<Vec<u8>, CodecError> {
    Ok(rmp_serde::to_vec_named(message)?)
}

/// Appends a message without a frame to `target`.
pub fn append_message<T: Serialize>(message: &T, target: &mut Vec<u8>) -> Result<(), CodecError> {
    Ok(rmp_serde::encode::write_named(target, message)?)
}

/// Appends a frame to `target`. On an error `target` is unchanged.
pub fn encode_frame<T: Serialize>(
    message: &T,
    frame_size_max: usize,
    target: &mut BytesMut,
) -> Result<(), CodecError> {
    let start = target.len();
    target.put_u32(0);
    let encoded = rmp_serde::encode::write_named(&mut target.writer(), message);
    let size = target.len() - start - LENGTH_SIZE;
    let length = u32::try_from(size).ok().filter(|_| size <= frame_size_max);
    match (encoded, length, target.get_mut(start..start + LENGTH_SIZE)) {
        (Ok(()), Some(length), Some(place)) => {
            place.copy_from_slice(&length.to_be_bytes());
            Ok(())
        }
        (Err(error), _, _) => {
            target.truncate(start);
            Err(error.into())
        }
        _ => {
            target.truncate(start);
            Err(CodecError::TooLong { size, size_max: frame_size_max })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordination::protocol::{CoordinationError, Op, Request, RequestFrame};

    fn example() -> RequestFrame {
        let op = Op::SetData { path: "/a".to_owned(), data: vec![0, 255, 7], version: Some(3) };
        RequestFrame { xid: 42, request: Request::Multi(vec![op]) }
    }

    fn frame() -> BytesMut {
        let mut bytes = BytesMut::new();
        MessageCodec::<RequestFrame>::new().encode(example(), &mut bytes).unwrap();
        bytes
    }

    #[test]
    fn a_message_may_arrive_in_any_pieces() {
        let whole = frame();
        for cut in 0..whole.len() {
            let mut codec = MessageCodec::<RequestFrame>::new();
            let mut arrived = BytesMut::from(&whole[..cut]);
            assert!(codec.decode(&mut arrived).unwrap().is_none(), "cut at {cut}");
            arrived.extend_from_slice(&whole[cut..]);
            arrived.extend_from_slice(&whole);
            assert_eq!(codec.decode(&mut arrived).unwrap(), Some(example()));
            assert_eq!(codec.decode(&mut arrived).unwrap(), Some(example()));
            assert!(arrived.is_empty());
        }
    }

    #[test]
    fn a_claimed_length_reserves_little_memory() {
        let mut codec = MessageCodec::<RequestFrame>::new();
        let mut bytes = BytesMut::from(&[0xff, 0xff, 0xff, 0xff, 1][..]);
        assert!(matches!(codec.decode(&mut bytes), Err(CodecError::TooLong { .. })));

        let announced = u32::try_from(FRAME_SIZE_MAX).unwrap().to_be_bytes();
        let mut bytes = BytesMut::from(&announced[..]);
        assert!(codec.decode(&mut bytes).unwrap().is_none());
        assert!(bytes.capacity() <= 2 * RESERVE_SIZE_MAX, "{}", bytes.capacity());
    }

    #[test]
    fn the_alert_of_a_tls_port_is_not_taken_for_a_length() {
        let mut alert = BytesMut::from(&[0x15, 0x03, 0x03, 0, 2, 2, 50][..]);
        assert!(matches!(take_frame(&mut alert, FRAME_SIZE_MAX), Err(CodecError::TlsAlert)));
    }

    #[test]
    fn encoding_a_message_over_the_limit_leaves_the_buffer_unchanged() {
        let mut bytes = BytesMut::from(&b"before"[..]);
        let mut codec = MessageCodec::<RequestFrame>::with_frame_size_max(8);
        let error = codec.encode(example(), &mut bytes);
        assert!(matches!(error, Err(CodecError::TooLong { size_max: 8, .. })));
        assert_eq!(&bytes[..], b"before");
    }

    #[test]
    fn trailing_bytes_and_wrong_counts_are_errors() {
        let mut message = encode_message(&example()).unwrap();
        message.push(0);
        let error = decode_message::<RequestFrame>(&message);
        assert!(matches!(error, Err(CodecError::TrailingBytes)));
        // An array, a map, a string and a binary, each of 2^32 - 1 elements.
        for marker in [0xdd, 0xdf, 0xdb, 0xc6] {
            let lie = [marker, 0xff, 0xff, 0xff, 0xff];
            assert!(decode_message::<Vec<RequestFrame>>(&lie).is_err());
            assert!(decode_message::<RequestFrame>(&lie).is_err());
        }
    }

    #[test]
    fn deep_nesting_is_refused() {
        let mut error = CoordinationError::InvalidAcl;
        for index in 0..40 {
            error = CoordinationError::MultiFailed { index, error: Box::new(error) };
        }
        let bytes = encode_message(&error).unwrap();
        assert!(decode_message::<CoordinationError>(&bytes).is_err());
    }

    #[test]
    fn mutated_frames_never_panic() {
        let seed = ottla_testing::seed();
        let mut random = fastrand::Rng::with_seed(seed);
        let whole = frame();
        for _ in 0..20_000 {
            let mut bytes = whole.clone();
            for _ in 0..random.usize(1..4) {
                let place = random.usize(..bytes.len());
                bytes[place] = random.u8(..);
            }
            bytes.truncate(random.usize(..=bytes.len()));
            let _ = MessageCodec::<RequestFrame>::new().decode(&mut bytes);
        }
    }
}
