//! The compression codecs of record batches.
//!
//! Compressed data comes from clients and is not trusted. Decompression streams and limits its
//! output; nothing is allocated from a size that the input claims. A decoder's own memory is
//! bounded by its format: 32 KiB for gzip, one block for Snappy, about 12 MiB for LZ4, and for
//! Zstandard a window of at most 128 MiB, as Java's highest level uses.
#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

mod lz4_frame;
mod snappy;

use std::io::{self, Read, Write};

use bytes::Bytes;

use lz4_frame::Lz4Reader;
use snappy::SnappyReader;

/// The base-2 logarithm of the largest accepted Zstandard window: that of level 22.
const ZSTD_WINDOW_LOG_MAX: u32 = 27;

/// A codec. Bits 0–2 of a batch's attributes hold its id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Compression {
    #[default]
    None,
    /// RFC 1952.
    Gzip,
    /// Snappy blocks in the framing of `xerial/snappy-java`.
    Snappy,
    Lz4,
    /// KIP-110.
    Zstd,
}

#[derive(Debug, thiserror::Error)]
pub enum CompressionError {
    #[error("unknown compression codec {0}")]
    UnknownCodec(i16),
    #[error("unknown compression type {0:?}: expected none, gzip, snappy, lz4 or zstd")]
    UnknownName(String),
    #[error("the decompressed records exceed the limit of {limit} bytes")]
    TooLarge { limit: usize },
    #[error("invalid {codec} data: {reason}")]
    Corrupt { codec: Compression, reason: String },
    #[error("{codec} compression failed: {reason}")]
    Failed { codec: Compression, reason: String },
}

/// The codec in which batches are stored (`compression.type`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TargetCompression {
    /// The producer's codec.
    #[default]
    Producer,
    /// This codec; other batches are recompressed. `uncompressed` is [`Compression::None`].
    Fixed(Compression),
}

impl Compression {
    /// In the order of their ids.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    pub fn from_id(id: i16) -> Result<Self, CompressionError> {
        match id {
            0 => Ok(Self::None),
            1 => Ok(Self::Gzip),
            2 => Ok(Self::Snappy),
            3 => Ok(Self::Lz4),
            4 => Ok(Self::Zstd),
            _ => Err(CompressionError::UnknownCodec(id)),
        }
    }

    pub fn id(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Gzip => 1,
            Self::Snappy => 2,
            Self::Lz4 => 3,
            Self::Zstd => 4,
        }
    }

    /// The name in Kafka's configuration.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }

    /// Compresses `input` and appends it to `out`. `level` is on the codec's own scale (gzip 1 to
    /// 9, zstd negative to 22; Snappy and LZ4 have none); `None` is the default. Fails only if the
    /// input is too long for the codec.
    pub fn compress(
        self,
        input: &[u8],
        level: Option<i32>,
        out: &mut Vec<u8>,
    ) -> Result<(), CompressionError> {
        let result = match self {
            Self::None => out.write_all(input),
            Self::Gzip => compress_gzip(input, level, out),
            Self::Snappy => snappy::compress(input, out),
            Self::Lz4 => lz4_frame::compress(input, out),
            Self::Zstd => compress_zstd(input, level, out),
        };
        result.map_err(|error| CompressionError::Failed { codec: self, reason: error.to_string() })
    }

    /// Decompresses `input`; uncompressed data is shared, not copied. Fails on invalid data, and as
    /// soon as the output exceeds `limit` bytes.
    pub fn decompress(self, input: &Bytes, limit: usize) -> Result<Bytes, CompressionError> {
        if self == Self::None {
            if input.len() > limit {
                return Err(CompressionError::TooLarge { limit });
            }
            return Ok(input.clone());
        }
        let mut reader = self.reader(input, limit)?;
        // The vector doubles as it grows, so memory follows the actual output.
        let mut output = Vec::new();
        reader.read_to_end(&mut output).map_err(|error| reader.describe(error))?;
        Ok(Bytes::from(output))
    }

    /// Decompresses while it is read, at most `limit` bytes.
    pub fn reader(self, input: &[u8], limit: usize) -> Result<Decompressor<'_>, CompressionError> {
        let corrupt =
            |error: io::Error| CompressionError::Corrupt { codec: self, reason: error.to_string() };
        let decoder = match self {
            Self::None => Decoder::None(input),
            Self::Gzip => Decoder::Gzip(Box::new(flate2::bufread::MultiGzDecoder::new(input))),
            Self::Snappy => Decoder::Snappy(SnappyReader::new(input, limit)),
            Self::Lz4 => Decoder::Lz4(Lz4Reader::new(input).map_err(corrupt)?),
            Self::Zstd => Decoder::Zstd(zstd_decoder(input).map_err(corrupt)?),
        };
        Ok(Decompressor { codec: self, decoder, limit, produced: 0, ended: false })
    }
}

