//! A share partition with its log and its share coordinator, all in memory. Every call to the
//! coordinator passes through Kafka's request and response, and every state through its records.

use std::sync::Arc;

use bytes::Bytes;
use ottla_machine::{Ids, LogPosition, Now, Record, StateMachine, Turn};
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::config::broker::{ShareCoordinatorConfig, ShareDeliveryConfig};
use ottla_metadata::image::{MetadataImage, PartitionImage, TopicImage};
use ottla_protocol::ErrorCode;
use ottla_protocol::record_batch::{RecordBatch, batches};
use ottla_protocol::records::{
    BatchBuilder, BatchOptions, EndTransactionMarker, RecordHeader, RecordLimits,
};
use ottla_protocol::uuid::Uuid;
use ottla_share::coordinator::calls::{Initialize, StateRead, StateWrite, Summarize};
use ottla_share::coordinator::{StateCall, StateShard};
use ottla_share::partition::{Delivery, Demand, LogChunk, LogRange, RecordSource, SharePartition};
use ottla_share::state::{PartitionId, Progress, ShareKey};

/// The wall clock at the start.
pub(crate) const EPOCH_MS: i64 = 1_800_000_000_000;

const ID: PartitionId = PartitionId { topic_id: Uuid([7; 16]), partition: 0 };

#[derive(Clone, Debug, Default)]
pub(crate) struct Produced {
    pub key: Option<String>,
    /// The value of the header `due`.
    pub due: Option<String>,
}

#[derive(Default)]
pub(crate) struct MemoryLog {
    pub batches: Vec<RecordBatch>,
    pub start_offset: i64,
    pub end_offset: i64,
    /// Producer and first offset.
    open: Vec<(i64, i64)>,
    /// Producer, first offset and the marker's offset.
    aborted: Vec<(i64, i64, i64)>,
}

impl MemoryLog {
    pub(crate) fn produce(&mut self, records: &[Produced], transaction: Option<i64>, now_ms: i64) {
        let mut builder = BatchBuilder::new(self.options(transaction));
        for Produced { key, due } in records {
            let headers = Vec::from_iter(due.clone().map(|due| RecordHeader::new("due", due)));
            builder
                .append(now_ms, key.as_deref().map(str::as_bytes), Some(b"v"), &headers)
                .unwrap();
        }
        if let Some(id) = transaction.filter(|id| self.open.iter().all(|open| open.0 != *id)) {
            self.open.push((id, self.end_offset));
        }
        self.push(builder.build().unwrap());
    }

    pub(crate) fn end_transaction(&mut self, id: i64, commit: bool) {
        let Some((_, first)) = self.open.extract_if(.., |open| open.0 == id).next() else { return };
        if !commit {
            self.aborted.push((id, first, self.end_offset));
        }
        let marker = EndTransactionMarker { commit, coordinator_epoch: 0 };
        self.push(marker.batch(self.options(Some(id)), EPOCH_MS).unwrap());
    }

    /// As compaction does: the batch keeps its first and last offset.
    pub(crate) fn remove_record(&mut self, offset: i64) {
        let batch = self.batches.iter_mut().find(|it| it.header.last_offset() >= offset).unwrap();
        let base_offset = batch.header.base_offset;
        let mut builder = BatchBuilder::new(BatchOptions { base_offset, ..Default::default() });
        let buffer = batch.record_buffer(RecordLimits::default()).unwrap();
        for record in buffer.views().map(Result::unwrap).filter(|it| it.offset != offset) {
            builder.append_view(&record).unwrap();
        }
        builder.set_last_offset(batch.header.last_offset()).unwrap();
        *batch = RecordBatch::parse_one(builder.build().unwrap()).unwrap();
    }

    pub(crate) fn is_aborted(&self, id: i64, offset: i64) -> bool {
        self.aborted.iter().any(|it| it.0 == id && (it.1..it.2).contains(&offset))
    }

