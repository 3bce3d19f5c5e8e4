//! Reads ZooKeeper's transaction logs, so that a member can start from a ZooKeeper server's data.
//!
//! A log is a header (`ZKLG`, version, database), then records. A record is an Adler-32 checksum in
//! eight bytes, a length, the transaction, and the byte `B`. Space is preallocated, so a log ends
//! in zeros.
//!
//! If a process dies while it writes, it leaves an incomplete record with nothing after it. A valid
//! record after a broken one means that the broken one was written long before. Then the file is
//! damaged, and stopping there would lose acknowledged changes. A complete record with a wrong
//! checksum always counts as damage, even if it is the last one.

use std::path::{Path, PathBuf};

use super::Fault;
use super::transaction::Transaction;

const MAGIC: [u8; 4] = *b"ZKLG";
const HEADER_SIZE: usize = 16;

/// Size of the checksum and the length before each transaction.
const PREFIX_SIZE: usize = 12;

/// Size of a transaction's header.
const TRANSACTION_SIZE_MIN: usize = 32;

const END: u8 = b'B';

/// The transactions in one file, in order.
#[derive(Debug)]
pub(crate) struct TransactionLog {
    path: PathBuf,
    bytes: Vec<u8>,
    position: usize,
}

/// What is at a position in a log.
enum Record<'a> {
    Whole(&'a [u8]),
    /// Written completely, but the checksum is wrong.
    Damaged,
    /// Zeros, or an incomplete record.
    None,
}

fn record(bytes: &[u8]) -> Record<'_> {
    let Some((prefix, rest)) = bytes.split_first_chunk::<PREFIX_SIZE>() else {
        return Record::None;
    };
    let [c0, c1, c2, c3, c4, c5, c6, c7, l0, l1, l2, l3] = *prefix;
    let expected = u64::from_be_bytes([c0, c1, c2, c3, c4, c5, c6, c7]);
    let length = u32::from_be_bytes([l0, l1, l2, l3]) as usize;
    let Some((content, [END, ..])) = rest.split_at_checked(length) else { return Record::None };
    match length {
        0 => Record::None,
        _ if u64::from(adler2::adler32_slice(content)) != expected => Record::Damaged,
        _ => Record::Whole(content),
    }
}

impl TransactionLog {
    /// Reads a file. If its header is incomplete, it has no transactions.
    pub(crate) fn open(path: &Path) -> Result<Self, Fault> {
        let bytes = std::fs::read(path).map_err(Fault::io(path))?;
        let log = Self { path: path.to_owned(), bytes, position: HEADER_SIZE };
        let is_whole = log.bytes.len() >= HEADER_SIZE;
        if is_whole && !log.bytes.starts_with(&MAGIC) && log.bytes.iter().any(|byte| *byte != 0) {
            return Err(log.damaged(0, "it does not begin as a log of ZooKeeper"));
        }
        Ok(log)
    }

    fn damaged(&self, position: usize, reason: &str) -> Fault {
        let (path, position) = (self.path.clone(), position as u64);
        Fault::Damaged { path, position, reason: reason.to_owned() }
    }

    /// Whether there is a valid record anywhere after a position.
    fn is_anything_behind(&self, position: usize) -> bool {
        let rest = self.bytes.get(position..).unwrap_or_default();
        let Some(last) = rest.iter().rposition(|byte| *byte != 0) else { return false };
        let rest = rest.get(..=last).unwrap_or_default();
        (1..rest.len().saturating_sub(PREFIX_SIZE + TRANSACTION_SIZE_MIN)).any(|from| {
            let bytes = rest.get(from..).unwrap_or_default();
            // Only four of the checksum's eight bytes are used. This quickly rules out most
            // positions.
            bytes.starts_with(&[0; 4]) && matches!(record(bytes), Record::Whole(_))
        })
    }
}

impl Iterator for TransactionLog {
    type Item = Result<Transaction, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        let position = self.position;
        let content = match record(self.bytes.get(position..)?) {
            Record::Whole(content) => content,
            Record::Damaged => {
                // Ends the iteration, which would otherwise repeat this error forever.
                self.position = self.bytes.len();
                return Some(Err(self.damaged(position, "the checksum of a transaction is wrong")));
            }
            Record::None => {
                self.position = self.bytes.len();
                let reason = "a transaction is damaged, and others follow it";
                return self
                    .is_anything_behind(position)
                    .then(|| Err(self.damaged(position, reason)));
            }
        };
        let transaction = Transaction::decode(content);
        let next = position + PREFIX_SIZE + content.len() + 1;
        self.position = next;
        Some(transaction.map_err(|error| {
            self.damaged(position, &format!("a transaction that cannot be read: {error}"))
        }))
    }
}
