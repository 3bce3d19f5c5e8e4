//! The controller deletes the objects that belong to no single partition's leader: tails whose
//! records are in manifests, older backups of the tree, and all objects of purged topics. Each must
//! have been unneeded in every sweep for `bucket.delete.delay.ms`.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ottla_bucket::error::BucketError;
use ottla_bucket::limits::DAY_MS;
use ottla_bucket::names::{Rank, TREE, topic_prefix};
use ottla_bucket::rules::is_superseded;
use ottla_bucket::tails::{self, Tail};
use ottla_common::clock::{monotonic_ms, wall_time_ms};
use ottla_common::cluster_tree::RemoteLog;
use ottla_common::coordination::protocol::Op;
use ottla_common::tasks;
use ottla_common::types::{BrokerId, TopicId};
use ottla_metadata::image::MetadataImage;
use tokio_util::task::AbortOnDropHandle;
use tracing::info;

use super::service::Service;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Unneeded {
    Object(String),
    Topic(TopicId),
}

#[derive(Default)]
struct Sweeper {
    /// The directories that were read, by key.
    tails: HashMap<String, Tail>,
    /// With the time of the sweep that found them first.
    unneeded: HashMap<Unneeded, u64>,
    /// A large topic takes hours, and holds up no other deletion.
    purging: Option<AbortOnDropHandle<()>>,
}

pub(super) async fn run(service: Arc<Service>) {
    let mut sweeper = Sweeper::default();
    loop {
        tokio::time::sleep(Duration::from_millis(service.config.task_interval_ms)).await;
        let mut failure = None;
        if service.is_controller()
            && !service.remote.is_wrong()
            && !service.pointers.image.load().flaws.affect_all()
        {
            failure = sweeper.sweep(&service).await.err().filter(|it| *it != BucketError::Outdated);
        } else {
            sweeper = Sweeper::default();
            service.note("purges", None);
        }
        service.note("deletions", failure.map(|it| format!("cannot delete old objects: {it}")));
    }
}

impl Sweeper {
    async fn sweep(&mut self, service: &Arc<Service>) -> Result<(), BucketError> {
        let (bucket, ownership) =
            (&service.bucket, service.ownership().ok_or(BucketError::Outdated)?);
        let mut listed = tails::list(bucket).await?;
        let keys: BTreeSet<&String> = listed.iter().map(|(object, _)| &object.key).collect();
        self.tails.retain(|key, _| keys.contains(key));
        listed.retain(|(object, _)| !self.tails.contains_key(&object.key));
        let (mut loaded, _) = tails::load(bucket, listed).await?;
        for tail in &mut loaded {
            // Large, and only for restores.
            tail.directory.led.clear();
        }
        self.tails.extend(loaded.into_iter().map(|tail| (tail.key.clone(), tail)));
        let mut backups = bucket.list(TREE).await?;
        backups.retain(|backup| Rank::of(&backup.key).is_some());
        // Two stay, in case that the newest is damaged.
        backups.truncate(backups.len().saturating_sub(2));

        let image = service.pointers.image.load();
        if !service.pointers.client.lease().is_valid() {
            return Err(BucketError::Outdated);
        }
        let mut found = self.unneeded_tails(&image, ownership.incarnation);
        if image.flaws.sentences().len() == 0 {
            found.extend(backups.into_iter().map(|backup| Unneeded::Object(backup.key)));
        }
        let purged = image.remote.purged.iter().filter(|id| !is_known(&image, **id));
        found.extend(purged.map(|id| Unneeded::Topic(*id)));
        let now_ms = monotonic_ms();
        let since = |it: Unneeded| (it.clone(), self.unneeded.get(&it).copied().unwrap_or(now_ms));
        self.unneeded = found.into_iter().map(since).collect();
        let mut objects = Vec::new();
        let mut topics = Vec::new();
        for (unneeded, since_ms) in &self.unneeded {
            if now_ms < since_ms + service.config.delete_delay_ms
                || ownership.checked_at_ms <= *since_ms
            {
                continue;
            }
            match unneeded {
                Unneeded::Object(key) => objects.push(key.clone()),
                Unneeded::Topic(id) => topics.push(*id),
            }
        }
        if self.purging.as_ref().is_none_or(|task| task.is_finished()) {
            let task = tasks::spawn(purge_all(service.clone(), topics));
            self.purging = Some(AbortOnDropHandle::new(task));
        }
        bucket.delete_all(&objects).await
    }

    fn unneeded_tails(&self, image: &MetadataImage, incarnation: u32) -> Vec<Unneeded> {
        // A restore learns from a broker's last round how recent the backup is.
        let mut last_rounds: HashMap<i32, &String> = HashMap::new();
        for Tail { key, name, directory, .. } in self.tails.values() {
            let is_recent = wall_time_ms().abs_diff(name.written_at_ms) < DAY_MS;
            let matters = is_recent || image.brokers.contains_key(&BrokerId(name.broker_id));
            if directory.complete_at_ms.is_some() && directory.incarnation == incarnation && matters
            {
                let last = last_rounds.entry(name.broker_id).or_insert(key);
                *last = key.max(last);
            }
        }
        let mut pointers = image.remote.logs.values();
        let uses_earlier = image.remote.logs.is_empty()
            || pointers.any(|node| node.value.as_ref().is_none_or(|pointer| pointer.uses_tails));
        let is_unneeded = |Tail { key, name, directory, .. }: &&Tail| {
            if directory.incarnation != incarnation {
                return directory.incarnation < incarnation && !uses_earlier;
            }
            last_rounds.get(&name.broker_id) != Some(&key)
                && directory.entries.iter().all(|entry| {
                    let topic = image.topic_by_id(entry.topic_id);
                    let unclean = topic.and_then(|it| it.partition(entry.partition)?.unclean_epoch);
                    match image.remote.log(entry.topic_id, entry.partition) {
                        _ if !is_known(image, entry.topic_id) => image.flaws.sentences().len() == 0,
                        Some(pointer) => is_superseded(entry, pointer, unclean.unwrap_or(-1)),
                        None => false,
                    }
                })
        };
        self.tails.values().filter(is_unneeded).map(|it| Unneeded::Object(it.key.clone())).collect()
    }
}

fn is_known(image: &MetadataImage, id: TopicId) -> bool {
    image.topic_by_id(id).is_some() || image.trash.contains_key(&id)
}

async fn purge_all(service: Arc<Service>, topics: Vec<TopicId>) {
    let mut failure = None;
    for id in topics {
        failure = failure.or(purge(&service, id).await.err());
    }
    service.note("purges", failure.map(|error| format!("cannot delete a purged topic: {error}")));
}

/// The marker goes last, so that the next controller finishes the work.
async fn purge(service: &Service, id: TopicId) -> Result<(), BucketError> {
    let objects = service.bucket.delete_below(&topic_prefix(id)).await?;
    let image = service.pointers.image.load();
    if !image.remote.purged.contains(&id) {
        return Ok(());
    }
    let pointers = image.remote.logs.range((id, i32::MIN)..=(id, i32::MAX));
    let mut paths: Vec<_> = pointers.map(|((_, number), _)| RemoteLog::path(id, *number)).collect();
    paths.push(RemoteLog::purge_path(id));
    for paths in paths.chunks(256) {
        let delete = |path: &String| Op::Delete { path: path.clone(), version: None };
        service.pointers.client.multi(paths.iter().map(delete).collect()).await?;
    }
    info!(topic_id = %id, objects, "deleted a purged topic from the bucket");
    Ok(())
}
