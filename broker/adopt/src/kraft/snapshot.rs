//! Writes a [`Cluster`] as a snapshot of KRaft's metadata, for the way back. The same input gives
//! the same bytes, so each node computes its own copy. Records have version 0, which every Kafka
//! that has their type reads; brokers then report which of their directories holds each partition.

use std::fs;
use std::path::Path;

use anyhow::Context as _;
use bytes::Bytes;
use ottla_common::acl::AclBinding;
use ottla_common::cluster_tree::{DEFAULT_ENTITY, DelegationToken, QuotaEntity, TreePath};
use ottla_common::scram::{ScramCredential, ScramMechanism};
use ottla_common::types::{BrokerId, TopicId, Uuid};
use ottla_metadata::config::quotas::QuotaKey;
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_protocol::wire::{WireError, Writer};

use super::{CONFIG_KINDS, FRAME_VERSION, Quorum, RaftPosition, control, kind};
use crate::cluster::{Cluster, Partition};
use crate::folders::{names, replace, sync};

/// How far the snapshot is beyond the adopted metadata, in epochs and offsets. A node that missed
/// the adoption has a shorter log then, and fetches the snapshot.
const LEAP: i32 = 1000;

/// Far below the 8 MiB that Kafka accepts.
const BATCH_BYTES: usize = 512 << 10;

const SUFFIX: &str = ".checkpoint";

type Written = Result<(), WireError>;

/// The position in the name of a snapshot's file.
pub(super) fn position_of(name: &str) -> Option<RaftPosition> {
    let (end_offset, epoch) = name.strip_suffix(SUFFIX)?.split_once('-')?;
    Some(RaftPosition { epoch: epoch.parse().ok()?, end_offset: end_offset.parse().ok()? })
}

pub(crate) struct Snapshot {
    position: RaftPosition,
    pub bytes: Vec<u8>,
    /// The epoch with which all brokers are registered. Kafka elects a broker only if its
    /// `.kafka_cleanshutdown` has the same.
    pub broker_epoch: i64,
}

impl Snapshot {
    pub(crate) fn of(cluster: &Cluster, quorum: &Quorum, time_ms: i64) -> anyhow::Result<Self> {
        let RaftPosition { epoch, end_offset } = quorum.position;
        let position =
            RaftPosition { epoch: epoch + LEAP, end_offset: end_offset + i64::from(LEAP) };
        let mut file =
            Batches { epoch: position.epoch, time_ms, next_offset: 0, bytes: Vec::new() };
        // A version, the time of the last record, and no tagged fields.
        let header = [&[0, 0][..], &time_ms.to_be_bytes(), &[0]].concat();
        let dynamic = quorum.control.iter().map(|(kind, value)| (*kind, value.as_slice()));
        file.control([(control::SNAPSHOT_HEADER, &header[..])].into_iter().chain(dynamic))?;
        file.data(&Records::of(cluster, quorum, end_offset)?.0)?;
        file.control([(control::SNAPSHOT_FOOTER, &[0, 0, 0][..])].into_iter())?;
        Ok(Self { position, bytes: file.bytes, broker_epoch: end_offset })
    }

    /// Makes this the only content of a metadata folder. What was there moves into a folder inside
    /// of it, where Kafka does not look.
    pub(crate) fn install(&self, folder: &Path) -> anyhow::Result<()> {
        let RaftPosition { epoch, end_offset } = self.position;
        let name = format!("{end_offset:020}-{epoch:010}{SUFFIX}");
        let backup = folder.join(format!("before-{end_offset}"));
        fs::create_dir_all(&backup)
            .with_context(|| format!("cannot create {}", backup.display()))?;
        for old in names(folder)?.iter().filter(|old| **old != name && folder.join(old).is_file()) {
            let moved = fs::rename(folder.join(old), backup.join(old));
            moved.with_context(|| format!("cannot move {old} to {}", backup.display()))?;
        }
        sync(&backup)?;
        replace(&folder.join(name), &self.bytes)
    }
}

