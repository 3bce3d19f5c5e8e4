//! A folder as a bucket: for trying things out, and for a file system that all brokers share.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_common::http_client::Activity;
use ottla_common::platform::sync_folder;
use tokio::sync::{Semaphore, oneshot};

use super::{Call, Listed, ListedPage, ObjectStore};
use crate::error::BucketError;

/// The first object of a bucket is below this folder.
const OWNERS: &str = "owners";
/// Calls that may be in the file system at once.
const THREADS_MAX: usize = 32;
/// A call fails when it has not moved a step for so long.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const STEP_BYTES: usize = 4 << 20;
/// Each page reads the names in its folders again, so pages are larger than S3's.
const PAGE_OBJECTS: usize = 10_000;

#[derive(Debug)]
pub struct FolderStore {
    root: PathBuf,
    threads: Arc<Semaphore>,
}

impl FolderStore {
    /// The folder is never created: it may be a volume that is not mounted.
    pub fn new(root: PathBuf) -> Self {
        Self { root, threads: Arc::new(Semaphore::new(THREADS_MAX)) }
    }

    /// A call into a share that hangs never returns. So it gets a thread of its own: in the
    /// runtime's pool, such calls would use up the threads of the logs, and hold up the stop.
    fn run<T: Send + 'static>(
        &self,
        key: &str,
        work: impl FnOnce(&Path, &Path, &Activity) -> io::Result<T> + Send + 'static,
    ) -> Call<'static, T> {
        let (root, key) = (self.root.clone(), key.to_owned());
        let activity = Activity::default();
        let steps = activity.clone();
        let run = move || {
            steps.note();
            let path = root.join(&key);
            if key.starts_with('/') || key.split('/').any(|part| part == "..") {
                return Err(BucketError::damaged(&key, "its name leads out of the bucket"));
            }
            check_mounted(&root, &key)?;
            let result = work(&root, &path, &steps);
            // A folder that went away during the call has looked empty.
            check_mounted(&root, &key)?;
            result.map_err(|error| match error.kind() {
                ErrorKind::NotFound => BucketError::Missing(key.clone()),
                _ => unavailable(&path, error),
            })
        };
        let threads = self.threads.clone();
        let call = async move {
            let slot = threads.acquire_owned().await;
            let (sender, done) = oneshot::channel();
            let started = std::thread::Builder::new().name("bucket".to_owned()).spawn(move || {
                let _slot = slot;
                // The caller may have given up.
                let _ = sender.send(run());
            });
            started.map_err(|error| BucketError::Unavailable(error.to_string()))?;
            done.await.unwrap_or_else(|error| Err(BucketError::Unavailable(error.to_string())))
        };
        Box::pin(async move {
            activity.unless_stalled(SILENCE_MAX, call).await.unwrap_or_else(|| {
                let seconds = SILENCE_MAX.as_secs();
                Err(BucketError::Transient(format!("the directory did not answer in {seconds} s")))
            })
        })
    }
}

impl ObjectStore for FolderStore {
    fn put<'a>(&'a self, key: &'a str, content: Bytes) -> Call<'a, ()> {
        self.run(key, move |root, path, steps| {
            // The deletion of a neighbour removes the folders that it finds empty.
            for _ in 0..3 {
                if unless_gone(write(root, path, &content, steps))?.is_some() {
                    return Ok(());
                }
            }
            Err(io::Error::other("its directory keeps disappearing"))
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Call<'a, Bytes> {
        self.run(key, move |_, path, steps| {
            let mut file = File::open(path)?;
            let (range, length) = (range.unwrap_or(0..u64::MAX), file.metadata()?.len());
            let size = range.end.min(length).saturating_sub(range.start);
            let mut content = Vec::with_capacity(usize::try_from(size).unwrap_or(0));
            file.seek(SeekFrom::Start(range.start))?;
            let mut wanted = file.take(size);
            while (&mut wanted).take(STEP_BYTES as u64).read_to_end(&mut content)? > 0 {
                steps.note();
            }
            Ok(content.into())
        })
    }

    fn list<'a>(&'a self, prefix: &'a str, token: Option<&'a str>) -> Call<'a, ListedPage> {
        let top = prefix.to_owned();
        let after = token.unwrap_or_default().to_owned();
        self.run(prefix, move |root, _, steps| list(root, top, &after, PAGE_OBJECTS, steps))
    }

