//! Says on a segment file itself whose it is. Batches do not name their partition, so a file that
//! was moved in from another log would pass every checksum.
//!
//! The extended attribute `user.ottla.segment` has the CRC-32C of `TOPIC-PARTITION/BASE_OFFSET`,
//! twice, so that a damaged stamp counts as none. These 8 bytes fit into the inode. A file without
//! a stamp is taken as it is: Kafka's, a plain copy, and any on a file system without attributes.

use std::fs::File;
use std::path::Path;

use ottla_protocol::crc32c;
use rustix::fs::{XattrFlags, fgetxattr, fsetxattr};

use super::folder_names::{FUTURE_SUFFIX, parse_folder, parse_unique};

const ATTRIBUTE: &str = "user.ottla.segment";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp([u8; 4]);

impl Stamp {
    /// `None` if the folder is not that of a log, or of a copy that is to replace one.
    pub(crate) fn new(folder: &Path, base_offset: i64) -> Option<Self> {
        let name = folder.file_name()?.to_str()?;
        let log = parse_folder(name).or_else(|| parse_unique(name, FUTURE_SUFFIX))?;
        Some(Self(crc32c::checksum(format!("{log}/{base_offset}").as_bytes()).to_be_bytes()))
    }

    pub(crate) fn read(file: &File) -> Option<Self> {
        let mut bytes = [[0; 4]; 2];
        let count = fgetxattr(file, ATTRIBUTE, bytes.as_flattened_mut()).ok()?;
        let [stamp, copy] = bytes;
        (count == size_of_val(&bytes) && stamp == copy).then_some(Self(stamp))
    }

    pub(crate) fn write(self, file: &File) {
        // Without a stamp, only a scrub tells the file from another log's.
        let _ = fsetxattr(file, ATTRIBUTE, [self.0; 2].as_flattened(), XattrFlags::empty());
    }
}