struct Batches {
    epoch: i32,
    time_ms: i64,
    next_offset: i64,
    bytes: Vec<u8>,
}

impl Batches {
    fn begin(&self, control: bool) -> BatchBuilder {
        let (base_offset, partition_leader_epoch) = (self.next_offset, self.epoch);
        let options = BatchOptions::default();
        BatchBuilder::new(BatchOptions { base_offset, partition_leader_epoch, control, ..options })
    }

    fn end(&mut self, batch: BatchBuilder) -> anyhow::Result<()> {
        self.next_offset += i64::from(batch.records_count());
        self.bytes.extend_from_slice(&batch.build()?);
        Ok(())
    }

    fn control<'a>(
        &mut self,
        records: impl Iterator<Item = (i16, &'a [u8])>,
    ) -> anyhow::Result<()> {
        let mut batch = self.begin(true);
        for (kind, value) in records {
            let key = [[0, 0], kind.to_be_bytes()].concat();
            batch.append(self.time_ms, Some(&key), Some(value), &[])?;
        }
        self.end(batch)
    }

    fn data(&mut self, records: &[Bytes]) -> anyhow::Result<()> {
        let mut batch = self.begin(false);
        for record in records {
            if batch.estimated_size() > BATCH_BYTES {
                self.end(batch)?;
                batch = self.begin(false);
            }
            batch.append(self.time_ms, None, Some(record), &[])?;
        }
        self.end(batch)
    }
}

struct Records(Vec<Bytes>);

impl Records {
    fn of(cluster: &Cluster, quorum: &Quorum, broker_epoch: i64) -> anyhow::Result<Self> {
        let mut records = Self(Vec::new());
        // Kafka needs `metadata.version` before anything else.
        let mut features: Vec<_> = quorum.features.iter().filter(|it| *it.1 > 0).collect();
        features.sort_by_key(|(name, _)| *name != "metadata.version");
        for (name, level) in features {
            records.add(kind::FEATURE, |out| text(out, name).map(|()| out.i16(*level)))?;
        }
        for broker in cluster.brokers() {
            records.add(kind::REGISTER_BROKER, |out| registration(out, broker, broker_epoch))?;
        }
        for (name, topic) in &cluster.topics {
            records.add(kind::TOPIC, |out| text(out, name).map(|()| out.uuid(topic.id)))?;
            for (number, it) in &topic.partitions {
                records.add(kind::PARTITION, |out| partition(out, *number, topic.id, it))?;
            }
        }
        for (path, configs) in &cluster.configs {
            let Some(parsed) = TreePath::parse(path) else { continue };
            for (key, value) in configs {
                let added = records.add_config(&parsed, key, value);
                added.with_context(|| format!("cannot give {key} of {path} to Kafka"))?;
            }
        }
        for (number, binding) in (0_u128..).zip(&cluster.acls) {
            // Any unique ID will do. Those that begin with zeros are reserved.
            let id = Uuid((1 << 126 | number).to_be_bytes());
            records.add(kind::ACL, |out| acl(out, id, binding))?;
        }
        for it in cluster.tokens.values() {
            records.add(kind::TOKEN, |out| token(out, it))?;
        }
        records.add(kind::PRODUCER_IDS, |out| {
            out.i32(-1);
            out.i64(-1);
            out.i64(cluster.next_producer_id);
            Ok(())
        })?;
        Ok(records)
    }

    fn add(&mut self, kind: u32, fields: impl FnOnce(&mut Writer) -> Written) -> Written {
        let mut out = Writer::in_memory(64);
        [FRAME_VERSION, kind, 0].into_iter().for_each(|number| out.varint(number));
        fields(&mut out)?;
        out.tagged_count(0)?;
        self.0.push(out.into_bytes()?);
        Ok(())
    }

