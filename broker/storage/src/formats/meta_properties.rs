//! `meta.properties`: which broker and cluster a log directory belongs to. Version 1, as Kafka 4
//! writes it, has `cluster.id`, `node.id` and `directory.id`. Version 0 of older Kafka versions
//! (`broker.id`) is read too, and so is [`ADOPTED_VERSION`]. We add a checksum of the three IDs,
//! which Kafka ignores.

use std::path::Path;

use ottla_common::types::{BrokerId, Uuid};

use super::checkpoints::checksum_of;
use crate::disk::files::FileSystem;
use crate::error::StorageError;

pub const FILE: &str = "meta.properties";

/// Version 1 under a name that Kafka refuses. After an adoption its metadata is outdated, and it
/// would set aside the logs of topics that were created since.
pub const ADOPTED_VERSION: &str = "adopted";

const CHECKSUM_KEY: &str = "ottla.checksum";

const REMEDY: &str = "restore it, or delete it if the directory is this broker's";

/// Everything may be missing in a directory that was never used.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetaProperties {
    pub broker_id: Option<BrokerId>,
    /// As text: IDs written by other programs need not be UUIDs.
    pub cluster_id: Option<String>,
    /// KIP-858.
    pub directory_id: Option<Uuid>,
}

impl MetaProperties {
    /// # Errors
    /// If the file cannot be read or is invalid: guessing could give a broker another one's data.
    pub fn read(file_system: &FileSystem, dir: &Path) -> Result<Option<Self>, StorageError> {
        let path = dir.join(FILE);
        let Some(content) = file_system.read(&path).map_err(StorageError::io("read", &path))?
        else {
            return Ok(None);
        };
        let wrong = |what: String| StorageError::WrongDirectory { path: path.clone(), what };
        let text = String::from_utf8(content);
        let text = text.map_err(|_| wrong(format!("it is not text; {REMEDY}")))?;
        let mut properties = Self::default();
        let (mut version, mut checksum) = (None, None);
        for line in text.lines().map(str::trim) {
            let Some((key, value)) = line.split_once('=').filter(|_| !line.starts_with('#')) else {
                continue;
            };
            let value = value.trim();
            let invalid = || wrong(format!("it has the invalid line {line:?}; {REMEDY}"));
            match key.trim() {
                "version" => version = Some(value.to_owned()),
                CHECKSUM_KEY => checksum = Some(value),
                "cluster.id" => properties.cluster_id = Some(value.replace('\\', "")),
                "node.id" | "broker.id" => {
                    let id = value.parse().map_err(|_| invalid())?;
                    properties.broker_id = Some(BrokerId(id));
                }
                "directory.id" => {
                    properties.directory_id = Some(value.parse().map_err(|_| invalid())?);
                }
                _ => {}
            }
        }
        if checksum.is_some_and(|stored| stored != properties.checksum()) {
            return Err(wrong(format!(
                "it is damaged; {REMEDY}. If you have edited it, remove its line {CHECKSUM_KEY}"
            )));
        }
        match version.as_deref() {
            Some("0" | "1" | ADOPTED_VERSION) => Ok(Some(properties)),
            Some(other) => Err(wrong(format!("its version is {other:?}, not 0 or 1; {REMEDY}"))),
            None => Err(wrong(format!("it has no version; {REMEDY}"))),
        }
    }

    fn lines(&self) -> String {
        let cluster = self.cluster_id.as_ref().map(|id| format!("cluster.id={id}\n"));
        let directory = self.directory_id.map(|id| format!("directory.id={id}\n"));
        let broker = self.broker_id.map(|id| format!("node.id={id}\n"));
        [cluster, directory, broker].into_iter().flatten().collect()
    }

    fn checksum(&self) -> String {
        checksum_of(self.lines().as_bytes())
    }

    /// Whether the file is as an earlier version wrote it, and not another program.
    pub(crate) fn lacks_checksum(&self, file_system: &FileSystem, dir: &Path) -> bool {
        let earlier = format!("#\n{}version=1\n", self.lines());
        file_system.read(&dir.join(FILE)).is_ok_and(|content| content == Some(earlier.into_bytes()))
    }

    pub fn write(&self, file_system: &FileSystem, dir: &Path) -> Result<(), StorageError> {
        let path = dir.join(FILE);
        let text = format!("#\n{CHECKSUM_KEY}={}\n{}version=1\n", self.checksum(), self.lines());
        file_system
            .write_atomically(&path, text.as_bytes())
            .map_err(StorageError::io("write", &path))
    }

    /// # Errors
    /// If the directory belongs to another broker or cluster.
    pub fn check(
        &self,
        dir: &Path,
        broker_id: BrokerId,
        cluster_id: Option<Uuid>,
    ) -> Result<(), StorageError> {
        let wrong = |what: String| StorageError::WrongDirectory { path: dir.join(FILE), what };
        if let Some(own) = self.broker_id.filter(|&own| own != broker_id) {
            return Err(wrong(format!(
                "the directory belongs to broker {own} and this is broker {broker_id}; \
                 correct broker.id or log.dirs"
            )));
        }
        let cluster_id = cluster_id.map(|id| id.to_string());
        if let (Some(own), Some(expected)) = (&self.cluster_id, cluster_id)
            && *own != expected
        {
            return Err(wrong(format!(
                "the directory belongs to cluster {own} and this broker joins cluster {expected}; \
                 correct log.dirs or the coordinator's address. If the coordinators have lost \
                 their data, leave this directory as it is, and restore them: see \
                 docs/operate/backup.md#restore"
            )));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_knows_its_owner() {
        let dir = tempfile::tempdir().unwrap();
        let files = FileSystem::real();
        assert_eq!(MetaProperties::read(&files, dir.path()).unwrap(), None);
        let (cluster, directory) = (Uuid::random().unwrap(), Uuid::random().unwrap());
        let properties = MetaProperties {
            broker_id: Some(BrokerId(3)),
            cluster_id: Some(cluster.to_string()),
            directory_id: Some(directory),
        };
        properties.write(&files, dir.path()).unwrap();
        assert_eq!(MetaProperties::read(&files, dir.path()).unwrap(), Some(properties.clone()));
        properties.check(dir.path(), BrokerId(3), Some(cluster)).unwrap();
        properties.check(dir.path(), BrokerId(3), None).unwrap();
        let error = properties.check(dir.path(), BrokerId(4), None).unwrap_err();
        assert!(error.to_string().contains("belongs to broker 3"), "{error}");
        let other = Some(Uuid::random().unwrap());
        properties.check(dir.path(), BrokerId(3), other).unwrap_err();
    }

    #[test]
    fn what_kafka_writes_is_read_and_nonsense_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let files = FileSystem::real();
        let path = dir.path().join(FILE);
        let kafka = "#\n#Sun Nov 22 17:00:00 UTC 2026\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\n\
                     directory.id=kZ_nTl8TR8CjZHJ3vVdZRw\nnode.id=1\nversion=1\n";
        std::fs::write(&path, kafka).unwrap();
        let read = MetaProperties::read(&files, dir.path()).unwrap().unwrap();
        assert_eq!(read.broker_id, Some(BrokerId(1)));
        std::fs::write(&path, "version=0\nbroker.id=7\ncluster.id=x\n").unwrap();
        let read = MetaProperties::read(&files, dir.path()).unwrap().unwrap();
        assert_eq!(read.broker_id, Some(BrokerId(7)));
        for nonsense in ["", "version=9\n", "version=1\nnode.id=x\n"] {
            std::fs::write(&path, nonsense).unwrap();
            MetaProperties::read(&files, dir.path()).unwrap_err();
        }
    }
}