    fn delete<'a>(&'a self, key: &'a str) -> Call<'a, ()> {
        self.run(key, |root, path, _| {
            unless_gone(fs::remove_file(path))?;
            // Fails at the first folder that is not empty.
            let emptied = path.ancestors().skip(1).take(3).take_while(|folder| *folder != root);
            let _ = emptied.into_iter().try_for_each(fs::remove_dir);
            Ok(())
        })
    }
}

fn unavailable(path: &Path, cause: impl Display) -> BucketError {
    BucketError::Unavailable(format!("{}: {cause}", path.display()))
}

/// Nothing may be written to an empty mount point, or be found missing from it.
fn check_mounted(root: &Path, key: &str) -> Result<(), BucketError> {
    if !root.is_dir() {
        return Err(unavailable(root, "no such directory (create or mount it)"));
    }
    if !key.starts_with(OWNERS) && !root.join(OWNERS).is_dir() {
        return Err(unavailable(root, "the directory holds no bucket (is it mounted?)"));
    }
    Ok(())
}

fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// The first `count` objects below `prefix` whose keys follow `after`.
fn list(
    root: &Path,
    prefix: String,
    after: &str,
    count: usize,
    steps: &Activity,
) -> io::Result<ListedPage> {
    // The next key last. That of a folder ends with a slash, and so sorts like its objects.
    let mut pending = vec![prefix];
    let mut objects = Vec::new();
    while let Some(key) = pending.pop() {
        steps.note();
        if !key.ends_with('/') {
            let Some(metadata) = unless_gone(fs::metadata(root.join(&key)))? else { continue };
            objects.push(Listed { key: key.clone(), bytes: metadata.len() });
            if objects.len() == count {
                return Ok(ListedPage { objects, next: Some(key) });
            }
            continue;
        }
        let first = pending.len();
        for entry in unless_gone(fs::read_dir(root.join(&key)))?.into_iter().flatten() {
            let entry = entry?;
            steps.note();
            let Ok(name) = entry.file_name().into_string() else { continue };
            let Some(kind) = unless_gone(entry.file_type())? else { continue };
            let is_folder = kind.is_dir() || (kind.is_symlink() && entry.path().is_dir());
            let child = format!("{key}{name}{}", if is_folder { "/" } else { "" });
            let follows = child.as_str() > after || (is_folder && after.starts_with(&child));
            if follows && !child.ends_with(".tmp") {
                pending.push(child);
            }
        }
        pending[first..].sort_unstable_by(|one, other| other.cmp(one));
    }
    Ok(ListedPage { objects, next: None })
}

/// Unlike [`fs::create_dir_all`], this does not create a `root` that has just gone.
fn create_below(root: &Path, folder: &Path) -> io::Result<()> {
    if folder == root || folder.is_dir() {
        return Ok(());
    }
    create_below(root, folder.parent().unwrap_or(root))?;
    match fs::create_dir(folder) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        result => result,
    }
}

