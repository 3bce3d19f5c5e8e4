//! A disk with a volatile cache, for tests that cut the power between any two calls. It remembers
//! the content of each file and the names in each folder at their last sync, and makes copies of a
//! directory as a power cut might leave it. New blocks of a journal file that were not written yet
//! may show the commits of an earlier journal.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};

use rustix::fs::{Dir, Mode, OFlags, openat};

use super::*;

/// A write reaches the disk in pieces of this size, in any order.
const SECTOR_BYTES: usize = 512;

/// A file or folder. It stays open, so that it outlives its name and its inode is not reused.
#[derive(Clone, Debug)]
struct Node(Arc<File>);

impl Node {
    fn open(path: &Path) -> Option<Self> {
        File::open(path).ok().map(|file| Self(Arc::new(file)))
    }

    fn content(&self) -> Vec<u8> {
        let mut content = vec![0; usize::try_from(self.0.metadata().unwrap().len()).unwrap()];
        let read = self.0.read_at(&mut content, 0).unwrap();
        content.truncate(read);
        content
    }

    fn inode(&self) -> u64 {
        self.0.metadata().unwrap().ino()
    }

    fn is_folder(&self) -> bool {
        self.0.metadata().unwrap().is_dir()
    }

    fn children(&self) -> BTreeMap<String, Node> {
        let entries = Dir::read_from(&self.0).into_iter().flatten().map_while(Result::ok);
        let names = entries.map(|entry| entry.file_name().to_str().unwrap().to_owned());
        let open = |name: &str| openat(&self.0, name, OFlags::CLOEXEC, Mode::empty()).unwrap();
        // Closing any handle on the lock file would release the directory's lock.
        let names = names.filter(|name| ![".", "..", ".lock"].contains(&name.as_str()));
        names.map(|name| (name.clone(), Node(Arc::new(open(&name).into())))).collect()
    }
}

#[derive(Debug, Default)]
pub(crate) struct VolatileDisk {
    contents: HashMap<u64, (Node, Vec<u8>)>,
    names: HashMap<u64, (Node, BTreeMap<String, Node>)>,
    /// What free blocks hold.
    pub stale_journal: Vec<u8>,
}

impl VolatileDisk {
    /// Follows a call that is about to be made.
    pub(crate) fn note(&mut self, operation: FileOperation, path: &Path) {
        match (operation, Node::open(path)) {
            (FileOperation::SyncData | FileOperation::SyncFolder, Some(node)) => self.sync(&node),
            (FileOperation::SyncVolume, Some(node)) => self.sync_all(&node),
            _ => {}
        }
    }

    fn sync(&mut self, node: &Node) {
        if node.is_folder() {
            self.names.insert(node.inode(), (node.clone(), node.children()));
        } else {
            self.contents.insert(node.inode(), (node.clone(), node.content()));
        }
    }

    fn sync_all(&mut self, node: &Node) {
        self.sync(node);
        if node.is_folder() {
            node.children().values().for_each(|child| self.sync_all(child));
        }
    }

    /// Copies the directory `from` into `to` as it might be after a power cut.
    pub(crate) fn cut_power(&self, from: &Path, to: &Path, random: &mut fastrand::Rng) {
        self.copy_folder(&Node::open(from).unwrap(), to, random);
    }

    fn copy_folder(&self, folder: &Node, to: &Path, random: &mut fastrand::Rng) {
        let synced = self.names.get(&folder.inode()).map(|(_, names)| names.clone());
        let names = if random.bool() { synced.unwrap_or_default() } else { folder.children() };
        for (name, node) in names {
            if node.is_folder() {
                std::fs::create_dir(to.join(&name)).unwrap();
                self.copy_folder(&node, &to.join(name), random);
            } else {
                let stale = if name.starts_with("journal") { &self.stale_journal[..] } else { &[] };
                std::fs::write(to.join(name), self.surviving(&node, stale, random)).unwrap();
            }
        }
    }

    /// The synced content, the cached one, or a mix of their sectors with any length in between.
    fn surviving(&self, file: &Node, stale: &[u8], random: &mut fastrand::Rng) -> Vec<u8> {
        let mut bytes = self.contents.get(&file.inode()).map(|it| it.1.clone()).unwrap_or_default();
        let cached = file.content();
        match random.u8(0..4) {
            0 | 1 => return bytes,
            2 => return cached,
            _ => {}
        }
        let length = random.usize(bytes.len().min(cached.len())..=bytes.len().max(cached.len()));
        bytes.extend(stale.iter().cycle().take(length.saturating_sub(bytes.len())));
        bytes.resize(length, 0);
        for (old, new) in bytes.chunks_mut(SECTOR_BYTES).zip(cached.chunks(SECTOR_BYTES)) {
            let count = old.len().min(new.len());
            if random.bool() {
                old[..count].copy_from_slice(&new[..count]);
            }
        }
        bytes
    }
}