impl std::fmt::Display for Compression {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl std::str::FromStr for Compression {
    type Err = CompressionError;

    fn from_str(name: &str) -> Result<Self, CompressionError> {
        Self::ALL
            .into_iter()
            .find(|codec| codec.name() == name)
            .ok_or_else(|| CompressionError::UnknownName(name.to_owned()))
    }
}

enum Decoder<'a> {
    None(&'a [u8]),
    Gzip(Box<flate2::bufread::MultiGzDecoder<&'a [u8]>>),
    Snappy(SnappyReader<'a>),
    Lz4(Lz4Reader<'a>),
    Zstd(zstd::stream::read::Decoder<'static, &'a [u8]>),
}

/// A decompressing reader that fails as soon as the output exceeds its limit.
/// [`Decompressor::describe`] tells that from corrupt data.
pub struct Decompressor<'a> {
    codec: Compression,
    decoder: Decoder<'a>,
    limit: usize,
    produced: usize,
    /// A decoder that has reached its end is not read again: it would look for another frame.
    ended: bool,
}

impl Decompressor<'_> {
    /// Converts an error that reading returned.
    pub fn describe(&self, error: io::Error) -> CompressionError {
        if self.produced > self.limit
            || matches!(&self.decoder, Decoder::Snappy(s) if s.too_large())
        {
            return CompressionError::TooLarge { limit: self.limit };
        }
        CompressionError::Corrupt { codec: self.codec, reason: error.to_string() }
    }
}

impl Read for Decompressor<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.ended || buffer.is_empty() {
            return Ok(0);
        }
        let read = match &mut self.decoder {
            Decoder::None(input) => input.read(buffer),
            Decoder::Gzip(decoder) => decoder.read(buffer),
            Decoder::Snappy(decoder) => decoder.read(buffer),
            Decoder::Lz4(decoder) => decoder.read(buffer),
            Decoder::Zstd(decoder) => decoder.read(buffer),
        }?;
        self.ended = read == 0;
        self.produced = self.produced.saturating_add(read);
        if self.produced > self.limit {
            return Err(io::Error::other("the output exceeds its limit"));
        }
        Ok(read)
    }
}

fn zstd_decoder(input: &[u8]) -> io::Result<zstd::stream::read::Decoder<'static, &[u8]>> {
    let mut decoder = zstd::stream::read::Decoder::with_buffer(input)?;
    decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
    Ok(decoder)
}

fn compress_gzip(input: &[u8], level: Option<i32>, out: &mut Vec<u8>) -> io::Result<()> {
    let level = level.and_then(|level| u32::try_from(level.clamp(0, 9)).ok());
    let level = level.map_or(flate2::Compression::default(), flate2::Compression::new);
    let mut encoder = flate2::write::GzEncoder::new(out, level);
    encoder.write_all(input)?;
    encoder.finish().map(drop)
}

fn compress_zstd(input: &[u8], level: Option<i32>, out: &mut Vec<u8>) -> io::Result<()> {
    let level = level.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL);
    out.extend_from_slice(&zstd::bulk::compress(input, level)?);
    Ok(())
}

#[cfg(test)]
mod tests;
