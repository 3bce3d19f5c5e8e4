//! The data directory of a test cluster: new, private, in memory if there is room, and removed at
//! the end. What a killed cluster has left is removed by the next one.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::Context as _;

const PREFIX: &str = "ottla-test-";

/// Locked for as long as the cluster runs. It holds the folder's path, which a copy does not have.
const OWNER_FILE: &str = "test-cluster.lock";

/// A start makes over a hundred fsyncs, which cost nothing here.
const MEMORY: &str = "/dev/shm";

/// Containers have 64 MiB there by default, which a test could fill.
const MEMORY_BYTES_MIN: u64 = 1 << 30;

/// A thread that is still ending may create a file while the folder is being removed.
const REMOVAL_ATTEMPTS: usize = 10;

pub(crate) struct TestFolder {
    path: PathBuf,
    _owner: File,
}

impl TestFolder {
    pub(crate) fn create() -> anyhow::Result<Self> {
        let parent = std::path::absolute(parent())?;
        Self::create_in(&parent).with_context(|| {
            format!("cannot create a directory in {} (TMPDIR names another)", parent.display())
        })
    }

    fn create_in(parent: &Path) -> io::Result<Self> {
        remove_abandoned(parent);
        let path = parent.join(format!("{PREFIX}{:016x}", fastrand::u64(..)));
        DirBuilder::new().mode(0o700).create(&path)?;
        // It gets its name once it is locked, or another cluster could take it for abandoned.
        let unnamed = path.join("lock");
        let locked = File::create_new(&unnamed).and_then(|mut owner| {
            owner.lock()?;
            owner.write_all(path.as_os_str().as_encoded_bytes())?;
            fs::rename(&unnamed, path.join(OWNER_FILE))?;
            Ok(owner)
        });
        let owner = locked.inspect_err(|_| drop(fs::remove_dir_all(&path)))?;
        Ok(Self { path, _owner: owner })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn remove(self) -> anyhow::Result<()> {
        let mut attempts = 1;
        loop {
            match fs::remove_dir_all(&self.path) {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
                Err(_) if attempts < REMOVAL_ATTEMPTS => attempts += 1,
                result => {
                    return result
                        .with_context(|| format!("cannot remove {}", self.path.display()));
                }
            }
        }
    }
}

fn parent() -> PathBuf {
    let is_named = std::env::var_os("TMPDIR").is_some_and(|name| !name.is_empty());
    let has_room = rustix::fs::statvfs(MEMORY)
        .is_ok_and(|volume| volume.f_bavail.saturating_mul(volume.f_frsize) >= MEMORY_BYTES_MIN);
    let is_writable = rustix::fs::access(MEMORY, rustix::fs::Access::WRITE_OK).is_ok();
    match (is_named, has_room && is_writable) {
        (true, _) => std::env::temp_dir(),
        (false, true) => MEMORY.into(),
        (false, false) => "/tmp".into(),
    }
}

/// Removes the folders that have our name, belong to this user, and have an owner's file that
/// names them and that nobody has locked.
fn remove_abandoned(parent: &Path) {
    let user = rustix::process::geteuid().as_raw();
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let is_ours = entry.file_name().to_str().is_some_and(|name| name.starts_with(PREFIX))
            && entry.metadata().is_ok_and(|folder| folder.is_dir() && folder.uid() == user);
        let mut named = Vec::new();
        if is_ours
            && let Ok(mut owner) = File::open(entry.path().join(OWNER_FILE))
            && owner.try_lock().is_ok()
            && owner.read_to_end(&mut named).is_ok()
            && named == entry.path().as_os_str().as_encoded_bytes()
        {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_cluster_removes_only_what_a_killed_one_has_left() {
        let parent = tempfile::tempdir().unwrap();
        let running = TestFolder::create_in(parent.path()).unwrap();
        let killed = TestFolder::create_in(parent.path()).unwrap().path;
        let (similar, copy) =
            (parent.path().join("ottla-test-data"), killed.with_extension("saved"));
        fs::create_dir(&similar).unwrap();
        fs::create_dir(&copy).unwrap();
        fs::copy(killed.join(OWNER_FILE), copy.join(OWNER_FILE)).unwrap();
        std::os::unix::fs::symlink(&copy, parent.path().join("ottla-test-link")).unwrap();

        let next = TestFolder::create_in(parent.path()).unwrap();
        assert!(!killed.exists());
        assert!(running.path().exists() && similar.exists() && copy.join(OWNER_FILE).exists());

        let path = next.path().to_owned();
        next.remove().unwrap();
        assert!(!path.exists());
    }
}
