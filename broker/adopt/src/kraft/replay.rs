//! Decodes KRaft's metadata records, of Kafka 3.3 to 4.4, and applies them to a [`Cluster`]. A
//! record is three varints (frame, type, version) and a message in the flexible encoding. Unknown
//! types and versions are refused: they may change what the known ones mean.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use ottla_common::acl::{
    AclBinding, AclEntry, AclOperation, HostPattern, PatternType, Permission, ResourcePattern,
    ResourceType,
};
use ottla_common::cluster_tree::{
    ConfigKind, ConfigOverrides, DEFAULT_ENTITY, DelegationToken, QuotaEntity,
};
use ottla_common::scram::{ScramCredential, ScramMechanism};
use ottla_common::types::{BrokerId, TopicId, Uuid};
use ottla_protocol::wire::Reader;

use super::{CONFIG_KINDS, FRAME_VERSION, kind};
use crate::cluster::{Cluster, Partition, Topic};

const PARTITION_CHANGE: u32 = 5;
const REMOVE_TOPIC: u32 = 9;
const BROKER_CHANGE: u32 = 17;
const REMOVE_ACL: u32 = 19;
const MIGRATION_STATE: u32 = 21;
const REMOVE_SCRAM: u32 = 22;
const BEGIN_TRANSACTION: u32 = 23;
const END_TRANSACTION: u32 = 24;
const ABORT_TRANSACTION: u32 = 25;
const REMOVE_TOKEN: u32 = 26;
const CLEAR_ELR: u32 = 28;

/// In a change of a partition: the leader stays.
const SAME_LEADER: i32 = -2;

#[derive(Default)]
pub(super) struct Replay {
    cluster: Cluster,
    names: BTreeMap<TopicId, String>,
    acls: BTreeMap<Uuid, AclBinding>,
    is_migrating: bool,
    /// The records of a transaction that has not ended (KIP-868).
    pending: Option<Vec<Bytes>>,
}

