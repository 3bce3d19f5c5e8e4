//! Replaces a file that has bad blocks by a copy of the others. Recovery then finds the bytes that
//! stand for those blocks to be damaged, unless the journal has them.

use std::path::Path;

use crate::disk::device::DeviceFile;
use crate::disk::discard::{Discard, Reason};
use crate::disk::files::{FileSystem, copy};
use crate::error::StorageError;

/// Returns whether the file is the log's last segment with records, and its last block is bad.
pub(crate) fn salvage<'a>(
    file_system: &FileSystem,
    path: &Path,
    discard: &dyn Fn(Reason) -> Discard<'a>,
) -> Result<bool, StorageError> {
    let failed = || StorageError::io("copy the readable blocks of", path);
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let (aside, folder) =
        (path.with_file_name(format!("{name}.tmp")), path.parent().unwrap_or(path));
    let device = DeviceFile::open(file_system, path, &|_| true).map_err(failed())?;
    let length = device.length().map_err(failed())?;
    let written = file_system.open(&aside).and_then(|file| {
        file.set_length(0)?;
        copy(&device, 0..length, &file, 0)?;
        file.sync_data()
    });
    written.inspect_err(|_| drop(file_system.remove(&aside))).map_err(failed())?;
    let base_offset = name.strip_suffix(".log").and_then(|digits| digits.parse().ok());
    match base_offset {
        Some(valid_until) => {
            let file = file_system.open(path).map_err(failed())?;
            discard(Reason::Repair { valid_until }).unreadable(&file, valid_until, &aside)?;
        }
        None => file_system.rename(&aside, path).map_err(failed())?,
    }
    file_system.sync_folder(folder).map_err(failed())?;
    let files = file_system.list(folder).map_err(failed())?;
    let last = files.iter().rfind(|file| file.name.ends_with(".log") && file.length > 0);
    Ok(last.is_some_and(|last| last.name == name) && device.bad_end() >= Some(length))
}
