//! Chooses among the data folders of the images that ours stands in for. A compose file may mount
//! any one of them, and data in another would be lost with the container.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{Access, access};

/// The first of `folders` that has the entry `data` from an earlier start, else the first that is
/// on a volume that may be written, else the first.
pub(super) fn choose<'a>(folders: [&'a str; 2], data: &str) -> &'a str {
    let used = folders.into_iter().find(|folder| Path::new(folder).join(data).exists());
    used.or_else(|| folders.into_iter().find(|folder| is_on_writable_volume(folder)))
        .unwrap_or(folders[0])
}

/// Looks at the folder in which it would be created, if it does not exist.
fn is_on_writable_volume(folder: &str) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    Path::new(folder).ancestors().find(|path| path.exists()).is_some_and(|path| {
        device(path) != device(Path::new("/")) && access(path, Access::WRITE_OK).is_ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_of_an_earlier_start_wins_over_the_order() {
        let on_root = "/no-such-folder";
        assert_eq!(choose([on_root, "/nor-this-one"], "data"), on_root);
        let used = tempfile::tempdir().unwrap();
        std::fs::create_dir(used.path().join("data")).unwrap();
        let used = used.path().to_str().unwrap();
        assert_eq!(choose([on_root, used], "data"), used);
    }
}
