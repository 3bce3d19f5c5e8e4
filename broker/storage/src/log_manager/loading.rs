//! Opens a log directory and, on several threads, all logs in it. [`crate::log_manager`] calls this
//! once for each directory when the broker starts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_common::types::{TopicPartition, Uuid};
use tracing::{error, info, warn};

use crate::dir::completed_moves::may_be_complete;
use crate::dir::generation::GenerationFile;
use crate::dir::log_dirs::LogDir;
use crate::dir::open_options::{OpenOptions, StartMarks};
use crate::disk::files::{FileSystem, Syncing};
use crate::disk::folder_names::{
    DELETE_SUFFIX, FUTURE_SUFFIX, STRAY_SUFFIX, TRASH_FOLDER, parse_folder, parse_unique,
};
use crate::disk::parallel;
use crate::error::StorageError;
use crate::formats::checkpoints::CheckpointOffsets;
use crate::journal::replay::Replayed;
use crate::log::Log;
use crate::log_manager_config::LogManagerConfig;
use crate::recovery;

/// The metadata log in a directory that was adopted from Kafka. No topic can have this name.
const KRAFT_FOLDER: &str = "__cluster_metadata-0";

/// The outcome of opening one log.
struct OpenedLog {
    topic_partition: TopicPartition,
    /// Shared from the start: lists of thousands of logs by value would take megabytes.
    log: Result<Arc<Log>, StorageError>,
}

pub(crate) struct LoadedDir {
    pub dir: Arc<LogDir>,
    /// The last run closed the directory cleanly.
    pub was_clean: bool,
    /// We know which logs are in the directory, even if not all could be opened.
    pub is_complete: bool,
    pub logs: Vec<Arc<Log>>,
    /// Copies that are to replace logs.
    pub futures: Vec<Log>,
    /// Logs that cannot be opened, and why.
    pub damaged: BTreeMap<TopicPartition, String>,
    /// Folders of logs that no topic owns. They are kept and not served.
    pub stray: Vec<PathBuf>,
    /// Folders that are still to be removed.
    pub deleted: Vec<PathBuf>,
}

impl LoadedDir {
    /// The log stays offline alone.
    fn note_unopened(&mut self, name: TopicPartition, why: String) {
        error!(log = %name, error = %why, "cannot open the log; it is kept and not served");
        // The next start must recover it, even after a clean stop.
        self.dir.note_unclean();
        self.damaged.insert(name, why);
    }
}

/// Locks a directory, checks its owner, and gives it an ID if it has none.
pub(crate) fn open_dir(
    config: &LogManagerConfig,
    path: &Path,
) -> Result<Arc<LogDir>, StorageError> {
    let dir = LogDir::open(&config.file_system, path, config.recent_memory.clone())?;
    let mut properties = dir.properties();
    properties.check(path, config.broker_id, config.cluster_id)?;
    properties.broker_id = Some(config.broker_id);
    if let Some(cluster_id) = config.cluster_id {
        properties.cluster_id = Some(cluster_id.to_string());
    }
    if properties.directory_id.is_none() {
        let random = Uuid::random().map_err(|error| std::io::Error::other(error.to_string()));
        properties.directory_id = Some(random.map_err(StorageError::io("name", path))?);
    }
    dir.set_properties(properties)?;
    Ok(Arc::new(dir))
}

/// Opens all logs of a directory. If its disk fails, the directory goes offline; the result still
/// holds the logs that were opened.
pub(crate) fn load(config: &LogManagerConfig, dir: Arc<LogDir>, now_ms: i64) -> LoadedDir {
    let mut loaded = LoadedDir {
        dir: dir.clone(),
        was_clean: false,
        is_complete: true,
        logs: Vec::new(),
        futures: Vec::new(),
        damaged: BTreeMap::new(),
        stray: Vec::new(),
        deleted: Vec::new(),
    };
    dir.trash().set_retention_ms(config.trash_retention_ms);
    dir.trash().set_time(now_ms);
    // Recovery writes a little, and the disk may be full.
    dir.reserve().release_earlier();
    if let Err(error) = load_logs(config, &mut loaded, now_ms) {
        error!(directory = %dir.path().display(), %error, "cannot open the logs of a directory");
        dir.fail(&error);
        loaded.was_clean = false;
        loaded.is_complete = false;
    }
    loaded
}

/// The folder of a log that is out of service or not yet in service.
struct NamedFolder {
    topic_partition: TopicPartition,
    path: PathBuf,
}

#[derive(Default)]
struct Folders {
    logs: Vec<TopicPartition>,
    futures: Vec<NamedFolder>,
    deleted: Vec<NamedFolder>,
}