    fn add_config(&mut self, path: &TreePath, key: &str, value: &str) -> anyhow::Result<()> {
        if let TreePath::Config { kind, name } = path {
            if let Some((code, _)) = CONFIG_KINDS.iter().find(|(_, known)| known == kind) {
                let name = if name == DEFAULT_ENTITY { "" } else { name };
                return Ok(self.add(kind::CONFIG, |out| {
                    out.i8(*code);
                    [name, key, value].into_iter().try_for_each(|field| text(out, field))
                })?);
            }
            if let Some(mechanism) = ScramMechanism::from_name(key) {
                let credential = ScramCredential::decode(value).context("it is unreadable")?;
                return Ok(self.add(kind::SCRAM, |out| scram(out, name, mechanism, credential))?);
            }
        }
        let entity = QuotaEntity::of(path).filter(|_| QuotaKey::find(key).is_some());
        let (entity, value) = (entity.context("it is unknown")?, value.trim().parse()?);
        Ok(self.add(kind::QUOTA, |out| quota(out, entity, key, value))?)
    }
}

fn text(out: &mut Writer, text: &str) -> Written {
    out.string(&text.into(), true)
}

/// Fenced and without listeners, until the broker registers again.
fn registration(out: &mut Writer, broker: BrokerId, broker_epoch: i64) -> Written {
    out.i32(broker.0);
    out.uuid(Uuid::ZERO);
    out.i64(broker_epoch);
    // No listeners, features or rack.
    out.values::<i32>(&[], true)?;
    out.values::<i32>(&[], true)?;
    out.nullable_string(None, true)?;
    out.bool(true);
    Ok(())
}

fn partition(out: &mut Writer, number: i32, topic_id: TopicId, it: &Partition) -> Written {
    out.i32(number);
    out.uuid(topic_id);
    for list in [&it.replicas, &it.isr, &it.removing, &it.adding] {
        out.values(&list.iter().map(|broker| broker.0).collect::<Vec<_>>(), true)?;
    }
    // No leader; the leader epoch; the partition epoch, which brokers keep only in memory.
    [-1, it.leader_epoch, it.leader_epoch].into_iter().for_each(|number| out.i32(number));
    Ok(())
}

fn scram(out: &mut Writer, user: &str, mechanism: ScramMechanism, it: ScramCredential) -> Written {
    text(out, user)?;
    out.i8(mechanism.code());
    for bytes in [it.salt, it.stored_key, it.server_key] {
        out.bytes(&bytes.into(), true)?;
    }
    out.u32(it.iterations);
    Ok(())
}

fn quota(out: &mut Writer, entity: QuotaEntity, key: &str, value: f64) -> Written {
    let parts = match entity {
        QuotaEntity::User(user) => vec![("user", user)],
        QuotaEntity::UserClient { user, client_id } => {
            vec![("user", user), ("client-id", client_id)]
        }
        QuotaEntity::Client(client_id) => vec![("client-id", client_id)],
        QuotaEntity::Ip(ip) => vec![("ip", ip)],
    };
    // A compact array begins with its length plus 1.
    out.tagged_count(parts.len() + 1)?;
    for (part, name) in parts {
        text(out, part)?;
        out.nullable_string(name.map(Into::into).as_ref(), true)?;
        out.tagged_count(0)?;
    }
    text(out, key)?;
    out.f64(value);
    out.bool(false);
    Ok(())
}

fn acl(out: &mut Writer, id: Uuid, binding: &AclBinding) -> Written {
    let AclBinding { pattern, entry } = binding;
    out.uuid(id);
    out.i8(pattern.resource_type.code());
    text(out, &pattern.name)?;
    out.i8(pattern.pattern_type.code());
    text(out, &entry.principal)?;
    text(out, entry.host.as_str())?;
    out.i8(entry.operation.code());
    out.i8(entry.permission.code());
    Ok(())
}

fn token(out: &mut Writer, token: &DelegationToken) -> Written {
    text(out, &token.owner.to_string())?;
    text(out, &token.requester.to_string())?;
    out.tagged_count(token.renewers.len() + 1)?;
    token.renewers.iter().try_for_each(|renewer| text(out, &renewer.to_string()))?;
    [token.issued_at_ms, token.max_at_ms, token.expires_at_ms]
        .into_iter()
        .for_each(|it| out.i64(it));
    text(out, &token.id)
}