    fn options(&self, transaction: Option<i64>) -> BatchOptions {
        BatchOptions {
            base_offset: self.end_offset,
            producer_id: transaction.unwrap_or(-1),
            transactional: transaction.is_some(),
            ..BatchOptions::default()
        }
    }

    pub(crate) fn push(&mut self, bytes: Bytes) {
        let batch = RecordBatch::parse_one(bytes).unwrap();
        self.end_offset = batch.header.next_offset();
        self.batches.push(batch);
    }
}

impl RecordSource for MemoryLog {
    fn start_offset(&self) -> i64 {
        self.start_offset
    }

    fn end_offset(&self, is_read_committed: bool) -> i64 {
        let open = self.open.iter().filter(|_| is_read_committed);
        open.map(|open| open.1).fold(self.end_offset, i64::min)
    }

    fn read(&self, range: LogRange) -> Result<LogChunk, ErrorCode> {
        assert!(range.first_offset >= self.start_offset, "{range:?} is below the log's start");
        let end_offset = self.end_offset(range.is_read_committed);
        let before =
            self.batches.partition_point(|it| it.header.last_offset() < range.first_offset);
        let mut bytes = Vec::new();
        for batch in
            self.batches[before..].iter().take_while(|it| it.header.base_offset < end_offset)
        {
            let is_needed = batch.header.base_offset < range.end_offset
                && bytes.len() + batch.bytes.len() <= range.max_bytes;
            if !is_needed && !bytes.is_empty() {
                break;
            }
            bytes.extend_from_slice(&batch.bytes);
        }
        let aborted = self.aborted.iter();
        let aborted = aborted.filter(|it| range.is_read_committed && it.2 >= range.first_offset);
        Ok(LogChunk { bytes: bytes.into(), aborted: aborted.map(|it| (it.0, it.1)).collect() })
    }
}

pub(crate) struct Coordinator {
    shard: StateShard,
    /// `__share_group_state`, from the last pruning on.
    pub records: Vec<Record>,
    image: Arc<MetadataImage>,
    config: ShareCoordinatorConfig,
}

impl Coordinator {
    fn new() -> Self {
        let settings = [("node.id", "1"), ("log.dirs", "unused")];
        let config = BrokerConfig::from_properties(settings).unwrap().share.coordinator;
        let config = ShareCoordinatorConfig { snapshot_update_records_per_snapshot: 5, ..config };
        let topic = TopicImage {
            name: "jobs".into(),
            id: ID.topic_id,
            partitions: vec![PartitionImage::default()],
            node_version: 0,
            czxid: Default::default(),
        };
        let mut image = MetadataImage::default();
        image.topic_names.insert(topic.id, topic.name.clone());
        image.topics.insert(topic.name.clone(), Arc::new(topic));
        let shard = StateShard::new(config.clone());
        Self { shard, records: Vec::new(), image: Arc::new(image), config }
    }

    pub(crate) fn call<C: StateCall>(&mut self, call: &C) -> C::Answer {
        let request = C::request("group", &[(ID, call)]);
        let (group_id, mut calls) = C::calls(&request);
        let (id, call) = calls.pop().unwrap();
        let mut turn = Turn::new(Now::default(), self.image.clone(), Ids::Counted(0));
        let key = ShareKey { group_id: group_id.into(), id };
        let answer = call.unwrap().run(&mut self.shard, &key, &mut turn);
        turn.into_effects().records.into_iter().for_each(|record| self.append(record));
        C::answers(&C::response(&[(id, answer)])).pop().unwrap().1.unwrap()
    }

    fn append(&mut self, record: Record) {
        let offset = i64::try_from(self.records.len()).unwrap();
        self.shard.replay(&record, LogPosition { offset, timestamp_ms: 0, transaction: None });
        self.records.push(record);
    }