impl Replay {
    pub(super) fn push(&mut self, record: Bytes) -> anyhow::Result<()> {
        let mut reader = Reader::new(record.clone());
        let (frame, kind, version) = (reader.varint()?, reader.varint()?, reader.varint()?);
        ensure!(frame == FRAME_VERSION, "a record is from a preview of KRaft (frame {frame})");
        match (kind, &mut self.pending) {
            (BEGIN_TRANSACTION, pending) => *pending = Some(Vec::new()),
            (ABORT_TRANSACTION, pending) => *pending = None,
            (END_TRANSACTION, pending) => {
                let records = pending.take().unwrap_or_default();
                records.into_iter().try_for_each(|record| self.push(record))?;
            }
            (_, Some(pending)) => pending.push(record),
            (_, None) => self
                .apply(kind, version, &mut reader)
                .with_context(|| format!("a record of type {kind}, version {version}"))?,
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> anyhow::Result<Cluster> {
        ensure!(!self.is_migrating, "the cluster is migrating from ZooKeeper; finish that first");
        for (name, topic) in &self.cluster.topics {
            let is_whole = (0..).zip(topic.partitions.keys()).all(|(at, number)| at == *number);
            ensure!(is_whole, "KRaft's metadata lacks a partition of the topic {name}");
        }
        self.cluster.acls = self.acls.into_values().collect();
        Ok(self.cluster)
    }

    fn apply(&mut self, kind: u32, version: u32, reader: &mut Reader) -> anyhow::Result<()> {
        match (kind, version) {
            (kind::TOPIC, 0) => {
                let (name, id) = (text(reader)?, reader.uuid()?);
                self.names.insert(id, name.clone());
                self.cluster.topics.insert(name, Topic { id, ..Topic::default() });
            }
            (REMOVE_TOPIC, 0) => {
                let name = self.names.remove(&reader.uuid()?).context("its topic is unknown")?;
                self.cluster.configs.remove(&ConfigOverrides::path(ConfigKind::Topics, &name));
                self.cluster.topics.remove(&name);
            }
            (kind::PARTITION, 0..=2) => self.add_partition(version, reader)?,
            (PARTITION_CHANGE, 0..=2) => self.change_partition(reader)?,
            (CLEAR_ELR, 0) => {
                let name = text(reader)?;
                let topics = self.cluster.topics.iter_mut();
                let meant = topics.filter(|(topic, _)| name.is_empty() || **topic == name);
                meant.flat_map(|(_, it)| it.partitions.values_mut()).for_each(|it| it.elr.clear());
            }
            (kind::CONFIG, 0) => self.configure(reader)?,
            (kind::QUOTA, 0) => self.set_quota(reader)?,
            (kind::SCRAM | REMOVE_SCRAM, 0) => self.set_credential(kind == kind::SCRAM, reader)?,
            (kind::ACL, 0) => _ = self.acls.insert(reader.uuid()?, acl(reader)?),
            (REMOVE_ACL, 0) => _ = self.acls.remove(&reader.uuid()?),
            (kind::TOKEN, 0) => {
                let token = token(reader)?;
                self.cluster.tokens.insert(token.id.clone(), token);
            }
            (REMOVE_TOKEN, 0) => _ = self.cluster.tokens.remove(&text(reader)?),
            (kind::FEATURE, 0) => _ = self.cluster.features.insert(text(reader)?, reader.i16()?),
            (kind::PRODUCER_IDS, 0) => {
                let _broker_and_epoch = (reader.i32()?, reader.i64()?);
                self.cluster.next_producer_id = reader.i64()?;
            }
            (MIGRATION_STATE, 0) => self.is_migrating = matches!(reader.i8()?, 1 | 2),
            // Registrations of brokers and controllers, fencing, and records without effect.
            (kind::REGISTER_BROKER, 0..=4) | (BROKER_CHANGE, 0..=3) => {}
            (1 | 7 | 8 | 20 | 27 | 29, 0) => {}
            _ => bail!("it is unknown; the newest Kafka that can be adopted is 4.4"),
        }
        Ok(())
    }

    fn topic(&mut self, id: TopicId) -> anyhow::Result<&mut Topic> {
        let topic = self.names.get(&id).and_then(|name| self.cluster.topics.get_mut(name));
        topic.with_context(|| format!("its topic {id} is unknown"))
    }

    fn add_partition(&mut self, version: u32, reader: &mut Reader) -> anyhow::Result<()> {
        let (number, topic_id) = (reader.i32()?, reader.uuid()?);
        let mut partition = Partition::default();
        let Partition { replicas, isr, removing, adding, .. } = &mut partition;
        for list in [replicas, isr, removing, adding] {
            set_brokers(list, reader)?;
        }
        let _leader = reader.i32()?;
        partition.leader_epoch = reader.i32()?;
        let _partition_epoch = reader.i32()?;
        if version >= 1 {
            let _directories: Vec<Uuid> = reader.values(true)?;
        }
        for field in reader.unknown_tagged_fields()?.into_iter().filter(|field| field.tag == 1) {
            set_brokers(&mut partition.elr, &mut Reader::new(field.data))?;
        }
        self.topic(topic_id)?.partitions.insert(number, partition);
        Ok(())
    }

    fn change_partition(&mut self, reader: &mut Reader) -> anyhow::Result<()> {
        let (number, topic_id) = (reader.i32()?, reader.uuid()?);
        let partition = self.topic(topic_id)?.partitions.get_mut(&number);
        let partition = partition.context("its partition is unknown")?;
        for field in reader.unknown_tagged_fields()? {
            let value = &mut Reader::new(field.data);
            match field.tag {
                0 => set_brokers(&mut partition.isr, value)?,
                // The record has no epoch: each one that names a leader raises it.
                1 => partition.leader_epoch += i32::from(value.i32()? != SAME_LEADER),
                2 => set_brokers(&mut partition.replicas, value)?,
                3 => set_brokers(&mut partition.removing, value)?,
                4 => set_brokers(&mut partition.adding, value)?,
                6 => set_brokers(&mut partition.elr, value)?,
                _ => {}
            }
        }
        Ok(())
    }

    fn configure(&mut self, reader: &mut Reader) -> anyhow::Result<()> {
        let (code, name) = (reader.i8()?, text(reader)?);
        let (key, value) = (text(reader)?, reader.nullable_string(true)?.map(String::from));
        let known = CONFIG_KINDS.iter().find(|(known, _)| *known == code);
        let (_, kind) = known.with_context(|| format!("its resource type {code} is unknown"))?;
        let name = if name.is_empty() { DEFAULT_ENTITY } else { &name };
        self.cluster.configure(ConfigOverrides::path(*kind, name), key, value);
        Ok(())
    }

    fn set_quota(&mut self, reader: &mut Reader) -> anyhow::Result<()> {
        let mut parts = BTreeMap::new();
        for _ in 1..reader.varint()? {
            parts.insert(text(reader)?, reader.nullable_string(true)?.map(String::from));
            reader.unknown_tagged_fields()?;
        }
        let entity = match ["user", "client-id", "ip"].map(|part| parts.remove(part)) {
            [Some(user), None, None] => QuotaEntity::User(user),
            [Some(user), Some(client_id), None] => QuotaEntity::UserClient { user, client_id },
            [None, Some(client_id), None] => QuotaEntity::Client(client_id),
            [None, None, Some(ip)] => QuotaEntity::Ip(ip),
            _ => bail!("its entity is unknown"),
        };
        let (key, value, is_removed) = (text(reader)?, reader.f64()?, reader.bool()?);
        self.cluster.configure(entity.path(), key, (!is_removed).then(|| value.to_string()));
        Ok(())
    }

    fn set_credential(&mut self, exists: bool, reader: &mut Reader) -> anyhow::Result<()> {
        let path = ConfigOverrides::path(ConfigKind::Users, &text(reader)?);
        let mechanism = ScramMechanism::from_code(reader.i8()?).context("unknown mechanism")?;
        let mut value = None;
        if exists {
            let credential = ScramCredential {
                salt: reader.bytes(true)?.to_vec(),
                stored_key: reader.bytes(true)?.to_vec(),
                server_key: reader.bytes(true)?.to_vec(),
                iterations: reader.u32()?,
            };
            value = Some(credential.encode());
        }
        self.cluster.configure(path, mechanism.name().to_owned(), value);
        Ok(())
    }
}

fn text(reader: &mut Reader) -> anyhow::Result<String> {
    Ok(reader.string(true)?.into())
}

/// Null leaves the list as it is.
fn set_brokers(list: &mut Vec<BrokerId>, reader: &mut Reader) -> anyhow::Result<()> {
    if let Some(ids) = reader.nullable_values::<i32>(true)? {
        *list = ids.into_iter().map(BrokerId).collect();
    }
    Ok(())
}

fn acl(reader: &mut Reader) -> anyhow::Result<AclBinding> {
    let pattern = ResourcePattern {
        resource_type: ResourceType::from_code(reader.i8()?).context("unknown resource type")?,
        name: text(reader)?,
        pattern_type: PatternType::from_code(reader.i8()?).context("unknown pattern type")?,
    };
    let entry = AclEntry {
        principal: text(reader)?,
        host: HostPattern::new(text(reader)?),
        operation: AclOperation::from_code(reader.i8()?).context("unknown operation")?,
        permission: Permission::from_code(reader.i8()?).context("unknown permission")?,
    };
    Ok(AclBinding { pattern, entry })
}

fn token(reader: &mut Reader) -> anyhow::Result<DelegationToken> {
    let (owner, requester) = (text(reader)?.parse()?, text(reader)?.parse()?);
    let mut renewers = Vec::new();
    for _ in 1..reader.varint()? {
        renewers.push(text(reader)?.parse()?);
    }
    Ok(DelegationToken {
        owner,
        requester,
        renewers,
        issued_at_ms: reader.i64()?,
        max_at_ms: reader.i64()?,
        expires_at_ms: reader.i64()?,
        id: text(reader)?,
        has_no_groups: false,
    })
}
