//! Chooses among the data folders of the images that ours stands in for. A compose file may mount
//! any one of them, and data in another would be lost with the container.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The first of `folders` that has the entry `data` from an earlier start, else the first that is
/// on a volume, else the first.
pub(super) fn choose<'a>(folders: [&'a str; 2], data: &str) -> &'a str {
    let used = folders.into_iter().find(|folder| Path::new(folder).join(data).exists());
    used.or_else(|| folders.into_iter().find(|folder| device_of(folder) != device_of("/")))
        .unwrap_or(folders[0])
}

/// The file system on which a folder is, or would be created.
fn device_of(folder: &str) -> Option<u64> {
    Path::new(folder).ancestors().find_map(|path| Some(path.metadata().ok()?.dev()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_of_an_earlier_start_wins_over_a_volume_and_that_over_the_order() {
        let (on_root, mounted) = ("/no-such-folder", "/dev/no-such-folder");
        assert_eq!(choose([on_root, "/nor-this-one"], "data"), on_root);
        assert_eq!(choose([on_root, mounted], "data"), mounted);
        let used = tempfile::tempdir().unwrap();
        std::fs::create_dir(used.path().join("data")).unwrap();
        let used = used.path().to_str().unwrap();
        assert_eq!(choose([mounted, used], "data"), used);
    }
}
