//! ZooKeeper's snapshots: a header (`ZKSN`, version, database), the sessions, the numbered ACLs,
//! the nodes, and an Adler-32 checksum of everything before it. Newer versions append more, which
//! is redundant. Files that end in `.gz` or `.snappy` are compressed as a whole.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;
use std::sync::Arc;

use flate2::read::MultiGzDecoder;
use ottla_common::coordination::protocol::Acl;

use super::Fault;
use super::data_tree::{DataNode, DataTree};
use crate::tree::{AclList, acl};

const MAGIC: i32 = i32::from_be_bytes(*b"ZKSN");
const VERSION: i32 = 2;

/// The number of the ACL that allows everyone everything. It is not in the table.
const OPEN_ACL: i64 = -1;

/// Maximum accepted length of a string or of data, in bytes: far more than ZooKeeper allows.
const LENGTH_MAX: usize = 256 * 1024 * 1024;

/// Reads the snapshot of the state at `zxid`. It may contain parts of later changes, which the log
/// repeats.
pub(crate) fn read(path: &Path, zxid: i64) -> Result<DataTree, Fault> {
    let file = BufReader::new(File::open(path).map_err(Fault::io(path))?);
    let extension = path.extension().and_then(|extension| extension.to_str());
    let reader: Box<dyn Read> = match extension {
        Some("gz") => Box::new(BufReader::new(MultiGzDecoder::new(file))),
        Some("snappy") => Box::new(SnappyBlocks::open(file).map_err(Fault::io(path))?),
        _ => Box::new(file),
    };
    let mut input = Input { reader, checksum: adler2::Adler32::new(), position: 0 };
    input.tree(zxid).map_err(|error| Fault::Damaged {
        path: path.to_owned(),
        position: input.position,
        reason: error.to_string(),
    })
}

struct Input {
    reader: Box<dyn Read>,
    checksum: adler2::Adler32,
    /// The bytes read so far, after decompression. Errors name it.
    position: u64,
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.to_owned())
}

impl Input {
    fn tree(&mut self, zxid: i64) -> io::Result<DataTree> {
        if self.int()? != MAGIC {
            return Err(invalid("it does not begin as a snapshot of ZooKeeper"));
        }
        if self.int()? != VERSION {
            return Err(invalid("a format that this build does not know"));
        }
        let _database = self.long()?;
        let mut tree = DataTree::new(zxid);
        for _ in 0..self.int()? {
            let (session_id, timeout_ms) = (self.long()?, self.int()?);
            tree.sessions.insert(session_id, timeout_ms);
        }
        let acls = self.acls()?;
        loop {
            let path = self.string()?;
            // ZooKeeper ends the list of nodes with this path.
            if path == "/" {
                break;
            }
            let node = self.node(&acls)?;
            // In the file, the root's path is empty.
            tree.nodes.insert(if path.is_empty() { "/".to_owned() } else { path }, node);
        }
        // Taken first, because reading the stored checksum adds to ours.
        let expected = i64::from(self.checksum.checksum());
        if self.long()? != expected {
            return Err(invalid("the checksum is wrong"));
        }
        Ok(tree)
    }

    fn acls(&mut self) -> io::Result<HashMap<i64, AclList>> {
        let mut acls = HashMap::from([(OPEN_ACL, acl::open())]);
        for _ in 0..self.int()? {
            let number = self.long()?;
            let mut entries = Vec::new();
            for _ in 0..self.int()? {
                let permissions = self.int()?.cast_unsigned();
                entries.push(Acl { permissions, scheme: self.string()?, id: self.string()? });
            }
            acls.insert(number, entries.into());
        }
        Ok(acls)
    }

    fn node(&mut self, acls: &HashMap<i64, AclList>) -> io::Result<DataNode> {
        let data = self.buffer()?;
        let acl = acls.get(&self.long()?).ok_or_else(|| invalid("an access list is missing"))?;
        Ok(DataNode {
            data,
            acl: Arc::clone(acl),
            czxid: self.long()?,
            mzxid: self.long()?,
            ctime_ms: self.long()?,
            mtime_ms: self.long()?,
            version: self.int()?,
            children_created: self.int()?,
            aversion: self.int()?,
            owner: self.long()?,
            pzxid: self.long()?,
        })
    }

    fn take<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.reader.read_exact(&mut bytes)?;
        self.checksum.write_slice(&bytes);
        self.position += N as u64;
        Ok(bytes)
    }

    fn int(&mut self) -> io::Result<i32> {
        self.take().map(i32::from_be_bytes)
    }

    fn long(&mut self) -> io::Result<i64> {
        self.take().map(i64::from_be_bytes)
    }

    /// Reads bytes with their length; `None` if the length is -1.
    fn buffer(&mut self) -> io::Result<Option<Vec<u8>>> {
        let length = self.int()?;
        if length == -1 {
            return Ok(None);
        }
        let length = usize::try_from(length).ok().filter(|length| *length <= LENGTH_MAX);
        let length = length.ok_or_else(|| invalid("a length that cannot be"))?;
        // Grows with the data that is read. Do not trust the length.
        let mut bytes = Vec::new();
        let read = self.reader.by_ref().take(length as u64).read_to_end(&mut bytes)?;
        if read < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.checksum.write_slice(&bytes);
        self.position += length as u64;
        Ok(Some(bytes))
    }

    fn string(&mut self) -> io::Result<String> {
        String::from_utf8(self.buffer()?.unwrap_or_default())
            .map_err(|_| invalid("a string that is not UTF-8"))
    }
}

/// The format of snappy-java: a header of 16 bytes, then blocks, each with its length.
struct SnappyBlocks<R> {
    reader: R,
    block: io::Cursor<Vec<u8>>,
}

const SNAPPY_MAGIC: [u8; 8] = *b"\x82SNAPPY\0";

/// Maximum size of a block, in bytes. By default, snappy-java writes blocks of 32 KiB.
const SNAPPY_BLOCK_SIZE_MAX: usize = 64 * 1024 * 1024;

impl<R: Read> SnappyBlocks<R> {
    fn open(mut reader: R) -> io::Result<Self> {
        let mut header = [0; 16];
        reader.read_exact(&mut header)?;
        match header.starts_with(&SNAPPY_MAGIC) {
            true => Ok(Self { reader, block: io::Cursor::default() }),
            false => Err(invalid("it is not compressed with snappy")),
        }
    }

    /// Reads the next block. Returns false at the end.
    fn next(&mut self) -> io::Result<bool> {
        let mut length = [0; 4];
        // One byte first, to tell the end of the file from a truncated length.
        if self.reader.by_ref().take(1).read(&mut length)? == 0 {
            return Ok(false);
        }
        let [_, rest @ ..] = &mut length;
        self.reader.read_exact(rest)?;
        let length = u32::from_be_bytes(length) as usize;
        if length > SNAPPY_BLOCK_SIZE_MAX {
            return Err(invalid("a block of a length that cannot be"));
        }
        let mut packed = Vec::new();
        if self.reader.by_ref().take(length as u64).read_to_end(&mut packed)? < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if snap::raw::decompress_len(&packed).map_err(io::Error::from)? > SNAPPY_BLOCK_SIZE_MAX {
            return Err(invalid("a block that is too long"));
        }
        let block = snap::raw::Decoder::new().decompress_vec(&packed).map_err(io::Error::from)?;
        self.block = io::Cursor::new(block);
        Ok(true)
    }
}

impl<R: Read> Read for SnappyBlocks<R> {
    fn read(&mut self, target: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.block.read(target)?;
            if read > 0 || target.is_empty() || !self.next()? {
                return Ok(read);
            }
        }
    }
}