/// Classifies the folders of a directory by name, and adds stray and deleted ones to `loaded`.
fn list_folders(file_system: &FileSystem, loaded: &mut LoadedDir) -> Result<Folders, StorageError> {
    let dir = loaded.dir.path();
    let mut folders = Folders::default();
    let entries = file_system.list(dir).map_err(StorageError::io("list", dir))?;
    for entry in entries.into_iter().filter(|it| it.is_folder && it.name != KRAFT_FOLDER) {
        let (name, path) = (entry.name.as_str(), dir.join(&entry.name));
        if name == TRASH_FOLDER {
            let trashed = loaded.dir.trash().unsettled().into_iter();
            let named =
                trashed.map(|(topic_partition, path)| NamedFolder { topic_partition, path });
            folders.deleted.extend(named);
        } else if name.ends_with(DELETE_SUFFIX) {
            if let Some(topic_partition) = parse_unique(name, DELETE_SUFFIX) {
                folders.deleted.push(NamedFolder { topic_partition, path: path.clone() });
            }
            loaded.deleted.push(path);
        } else if name.ends_with(STRAY_SUFFIX) {
            loaded.stray.push(path);
        } else if let Some(topic_partition) = parse_unique(name, FUTURE_SUFFIX) {
            folders.futures.push(NamedFolder { topic_partition, path });
        } else if let Some(topic_partition) = parse_folder(name) {
            folders.logs.push(topic_partition);
        } else if name != "lost+found" && name != "coordinator" {
            // `coordinator` belongs to a container's built-in coordinator, which shares the volume.
            warn!(folder = %path.display(), "ignoring a directory that does not belong to a log");
        }
    }
    Ok(folders)
}

fn load_logs(
    config: &LogManagerConfig,
    loaded: &mut LoadedDir,
    now_ms: i64,
) -> Result<(), StorageError> {
    let dir = loaded.dir.clone();
    let checkpoints = dir.checkpoints().load()?;
    loaded.was_clean = dir.take_clean_shutdown()?;
    // Before any log is opened: flushed batches may be in the journal alone.
    let Replayed { mut ends, failed, is_damaged: is_journal_damaged, bad_ends } =
        dir.journal().replay(&checkpoints.recovery_points, dir.trash())?;
    let Folders { mut logs, futures, deleted } = list_folders(&config.file_system, loaded)?;
    let present: BTreeSet<&TopicPartition> =
        logs.iter().chain(futures.iter().map(|folder| &folder.topic_partition)).collect();
    for NamedFolder { topic_partition, path } in &deleted {
        // The checkpoint files may still name the deleted log. If a log or a copy has the same
        // name, the entries are its own.
        if !present.contains(topic_partition) {
            dir.checkpoints().forget_deleted(topic_partition, path);
        }
    }
    if !loaded.was_clean && !logs.is_empty() {
        info!(directory = %dir.path().display(), logs = logs.len(), "recovering after a crash");
    }
    // Recovery treats records missing before these ends as lost. Without a generation, only other
    // programs, such as Kafka, have used the directory. Their checkpoints may name deleted logs,
    // and recovery points beyond the end of a log.
    let generation = dir.generation().found();
    if generation != GenerationFile::Absent {
        for (name, recovery_point) in &checkpoints.recovery_points {
            ends.entry(name.clone()).or_insert(*recovery_point);
        }
    }
    let lost = lost_logs(config, loaded, &ends, &logs)?;
    logs.extend(lost);
    logs.retain(|name| !failed.contains_key(name));
    failed.into_iter().for_each(|(name, why)| loaded.note_unopened(name, why));
    dir.free_trash();
    let was_clean = loaded.was_clean;
    let is_same_boot = dir.generation().is_same_boot();
    // After a crash every log needs a sync. For many, one sync of the whole volume is faster.
    let syncing = dir.syncing(if was_clean { 0 } else { logs.len() });
    let may_be_kafkas = dir.is_adopted();
    let start_marks = match generation {
        GenerationFile::WithoutChecksum => StartMarks::Outdated,
        GenerationFile::Absent if may_be_kafkas => StartMarks::Outdated,
        GenerationFile::Absent => StartMarks::Optional,
        GenerationFile::Lost | GenerationFile::Verified => StartMarks::Required,
    };
    let options = |topic_partition: &TopicPartition| {
        let options = OpenOptions::new(&checkpoints, topic_partition, now_ms);
        let known_end = ends.get(topic_partition).copied().unwrap_or(0);
        let options = OpenOptions {
            was_clean,
            is_same_boot,
            known_end,
            may_lack_end: is_journal_damaged || bad_ends.contains_key(topic_partition),
            start_marks,
            may_be_kafkas,
            syncing,
            ..options
        };
        let has_lost_inventory = generation == GenerationFile::Verified
            && dir.inventory().known(topic_partition).is_none();
        if has_lost_inventory { options.without_inventory() } else { options }
    };
    for folder in futures {
        // The recovery point may be that of a log of the same name.
        let options = options(&folder.topic_partition);
        let options = OpenOptions { syncing: Syncing::Each, known_end: 0, ..options };
        load_future(config, loaded, folder, options);
    }
    let mut opened = open_logs(config, &dir, logs, options);
    end_syncing(&dir, syncing, &mut opened);
    for OpenedLog { topic_partition, log } in opened {
        match log {
            Ok(log) => loaded.logs.push(log),
            Err(error) => {
                dir.note_unopened(&error);
                loaded.note_unopened(topic_partition, error.to_string());
            }
        }
    }
    if is_journal_damaged && loaded.damaged.is_empty() {
        dir.journal().forget_damage()?;
    }
    dir.inventory().end_check(|name| loaded.damaged.contains_key(name))
}

