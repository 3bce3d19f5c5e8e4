//! LZ4 frames as Kafka uses them, read and written by the reference library.

use std::io::{self, Read, Write};

use lz4::liblz4::BlockChecksum;
use lz4::{BlockMode, BlockSize, ContentChecksum, Decoder, EncoderBuilder};

pub(crate) fn compress(input: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    // Java's decoder supports neither linked blocks nor dictionaries, and its encoder writes blocks
    // of 64 KiB. The batch has its own checksum.
    let mut encoder = EncoderBuilder::new()
        .block_mode(BlockMode::Independent)
        .block_size(BlockSize::Max64KB)
        .block_checksum(BlockChecksum::NoBlockChecksum)
        .checksum(ContentChecksum::NoChecksum)
        .auto_flush(true)
        .build(out)?;
    encoder.write_all(input)?;
    encoder.finish().1
}

/// Reads one frame and, like Java, ignores what follows it. Unlike the library's decoder alone, it
/// fails if the frame has no end.
pub(crate) struct Lz4Reader<'a> {
    /// `None` after the end.
    decoder: Option<Decoder<&'a [u8]>>,
}

impl<'a> Lz4Reader<'a> {
    pub(crate) fn new(input: &'a [u8]) -> io::Result<Self> {
        Ok(Self { decoder: Some(Decoder::new(input)?) })
    }
}

impl Read for Lz4Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.decoder.as_mut().map_or(Ok(0), |decoder| decoder.read(buffer))?;
        let ended = self.decoder.take_if(|_| read == 0 && !buffer.is_empty());
        if ended.is_some_and(|decoder| decoder.finish().1.is_err()) {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the frame is cut off"));
        }
        Ok(read)
    }
}