    /// Prunes the log, and loads it into a new shard.
    fn fail_over(&mut self) {
        let needed = self.records.split_off(usize::try_from(self.shard.needed_from()).unwrap());
        (self.shard, self.records) = (StateShard::new(self.config.clone()), Vec::new());
        needed.into_iter().for_each(|record| self.append(record));
    }
}

pub(crate) struct World {
    pub log: MemoryLog,
    pub coordinator: Coordinator,
    pub partition: SharePartition,
    pub now: Now,
    leader_epoch: i32,
}

impl World {
    pub(crate) fn new(config: ShareDeliveryConfig) -> Self {
        let mut coordinator = Coordinator::new();
        coordinator.call(&Initialize { state_epoch: 1, start_offset: 0 });
        let partition = SharePartition::new(&Progress::starting_at(0), config);
        let now = Now { monotonic_ms: 0, wall_time_ms: EPOCH_MS, is_clock_trusted: true };
        Self { log: MemoryLog::default(), coordinator, partition, now, leader_epoch: 0 }
    }

    pub(crate) fn pass(&mut self, ms: u32) {
        self.now.monotonic_ms += u64::from(ms);
        self.now.wall_time_ms += i64::from(ms);
        self.partition.advance(self.now, self.log.start_offset);
    }

    /// Repeats an interrupted search, as the broker does. Checks that the batches ascend and hold
    /// every acquired offset.
    pub(crate) fn fetch(&mut self, demand: &Demand) -> Delivery {
        let delivery = loop {
            let delivery = self.partition.acquire(demand, &self.log, self.now).unwrap();
            if !delivery.is_interrupted || !delivery.acquired.is_empty() {
                break delivery;
            }
        };
        let batches = batches(delivery.records.clone()).map(Result::unwrap);
        let records = batches.flat_map(|batch| batch.records(RecordLimits::default()));
        let sent: Vec<i64> = records.map(|record| record.unwrap().offset).collect();
        assert!(sent.is_sorted_by(|one, next| one < next), "{sent:?}");
        assert!(acquired(&delivery).is_sorted_by(|one, next| one < next), "{delivery:?}");
        assert!(acquired(&delivery).all(|offset| sent.binary_search(&offset).is_ok()));
        delivery
    }

    /// The coordinator stores a change. The leader does not know that yet.
    pub(crate) fn store(&mut self, change: Progress) {
        let leader_epoch = self.leader_epoch;
        self.coordinator.call(&StateWrite { state_epoch: 1, leader_epoch, sequence: 0, change });
    }

    /// Makes all changes durable, and returns them.
    pub(crate) fn write(&mut self) -> Option<Progress> {
        let change = self.partition.take_write()?;
        self.store(change.clone());
        self.partition.confirm_write();
        Some(change)
    }

    /// The partition and its coordinator get new leaders. Returns the stored state.
    pub(crate) fn fail_over(&mut self) -> Progress {
        self.coordinator.fail_over();
        self.leader_epoch += 1;
        let read = StateRead { leader_epoch: self.leader_epoch, sequence: 0 };
        let stored = self.coordinator.call(&read).progress;
        self.partition = SharePartition::new(&stored, self.partition.config().clone());
        stored
    }

    /// As DescribeShareGroupOffsets computes it.
    pub(crate) fn lag(&mut self) -> i64 {
        let summary = self.coordinator.call(&Summarize);
        self.log.end_offset - summary.start_offset - i64::from(summary.delivery_complete_count)
    }
}

pub(crate) fn demand(member_id: &str, max_records: i64) -> Demand {
    Demand {
        member_id: member_id.into(),
        max_records,
        is_record_limit: false,
        batch_size: max_records,
        max_bytes: usize::MAX,
        min_one_batch: true,
    }
}

pub(crate) fn acquired(delivery: &Delivery) -> impl Iterator<Item = i64> {
    delivery.acquired.iter().flat_map(|range| range.offsets.clone())
}
