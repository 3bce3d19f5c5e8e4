//! Frames: a message preceded by its length in four bytes.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio_util::codec::{Decoder, Encoder};

use super::wire::{Segment, WireError, Writer};

const LENGTH_SIZE: usize = 4;

/// The most bytes reserved at a time for a frame that has not fully arrived: memory is allocated
/// for received data, not for a length that the peer claims. A peer that has sent larger frames
/// gets room for twice the largest, so that a follower's buffer does not grow by copying.
const RESERVED_SIZE_MAX: usize = 1024 * 1024;

/// An encoded message, with its length in front.
#[derive(Clone, Debug, PartialEq)]
pub struct EncodedFrame {
    /// In the order of sending; none is empty.
    pub segments: Vec<Segment>,
    /// The total size in bytes, including the length field.
    pub size: usize,
}

impl EncodedFrame {
    /// Completes a frame. `writer` must have reserved four bytes for the length at the start.
    pub(crate) fn finish(mut writer: Writer) -> Result<Self, WireError> {
        let size = writer.size();
        let length = size.saturating_sub(LENGTH_SIZE);
        let most = i32::MAX.unsigned_abs() as usize;
        writer.set_first_i32(i32::try_from(length).map_err(|_| WireError::TooLong(size, most))?);
        Ok(Self { segments: writer.into_segments(), size })
    }

    /// A frame without a header, as SASL uses after SaslHandshake version 0.
    pub fn bare(payload: &[u8]) -> Result<Self, WireError> {
        let too_long = |_| WireError::TooLong(payload.len(), i32::MAX.unsigned_abs() as usize);
        let length = i32::try_from(payload.len()).map_err(too_long)?;
        let bytes = Bytes::from([&length.to_be_bytes(), payload].concat());
        Ok(Self { size: bytes.len(), segments: vec![Segment::Bytes(bytes)] })
    }

    /// Copies the frame into one piece. Fails if it contains a file region.
    pub fn to_bytes(&self) -> Result<Bytes, WireError> {
        let mut bytes = BytesMut::with_capacity(self.size);
        for segment in &self.segments {
            match segment {
                Segment::Bytes(segment) => bytes.put_slice(segment),
                Segment::File(_) => return Err(WireError::FileInMemory),
            }
        }
        Ok(bytes.freeze())
    }
}

/// The connection cannot be used after any of these errors.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    #[error("invalid frame length {0}")]
    NegativeLength(i32),
    #[error("a frame of {size} bytes exceeds the limit of {max}")]
    TooLarge {
        /// The length that the peer claims.
        size: usize,
        max: usize,
    },
    /// Recognized by the first bytes.
    #[error("the peer speaks {0} instead of the Kafka protocol")]
    OtherProtocol(&'static str),
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A frame to be sent contains a file region.
    #[error(transparent)]
    Wire(#[from] WireError),
}

/// Splits a stream of bytes into messages, without their lengths.
#[derive(Clone, Debug)]
pub struct FrameCodec {
    size_max: usize,
    /// The size of the largest frame received so far.
    largest: usize,
}

impl FrameCodec {
    /// Refuses messages of more than `size_max` bytes.
    pub fn new(size_max: usize) -> Self {
        Self { size_max, largest: 0 }
    }
}

/// Reads and checks the length of a frame.
fn checked_length(prefix: [u8; LENGTH_SIZE], max: usize) -> Result<usize, FrameError> {
    let length = i32::from_be_bytes(prefix);
    let size = usize::try_from(length).map_err(|_| FrameError::NegativeLength(length))?;
    if size <= max {
        return Ok(size);
    }
    Err(match &prefix {
        // A TLS record header: alert or handshake, then major version 3.
        [0x15 | 0x16, 0x03, _, _] => FrameError::OtherProtocol("TLS"),
        b"GET " | b"POST" | b"PUT " | b"HEAD" | b"OPTI" | b"PRI " | b"CONN" | b"HTTP" => {
            FrameError::OtherProtocol("HTTP")
        }
        _ => FrameError::TooLarge { size, max },
    })
}

impl Decoder for FrameCodec {
    type Item = Bytes;
    type Error = FrameError;

    fn decode(&mut self, src: &mut BytesMut) -> Result<Option<Bytes>, FrameError> {
        let Some(prefix) = src.first_chunk::<LENGTH_SIZE>() else {
            return Ok(None);
        };
        let size = checked_length(*prefix, self.size_max)?;
        let missing = (LENGTH_SIZE + size).saturating_sub(src.len());
        if missing > 0 {
            src.reserve(missing.min(RESERVED_SIZE_MAX.max(2 * self.largest)));
            return Ok(None);
        }
        self.largest = self.largest.max(size);
        src.advance(LENGTH_SIZE);
        Ok(Some(src.split_to(size).freeze()))
    }
}

/// Copies the frame. To send records without a copy, write the segments instead.
impl Encoder<EncodedFrame> for FrameCodec {
    type Error = FrameError;

    fn encode(&mut self, frame: EncodedFrame, dst: &mut BytesMut) -> Result<(), FrameError> {
        dst.reserve(frame.size);
        for segment in frame.segments {
            match segment {
                Segment::Bytes(bytes) => dst.put(bytes),
                Segment::File(_) => return Err(WireError::FileInMemory.into()),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(bytes: &[u8]) -> Result<Option<Bytes>, FrameError> {
        FrameCodec::new(1000).decode(&mut BytesMut::from(bytes))
    }

    #[test]
    fn frames_may_arrive_in_any_pieces() {
        let mut codec = FrameCodec::new(1000);
        let mut stream = BytesMut::new();
        let mut frames = Vec::new();
        for byte in [0, 0, 0, 2, b'a', b'b', 0, 0, 0, 0, 0, 0, 0, 1, b'c'] {
            stream.put_u8(byte);
            frames.extend(codec.decode(&mut stream).unwrap());
        }
        assert_eq!(frames, [&b"ab"[..], b"", b"c"]);
        assert!(stream.is_empty());
    }

    #[test]
    fn a_large_length_allocates_nothing() {
        assert!(matches!(decode(&[0xff; 4]), Err(FrameError::NegativeLength(-1))));
        let too_large = decode(&1001i32.to_be_bytes());
        assert!(matches!(too_large, Err(FrameError::TooLarge { size: 1001, max: 1000 })));
        assert!(matches!(decode(b"GET / HTTP/1.1"), Err(FrameError::OtherProtocol("HTTP"))));
        let hello = [0x16, 0x03, 0x01, 0x02, 0x00];
        assert!(matches!(decode(&hello), Err(FrameError::OtherProtocol("TLS"))));

        let mut stream = BytesMut::from(&0x7000_0000i32.to_be_bytes()[..]);
        assert!(FrameCodec::new(usize::MAX).decode(&mut stream).unwrap().is_none());
        assert!(stream.capacity() <= 2 * RESERVED_SIZE_MAX);
    }
}
