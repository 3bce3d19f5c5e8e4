//! Kafka's log directories as files: what their logs hold, and the conversion of old formats.

pub(crate) mod conversion;
pub(crate) mod segments;
pub(crate) mod survey;

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::Context as _;
use ottla_storage::disk::files::{FileSystem, Syncing};

/// Logs are read with many small requests, so the disk needs several at once.
const THREADS: usize = 16;

/// The names in a folder, sorted.
pub(crate) fn names(folder: &Path) -> anyhow::Result<Vec<String>> {
    let list = || -> io::Result<Vec<String>> {
        let entries = std::fs::read_dir(folder)?;
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    };
    let mut names = list().with_context(|| format!("cannot list {}", folder.display()))?;
    names.sort();
    Ok(names)
}

/// `None` if the file does not exist.
pub(crate) fn read_text(path: &Path) -> anyhow::Result<Option<String>> {
    let read = FileSystem::real().read(path);
    let content = read.with_context(|| format!("cannot read {}", path.display()))?;
    Ok(content.map(|content| String::from_utf8_lossy(&content).into_owned()))
}

/// After a crash the file has the old or the new content.
pub(crate) fn replace(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    let written = FileSystem::real().replace(path, content, Syncing::Each);
    written.with_context(|| format!("cannot write {}", path.display()))
}

/// Removes a file without records, if it exists.
pub(crate) fn remove(path: &Path) -> anyhow::Result<()> {
    FileSystem::real().remove(path).with_context(|| format!("cannot remove {}", path.display()))
}

pub(crate) fn sync(folder: &Path) -> anyhow::Result<()> {
    let synced = FileSystem::real().sync_folder(folder);
    synced.with_context(|| format!("cannot flush {}", folder.display()))
}

/// Calls `work` for each item on several threads. The results are in no particular order.
pub(crate) fn in_parallel<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let run = || {
        let taken = std::iter::from_fn(|| items.get(next.fetch_add(1, Ordering::Relaxed)));
        taken.map(&work).collect::<Vec<R>>()
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS.min(items.len())).map(|_| scope.spawn(run)).collect();
        let joined = threads.into_iter().map(|thread| thread.join());
        joined.flat_map(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}