fn write(root: &Path, path: &Path, content: &[u8], steps: &Activity) -> io::Result<()> {
    let folder = path.parent().unwrap_or(root);
    let is_new = !folder.is_dir();
    create_below(root, folder)?;
    let temporary = folder.join(format!("{:016x}.tmp", fastrand::u64(..)));
    let written = File::create(&temporary).and_then(|mut file| {
        for part in content.chunks(STEP_BYTES) {
            file.write_all(part)?;
            file.sync_data()?;
            steps.note();
        }
        fs::rename(&temporary, path)
    });
    written.inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    let folders = folder.ancestors().take_while(|folder| folder.starts_with(root));
    let mut folders = folders.take(if is_new { usize::MAX } else { 1 });
    folders.try_for_each(|folder| sync_folder(&File::open(folder)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_empty_mount_point_is_no_bucket_and_lacks_no_object() {
        let folder = ottla_testing::folder();
        let store = FolderStore::new(folder.path().to_owned());
        let content = || Bytes::from_static(b"0123456789");
        assert!(matches!(store.put("a/b", content()).await, Err(BucketError::Unavailable(_))));
        assert!(matches!(store.get("a/b", None).await, Err(BucketError::Unavailable(_))));

        store.put("owners/c/1", Bytes::new()).await.unwrap();
        store.put("a/b/c", content()).await.unwrap();
        assert_eq!(store.get("a/b/c", Some(8..20)).await.unwrap(), "89");
        assert_eq!(
            store.list("a/", None).await.unwrap().objects,
            [Listed { key: "a/b/c".into(), bytes: 10 }]
        );
        store.delete("a/b/c").await.unwrap();
        assert_eq!(store.get("a/b/c", None).await, Err(BucketError::Missing("a/b/c".into())));
        assert!(store.get("a/../../x", None).await.unwrap_err().is_loss());
    }

    #[tokio::test]
    async fn a_folder_that_goes_during_a_call_is_unavailable_and_stays_away() {
        type Work = fn(&Path, &Path, &Activity) -> io::Result<()>;
        let calls: [Work; 4] = [
            |root, _, steps| list(root, "owners/c/".to_owned(), "", 10, steps).map(drop),
            |_, path, _| File::open(path).map(drop),
            |_, path, _| unless_gone(fs::remove_file(path)).map(drop),
            |root, path, steps| write(root, path, b"", steps),
        ];
        for call in calls {
            let folder = ottla_testing::folder();
            let [root, away] = ["bucket", "away"].map(|name| folder.path().join(name));
            fs::create_dir(&root).unwrap();
            let store = FolderStore::new(root.clone());
            store.put("owners/c/1", Bytes::new()).await.unwrap();
            let interrupted = store.run("owners/c/1", move |root, path, steps| {
                fs::rename(root, away)?;
                call(root, path, steps)
            });
            let expected = unavailable(&root, "no such directory (create or mount it)");
            assert_eq!(interrupted.await, Err(expected));
            assert!(!root.exists());
        }
    }

    #[test]
    fn pages_of_any_size_list_each_key_once_and_in_order() {
        let folder = ottla_testing::folder();
        let steps = Activity::default();
        let keys = ["t/1-a", "t/1/a", "t/1/m/a", "t/1/m/b", "t/10/a", "t/2"];
        for key in keys {
            write(folder.path(), &folder.path().join(key), b"", &steps).unwrap();
        }
        for count in 1..8 {
            let mut found = Vec::new();
            let mut next = Some(String::new());
            while let Some(after) = next {
                let page = list(folder.path(), "t/".to_owned(), &after, count, &steps).unwrap();
                found.extend(page.objects.into_iter().map(|object| object.key));
                next = page.next;
            }
            assert_eq!(found, keys);
        }
    }

    #[test]
    fn a_folder_that_hangs_takes_few_threads_and_does_not_hold_up_the_stop() {
        let folder = ottla_testing::folder();
        let store = FolderStore::new(folder.path().to_owned());
        let gate = Arc::new(parking_lot::Mutex::new(()));
        let closed = gate.lock();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            for _ in 0..2 * THREADS_MAX {
                let gate = gate.clone();
                let call = store.run(OWNERS, move |_, _, _| {
                    drop(gate.lock());
                    Ok(())
                });
                assert!(futures_util::FutureExt::now_or_never(call).is_none());
            }
        });
        assert_eq!(store.threads.available_permits(), 0);
        drop(runtime);
        drop(closed);
    }
}