fn open_logs(
    config: &LogManagerConfig,
    dir: &Arc<LogDir>,
    logs: Vec<TopicPartition>,
    options: impl Fn(&TopicPartition) -> OpenOptions + Sync,
) -> Vec<OpenedLog> {
    parallel::map(logs, config.recovery_threads_per_dir, |topic_partition| {
        let (options, default_config) = (options(&topic_partition), config.default_config.clone());
        let log = recovery::open(dir, topic_partition.clone(), default_config, options);
        OpenedLog { topic_partition, log: log.map(Arc::new) }
    })
}

/// Logs whose folders somebody has removed: records of them were on disk, and they were neither
/// deleted nor moved. They are opened empty, and continue at their recovery point.
fn lost_logs(
    config: &LogManagerConfig,
    loaded: &LoadedDir,
    ends: &CheckpointOffsets,
    found: &[TopicPartition],
) -> Result<Vec<TopicPartition>, StorageError> {
    let dir = &loaded.dir;
    let found: BTreeSet<&TopicPartition> = found.iter().collect();
    let renamed = loaded.deleted.iter().chain(&loaded.stray).filter_map(|path| {
        let (partition, _) = path.file_name()?.to_str()?.rsplit_once('.')?;
        parse_folder(partition)
    });
    let trashed = dir.trash().unsettled().into_iter().map(|(name, _)| name);
    let renamed: BTreeSet<TopicPartition> = renamed.chain(trashed).collect();
    let mut lost = Vec::new();
    for (topic_partition, recovery_point) in ends {
        let name = topic_partition.to_string();
        let is_elsewhere =
            || config.dirs.iter().any(|dir| config.file_system.exists(&dir.join(&name)));
        if *recovery_point == 0 || found.contains(topic_partition) || is_elsewhere() {
            continue;
        }
        if renamed.contains(topic_partition) {
            // The last run crashed before it removed the log from the checkpoints.
            dir.checkpoints().forget(topic_partition)?;
            continue;
        }
        let folder = dir.path().join(name);
        let (folder, end_offset) = (folder.display(), recovery_point);
        error!(%folder, end_offset, "the directory of a log is gone");
        lost.push(topic_partition.clone());
    }
    Ok(lost)
}

/// Syncs the volume if that was left for later; if it fails, each log by itself.
fn end_syncing(dir: &LogDir, syncing: Syncing, opened: &mut [OpenedLog]) {
    let Err(error) = dir.end_syncing(syncing) else { return };
    warn!(directory = %dir.path().display(), %error, "fsyncing each log separately");
    for OpenedLog { log, .. } in opened {
        if let Ok(recovered) = log
            && let Err(error) = recovered.sync().sync_recovered()
        {
            *log = Err(error);
        }
    }
}

/// Opens the unfinished copy of a log that is moving to this directory.
fn load_future(
    config: &LogManagerConfig,
    loaded: &mut LoadedDir,
    folder: NamedFolder,
    options: OpenOptions,
) {
    let NamedFolder { topic_partition, path } = folder;
    let default_config = config.default_config.clone();
    let name = topic_partition.clone();
    let opened =
        recovery::open_in(&loaded.dir, path.clone(), topic_partition, default_config, options);
    match opened {
        Ok(log) => loaded.futures.push(log),
        Err(error) if may_be_complete(&config.file_system, &path) => {
            loaded.note_unopened(name, error.to_string());
        }
        Err(error) => {
            // The copy can be made again.
            warn!(folder = %path.display(), %error, "deleting an unfinished copy of a log");
            loaded.dir.note_unopened(&error);
            loaded.deleted.push(path);
        }
    }
}
