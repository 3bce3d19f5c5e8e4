//! The fsync of a folder, which makes created and renamed files survive a power cut.

use std::fs::File;
use std::io;

use rustix::io::Errno;

/// Syncs an open folder. Where a file system has no such operation, the error says so: nothing
/// written there could be called durable.
pub fn sync_folder(folder: &File) -> io::Result<()> {
    folder.sync_all().map_err(|error| match Errno::from_io_error(&error) {
        Some(Errno::INVAL | Errno::NOTSUP | Errno::NOSYS) => {
            let lack = "the file system cannot fsync a directory, so new files could be lost in a \
                        power cut; use another volume";
            io::Error::new(io::ErrorKind::Unsupported, format!("{lack} ({error})"))
        }
        _ => error,
    })
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_without_the_operation_is_named_as_the_cause() {
        let folder = tempfile::tempdir().unwrap();
        sync_folder(&File::open(folder.path()).unwrap()).unwrap();
        let error = sync_folder(&File::open("/proc").unwrap()).unwrap_err();
        assert!(error.to_string().contains("cannot fsync a directory"), "{error}");
    }
}
