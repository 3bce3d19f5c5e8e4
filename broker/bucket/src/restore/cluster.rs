//! Restores a whole cluster into empty coordinators. No record is copied: the new manifests name
//! the old objects and tails.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::wall_time_ms;
use ottla_common::cluster_tree::{
    BucketOwner, ClusterId, ControllerEpoch, LostFile, PartitionState, RemoteLog, TrashedTopic,
    access,
};
use ottla_common::coordination::client::Client;
use ottla_common::coordination::protocol::Op;
use ottla_common::types::{TRANSACTION_STATE, Uuid};
use ottla_metadata::config::{BrokerConfig, restored};
use ottla_metadata::image::MetadataImage;
use serde::Serialize;

use super::{NewestTree, RestoredPartition, additions, create, groups, image_of, load_tree, text};
use crate::archiver::writer::ManifestWriter;
use crate::bucket::{Bucket, try_each};
use crate::error::BucketError;
use crate::format::tail::TailDirectory;
use crate::format::tree::Nodes;
use crate::limits::EPOCH_STEP;
use crate::names::PartitionKey;
use crate::owners;
use crate::recovery::{Assembled, assemble, gaps};
use crate::store::Call;
use crate::tails::{self, Promise, Tail};

/// A multi stays well below what the coordinators take in one request.
const MULTI_BYTES: usize = 256 << 10;
/// The longest wait for a running broker's next tail, if the last one seems old.
const WATCH_MS_MAX: u64 = 11_000;
/// So many of the newest tails are read to learn the brokers' interval.
const NEWEST_TAILS: usize = 8;

#[derive(Clone, Debug, Default)]
pub struct RestoreOptions {
    pub password: Option<String>,
    /// Continue if objects are missing or damaged, or encrypted with an unknown password.
    pub allow_loss: bool,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct RestoreReport {
    pub cluster_id: String,
    /// When the topics, configs, users and ACLs last changed, as far as the bucket knows.
    pub metadata_at_ms: i64,
    /// The brokers to start.
    pub brokers: BTreeSet<i32>,
    pub partitions: Vec<RestoredPartition>,
    /// The new names of topics that were created after the last backup of the metadata.
    pub unnamed_topics: Vec<String>,
    /// The partitions of such topics that have no records.
    pub omitted_partitions: Vec<String>,
    /// Znodes of users, tokens, mirrors and brokers' passwords that are not restored.
    pub omitted_secrets: usize,
    /// The positions of groups that were beyond the ends of their partitions.
    pub lowered_positions: Vec<String>,
    pub damage: Vec<String>,
    /// What the lost brokers' files said about keeping data.
    pub lost_files: BTreeSet<LostFile>,
    /// Filled by [`RestoreReport::compare_settings`].
    pub setting_differences: Vec<String>,
}

impl RestoreReport {
    pub fn compare_settings(&mut self, config: &BrokerConfig) {
        self.setting_differences = restored::differences(self.lost_files.iter(), config);
    }
}

pub(super) struct Planned {
    pub topic: String,
    pub is_deleted: bool,
    pub found: Assembled,
    /// The first leader epoch after the restore.
    pub leader_epoch: i32,
}

struct Plan {
    nodes: Nodes,
    image: MetadataImage,
    partitions: Vec<Planned>,
    report: RestoreReport,
}

/// Says what a restore would bring back now, and writes nothing.
pub async fn preview(
    bucket: &Arc<Bucket>,
    options: &RestoreOptions,
) -> Result<RestoreReport, BucketError> {
    let mut plan = plan(bucket, options).await?;
    groups::corrections(bucket, &mut plan.partitions, &mut plan.report).await?;
    Ok(plan.report)
}

/// May be repeated after a failure.
pub async fn restore(
    bucket: &Arc<Bucket>,
    client: &Client,
    options: &RestoreOptions,
) -> Result<RestoreReport, BucketError> {
    check_target(client).await?;
    // Whatever can be refused is refused before the lost cluster is shut out.
    let first = preview(bucket, options).await?;
    refuse_running(bucket).await?;
    refuse_damage(&first, options)?;
    let last = owners::list(bucket).await?.last().map_or(0, |owner| owner.incarnation);
    let guard = claim(client, last + 1).await?;
    let owner = owners::add(bucket, last + 1).await?;
    let Plan { mut nodes, image, mut partitions, mut report } = plan(bucket, options).await?;
    let mut corrections = groups::corrections(bucket, &mut partitions, &mut report).await?;
    refuse_damage(&report, options)?;

    let mut jobs: Vec<Call<'_, RemoteLog>> = Vec::new();
    for Planned { found, leader_epoch, .. } in &mut partitions {
        let (manifest, epoch) = (&mut found.manifest, *leader_epoch - 1);
        let correction = corrections.remove(&manifest.key());
        jobs.push(Box::pin(async move {
            let mut writer = ManifestWriter::new(bucket.clone(), manifest.key(), fastrand::u64(..));
            writer.stay_above(epoch, None);
            // Tails that the lost cluster writes from now on never count.
            (manifest.leader_epoch, manifest.unclean_epoch) = (epoch, epoch);
            gaps::fill(bucket, &mut writer, manifest).await?;
            if let Some(piece) = correction {
                writer.append(manifest, piece, wall_time_ms()).await?;
            }
            let name = writer.write(manifest).await?;
            Ok(manifest.pointer(&name))
        }));
    }
    nodes.insert(RemoteLog::PARENT.to_owned(), String::new());
    for pointer in try_each(jobs).await? {
        nodes.insert(RemoteLog::path(pointer.topic_id, pointer.partition), text(pointer.encode()));
    }
    renew(&mut nodes, &image, &partitions);
    write_tree(client, nodes, owner, guard).await?;
    Ok(report)
}

/// Returns the version of the owner's znode if an earlier restore has claimed these coordinators.
async fn check_target(client: &Client) -> Result<Option<i32>, BucketError> {
    client.sync().await?;
    if let Some((data, stat)) = client.get(BucketOwner::PATH).await?
        && BucketOwner::decode(&data).is_ok_and(|it| it.is_restoring)
    {
        return Ok(Some(stat.version));
    }
    let found = match client.exists(ClusterId::PATH).await? {
        Some(_) => Some("a cluster".to_owned()),
        // They may be another application's, and a restore replaces them.
        None => cluster_nodes(client).await?.pop().map(|path| format!("the znode {path}")),
    };
    match found {
        None => Ok(None),
        Some(found) => Err(BucketError::Refused(format!(
            "the coordinators at {} have {found} already. Restore into new coordinators, before \
             any broker starts; \"ottla bucket restore-topic\" brings back one topic",
            client.addresses()
        ))),
    }
}

/// The roots of all that a restore writes, but for the owner's znode.
async fn cluster_nodes(client: &Client) -> Result<Vec<String>, BucketError> {
    let mut paths: Vec<_> = client.children("/").await?.iter().map(|it| format!("/{it}")).collect();
    paths.retain(|path| access::is_the_clusters(path));
    if paths.iter().any(|path| path == "/cluster") {
        paths.extend(client.children("/cluster").await?.iter().map(|it| format!("/cluster/{it}")));
    }
    paths.retain(|path| path != "/cluster" && path != BucketOwner::PATH);
    Ok(paths)
}

/// Keeps brokers from starting. Returns a check that fails once another restore has taken over.
async fn claim(client: &Client, incarnation: u32) -> Result<Op, BucketError> {
    let earlier = check_target(client).await?;
    let data = BucketOwner { incarnation, id: Uuid::default(), is_restoring: true }.encode();
    let path = BucketOwner::PATH.to_owned();
    let version = Some(earlier.map_or(0, |version| version.wrapping_add(1)));
    let guard = Op::Check { path: path.clone(), version, czxid: None };
    let ops = match earlier {
        Some(_) => vec![Op::SetData { path, data, version: earlier }],
        None => vec![Op::CheckAbsent { path: ClusterId::PATH.to_owned() }, create(path, data)],
    };
    client.ensure("/cluster").await?;
    client.multi(ops).await?;
    Ok(guard)
}

/// Each running broker writes a tail in every interval.
async fn refuse_running(bucket: &Bucket) -> Result<(), BucketError> {
    let before = tails::list(bucket).await?;
    let newest = before.iter().rev().take(NEWEST_TAILS).cloned().collect();
    let (newest, _) = tails::load(bucket, newest).await?;
    let Some(Tail { name, directory, .. }) = newest.first() else { return Ok(()) };
    let silence_ms = directory.interval_ms.saturating_mul(2).saturating_add(1000);
    let age_ms = u64::try_from(wall_time_ms().saturating_sub(name.written_at_ms)).unwrap_or(0);
    // This machine's clock may be ahead of the brokers'.
    let least_ms = directory.interval_ms.saturating_add(1000).min(WATCH_MS_MAX);
    tokio::time::sleep(Duration::from_millis(silence_ms.saturating_sub(age_ms).max(least_ms)))
        .await;
    let known: BTreeSet<&String> = before.iter().map(|(object, _)| &object.key).collect();
    match tails::list(bucket).await?.iter().find(|(object, _)| !known.contains(&object.key)) {
        None => Ok(()),
        Some((_, name)) => Err(BucketError::Refused(format!(
            "broker {} of this cluster is running and writes to the bucket. Stop all its brokers \
             first. To rehearse, use --dry-run, or restore from a copy of the bucket",
            name.broker_id
        ))),
    }
}

fn refuse_damage(report: &RestoreReport, options: &RestoreOptions) -> Result<(), BucketError> {
    match report.damage.first().filter(|_| !options.allow_loss) {
        None => Ok(()),
        Some(first) => Err(BucketError::Refused(format!(
            "{first}. If the bucket is still being copied, wait for that. --dry-run shows all \
             damage and what is left; --allow-loss restores that, and the \
             brokers then delete the objects that it does not need"
        ))),
    }
}

async fn plan(bucket: &Arc<Bucket>, options: &RestoreOptions) -> Result<Plan, BucketError> {
    let mut report = RestoreReport { cluster_id: bucket.cluster_id().into(), ..Default::default() };
    let found = load_tree(bucket, &mut report.damage).await?;
    let NewestTree { mut tree, incarnation, is_outdated } = found.ok_or_else(super::no_backup)?;
    if is_outdated {
        report.damage.push(
            "the backup was switched off (bucket.backup.enable), so it lacks all later changes, \
             and cannot tell whether the cluster is still running"
                .into(),
        );
    }
    match &options.password {
        Some(password) => match tree.unseal(password) {
            Err(error) if options.allow_loss => report.damage.push(error.to_string()),
            unsealed => unsealed?,
        },
        None if tree.sealed.is_some() => report.damage.push(
            "users, tokens and mirrors are encrypted, and bucket.backup.password is not set".into(),
        ),
        None => {}
    }
    (report.metadata_at_ms, report.omitted_secrets) = (tree.taken_at_ms, tree.secret_nodes);
    tree.drop_orphans();
    let (all_tails, damaged) = tails::load(bucket, tails::list(bucket).await?).await?;
    report.damage.extend(damaged.iter().map(ToString::to_string));
    let (pieces, promises) = (tails::by_partition(&all_tails), tails::promises(&all_tails));
    report.unnamed_topics = additions::add_topics(&mut tree.nodes, &all_tails, tree.taken_at_ms);
    additions::add_partitions(&mut tree.nodes, pieces.keys().chain(promises.keys()));
    let image = image_of(&tree.nodes);

    let live = image.topics.values().filter(|topic| &*topic.name != TRANSACTION_STATE);
    let live =
        live.map(|it| (&*it.name, it.id, it.partitions.iter().map(|p| p.leader_epoch).collect()));
    let deleted = image.trash.iter().filter(|(id, _)| image.topic_by_id(**id).is_none());
    let deleted = deleted.map(|(id, it)| {
        (&*it.value.name, *id, it.value.partitions.iter().map(|p| p.leader_epoch).collect())
    });
    let topics: Vec<(&str, _, Vec<i32>)> = live.chain(deleted).collect();
    let mut jobs: Vec<Call<'_, Planned>> = Vec::new();
    for (name, topic_id, epochs) in topics {
        let is_deleted = image.topic_by_id(topic_id).is_none();
        // Only the source's markers end the transactions in a mirror.
        let is_copy =
            !is_deleted && image.mirrors.topic(name).is_some_and(|it| it.state.is_copying());
        for (partition, epoch) in (0_i32..).zip(epochs) {
            let key = PartitionKey { topic_id, partition };
            let pieces = pieces.get(&key).map_or(&[][..], Vec::as_slice);
            let promise = promises.get(&key);
            jobs.push(Box::pin(async move {
                let mut found = assemble(bucket, key, pieces, promise).await?;
                found.give_up_lost(bucket).await?;
                if !is_copy {
                    found.manifest.abort_unended();
                }
                let leader_epoch = epoch.max(found.last_epoch).saturating_add(EPOCH_STEP);
                Ok(Planned { topic: name.to_owned(), is_deleted, found, leader_epoch })
            }));
        }
    }
    let partitions = try_each(jobs).await?;
    describe(&mut report, &image, &partitions, &promises, &last_rounds(&all_tails, incarnation));
    report.omitted_partitions = additions::created_later(&image, &promises, tree.taken_at_ms);
    report.lost_files =
        additions::add_settings(&mut tree.nodes, incarnation, &all_tails, &report.brokers);
    Ok(Plan { nodes: tree.nodes, image, partitions, report })
}

/// The last complete round of each broker.
fn last_rounds(all: &[Tail], incarnation: u32) -> BTreeMap<i32, &TailDirectory> {
    let counts = |it: &&Tail| {
        it.directory.complete_at_ms.is_some() && it.directory.incarnation == incarnation
    };
    all.iter().filter(counts).map(|tail| (tail.name.broker_id, &tail.directory)).collect()
}

fn describe(
    report: &mut RestoreReport,
    image: &MetadataImage,
    partitions: &[Planned],
    promises: &HashMap<PartitionKey, Promise>,
    rounds: &BTreeMap<i32, &TailDirectory>,
) {
    let mut behind: HashMap<_, Vec<_>> = HashMap::new();
    for it in rounds.values().flat_map(|round| &round.behind) {
        behind.entry((it.topic_id, it.partition)).or_default().push(it);
    }
    let all = image.topics.values().flat_map(|topic| &topic.partitions);
    report.brokers = all.flat_map(|partition| &partition.replicas).map(|id| id.0).collect();
    for Planned { topic, found, .. } in partitions.iter().filter(|it| !it.is_deleted) {
        let (manifest, promise) = (&found.manifest, promises.get(&found.manifest.key()));
        let mut outcome = super::outcome(topic, manifest).with_losses(found, promise);
        let lags = behind.get(&(manifest.topic_id, manifest.partition)).into_iter().flatten();
        for lag in lags.filter(|lag| lag.high_watermark > manifest.end_offset) {
            outcome.complete_at_ms = outcome.complete_at_ms.min(lag.complete_at_ms);
            outcome.known_end_offset = outcome.known_end_offset.max(lag.high_watermark);
        }
        let due_end = found.known_end_offset;
        if due_end > found.lost.last().map_or(0, |lost| lost.end).max(manifest.end_offset) {
            let RestoredPartition { partition, end_offset, .. } = outcome;
            report.damage.push(format!(
                "{topic}-{partition} was backed up until offset {due_end}, but no manifest or tail \
                 has offset {end_offset}"
            ));
        }
        report.partitions.push(outcome);
    }
    // Also in the trash: the restore gives up what is missing there.
    for Planned { topic, found, .. } in partitions {
        report.damage.extend(super::losses_of(topic, found));
    }
}

/// Raises all epochs, and puts all replicas into the ISRs: each has as little as the others.
fn renew(nodes: &mut Nodes, image: &MetadataImage, partitions: &[Planned]) {
    let epochs: HashMap<_, _> =
        partitions.iter().map(|it| (it.found.manifest.key(), it.leader_epoch)).collect();
    let epoch_of = |topic_id, partition, before: i32| {
        let planned = epochs.get(&PartitionKey { topic_id, partition }).copied();
        planned.unwrap_or(before.saturating_add(EPOCH_STEP))
    };
    let controller_epoch = image.controller_epoch.value.saturating_add(EPOCH_STEP);
    nodes.insert(ControllerEpoch::PATH.into(), text(ControllerEpoch(controller_epoch).encode()));
    for topic in image.topics.values() {
        for (number, before) in (0_i32..).zip(&topic.partitions) {
            let leader_epoch = epoch_of(topic.id, number, before.leader_epoch);
            let state = PartitionState {
                leader_epoch,
                isr: before.replicas.clone(),
                controller_epoch,
                unclean_epoch: Some(leader_epoch - 1),
                ..PartitionState::default()
            };
            nodes.insert(PartitionState::path(&topic.name, number), text(state.encode()));
        }
    }
    for (id, trashed) in &image.trash {
        let mut topic = TrashedTopic::clone(&trashed.value);
        for (number, partition) in (0_i32..).zip(&mut topic.partitions) {
            partition.leader_epoch = epoch_of(*id, number, partition.leader_epoch);
        }
        nodes.insert(TrashedTopic::path(*id), text(topic.encode()));
    }
}

/// Replaces what an earlier attempt has written. Brokers refuse to start until the last write.
async fn write_tree(
    client: &Client,
    nodes: Nodes,
    owner: BucketOwner,
    guard: Op,
) -> Result<(), BucketError> {
    for path in cluster_nodes(client).await? {
        client.multi(vec![guard.clone(), Op::DeleteRecursive { path, version: None }]).await?;
    }
    let (mut ops, mut bytes) = (vec![guard.clone()], 0);
    for (path, value) in nodes.into_iter().filter(|(path, _)| path != "/cluster") {
        let size = path.len() + value.len() + 256;
        if bytes + size > MULTI_BYTES && bytes > 0 {
            client.multi(std::mem::replace(&mut ops, vec![guard.clone()])).await?;
            bytes = 0;
        }
        bytes += size;
        ops.push(create(path, value.into_bytes()));
    }
    let path = BucketOwner::PATH.to_owned();
    ops.push(Op::SetData { path, data: owner.encode(), version: None });
    client.multi(ops).await?;
    Ok(())
}
