//! Incremental fetch sessions (KIP-227). The broker remembers which partitions a client fetches, so
//! that requests and responses contain only what has changed.
//!
//! A full fetch with epoch 0 opens a session, and each fetch in it carries the next epoch. A
//! partition stays in the session until the client changes or forgets it. An incremental response
//! contains a partition if it has records, an error or a divergence, or if its high watermark or
//! log start offset changed since the last response. Partitions that returned records move to the
//! end of the order, so that the others get their share of the next response's bytes.
//!
//! The number of sessions, and of partitions in all sessions together, is limited. A new session
//! evicts those that have been unused for long; if there are none, the client gets no session. Pure
//! except for a short lock: times and random numbers are parameters.
//!
//! The Fetch handler uses these for consumers. Followers have a `FollowerSession` instead.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use ottla_common::types::TopicId;
use ottla_metadata::limits;
use ottla_protocol::error_code::ErrorCode;
use parking_lot::Mutex;

/// The session ID of a fetch without a session.
pub(crate) const NO_SESSION: i32 = 0;

/// The epoch of a full fetch that opens a session.
pub(crate) const INITIAL_EPOCH: i32 = 0;

/// The epoch of a full fetch without a session; it closes the current one, if any.
pub(crate) const FINAL_EPOCH: i32 = -1;

/// A topic in a Fetch request: by name before version 13, by ID since.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TopicKey {
    Name(Arc<str>),
    Id(TopicId),
}

pub(crate) type PartitionKey = (TopicKey, i32);

/// A partition as the client wants to fetch it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WantedPartition {
    pub key: PartitionKey,
    /// The client's leader epoch; -1 skips the check.
    pub current_leader_epoch: i32,
    pub fetch_offset: i64,
    /// The leader epoch of the last record that the client has; -1 skips the check.
    pub last_fetched_epoch: i32,
    /// The follower's log start offset; -1 from consumers.
    pub log_start_offset: i64,
    /// The maximum size of this partition's records in one response.
    pub max_bytes: i32,
}

/// The session fields and partitions of a Fetch request.
#[derive(Clone, Debug, Default)]
pub struct SessionRequest {
    pub session_id: i32,
    /// The session's next epoch, [`INITIAL_EPOCH`] or [`FINAL_EPOCH`].
    pub session_epoch: i32,
    pub uses_topic_ids: bool,
    /// New and changed partitions; in a full fetch, all of them.
    pub wanted: Vec<WantedPartition>,
    pub forgotten: Vec<PartitionKey>,
}

/// The parts of a partition's response that decide whether it must be sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionNews {
    pub has_records: bool,
    /// Whether there is an error, a divergence or a preferred read replica.
    pub must_be_sent: bool,
    /// -1 with an error.
    pub high_watermark: i64,
    /// -1 with an error.
    pub log_start_offset: i64,
}

/// A fetch in progress.
#[derive(Debug)]
pub struct FetchContext {
    /// All partitions to read, in the order in which they get their share of the response.
    pub wanted: Vec<WantedPartition>,
    session: Option<Arc<Mutex<Session>>>,
    is_incremental: bool,
    /// The session's epoch after this fetch; a later fetch changes it.
    epoch: i32,
}

/// Which partitions to include in the response.
#[derive(Debug, PartialEq, Eq)]
pub struct Selection {
    pub session_id: i32,
    /// One entry for each wanted partition.
    pub is_included: Vec<bool>,
}

/// All fetch sessions of a broker.
#[derive(Debug)]
pub struct FetchSessions {
    table: Mutex<Table>,
    limits: SessionLimits,
}

#[derive(Clone, Copy, Debug)]
pub struct SessionLimits {
    /// `max.incremental.fetch.session.cache.slots`.
    pub sessions_max: usize,
    /// The maximum number of partitions in one session.
    pub partitions_max: usize,
    /// The maximum number of partitions in all sessions together.
    pub partitions_in_all_max: usize,
    /// Sessions that were used within this time are not evicted.
    pub eviction_age_ms: u64,
}

impl Default for SessionLimits {
    fn default() -> Self {
        Self {
            sessions_max: 1000,
            partitions_max: limits::FETCH_SESSION_PARTITIONS_MAX,
            partitions_in_all_max: limits::FETCH_SESSIONS_PARTITIONS_MAX,
            eviction_age_ms: limits::FETCH_SESSION_EVICTION_AGE_MS,
        }
    }
}

#[derive(Debug, Default)]
struct Table {
    entries: BTreeMap<i32, Entry>,
    /// The number of partitions in all sessions.
    partitions: usize,
}

#[derive(Debug)]
struct Entry {
    session: Arc<Mutex<Session>>,
    partitions: usize,
    used_at_ms: u64,
}

#[derive(Debug)]
struct Session {
    id: i32,
    epoch: i32,
    uses_topic_ids: bool,
    /// By position in the order in which partitions get their share.
    partitions: BTreeMap<u64, Cached>,
    /// Each partition's key in `partitions`.
    places: HashMap<PartitionKey, u64>,
    next_place: u64,
}

#[derive(Debug)]
struct Cached {
    wanted: WantedPartition,
    /// The value in the last response; -1 forces the next response to include the partition.
    high_watermark: i64,
    log_start_offset: i64,
}

impl FetchSessions {
    pub fn new(limits: SessionLimits) -> Self {
        Self { table: Mutex::default(), limits }
    }

    pub fn len(&self) -> usize {
        self.table.lock().entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The partitions of a session, which its incremental requests do not repeat.
    pub fn partitions_of(&self, session_id: i32) -> Vec<WantedPartition> {
        let table = self.table.lock();
        let Some(entry) = table.entries.get(&session_id) else { return Vec::new() };
        entry.session.lock().partitions.values().map(|cached| cached.wanted.clone()).collect()
    }

    /// Begins a fetch. `random` seeds the ID of a new session. An error applies to the whole
    /// response.
    pub fn begin(
        &self,
        request: SessionRequest,
        now_ms: u64,
        random: i32,
    ) -> Result<FetchContext, ErrorCode> {
        let mut table = self.table.lock();
        if matches!(request.session_epoch, INITIAL_EPOCH | FINAL_EPOCH) {
            table.remove(request.session_id);
            if request.session_epoch == FINAL_EPOCH {
                return Ok(FetchContext::without_session(request.wanted));
            }
            return Ok(self.open(&mut table, request, now_ms, random));
        }
        let entry = table.entries.get(&request.session_id);
        let entry = entry.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        let shared = Arc::clone(&entry.session);
        let mut session = shared.lock();
        if session.uses_topic_ids != request.uses_topic_ids {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        if session.epoch != request.session_epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        // Inserted again below with its new size. An early return thus closes the session.
        table.remove(session.id);
        if !may_be_kept(&request.wanted) {
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        session.update(request.wanted, &request.forgotten);
        let partitions = session.partitions.len();
        if partitions == 0 {
            return Ok(FetchContext::without_session(Vec::new()));
        }
        if !self.make_place(&mut table, partitions, now_ms) {
            // The client sends a full fetch next, and continues without a session.
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        let entry = Entry { session: Arc::clone(&shared), partitions, used_at_ms: now_ms };
        table.insert(session.id, entry);
        session.epoch = next_epoch(session.epoch);
        let (wanted, epoch) = (session.wanted(), session.epoch);
        drop(session);
        Ok(FetchContext { wanted, session: Some(shared), is_incremental: true, epoch })
    }

    /// Ends a throttled fetch, whose response is empty. Returns the session ID for the response. A
    /// client that asked for a new session has to ask again (KIP-219). Returns an error for the
    /// whole response if a later fetch of the same session has arrived.
    pub(crate) fn end_throttled(&self, context: &FetchContext) -> Result<i32, ErrorCode> {
        let Some(session) = &context.session else { return Ok(NO_SESSION) };
        let (id, epoch) = {
            let session = session.lock();
            (session.id, session.epoch)
        };
        if epoch != context.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if context.is_incremental {
            return Ok(id);
        }
        self.table.lock().remove(id);
        Ok(NO_SESSION)
    }

    /// Opens a session if the limits allow it.
    fn open(
        &self,
        table: &mut Table,
        request: SessionRequest,
        now_ms: u64,
        random: i32,
    ) -> FetchContext {
        let count = request.wanted.len();
        let may_be_kept = count > 0 && may_be_kept(&request.wanted);
        if !may_be_kept || !self.make_place(table, count, now_ms) {
            return FetchContext::without_session(request.wanted);
        }
        let mut id = random.checked_abs().unwrap_or(1).max(1);
        while table.entries.contains_key(&id) {
            id = id.checked_add(1).unwrap_or(1);
        }
        let mut session = Session {
            id,
            epoch: next_epoch(INITIAL_EPOCH),
            uses_topic_ids: request.uses_topic_ids,
            partitions: BTreeMap::new(),
            places: HashMap::new(),
            next_place: 0,
        };
        session.update(request.wanted, &[]);
        let (wanted, epoch) = (session.wanted(), session.epoch);
        let partitions = session.partitions.len();
        let session = Arc::new(Mutex::new(session));
        table.insert(id, Entry { session: Arc::clone(&session), partitions, used_at_ms: now_ms });
        FetchContext { wanted, session: Some(session), is_incremental: false, epoch }
    }

    /// Makes room for a session with this many partitions, by evicting the least recently used ones
    /// if necessary. Returns whether there is room.
    fn make_place(&self, table: &mut Table, partitions: usize, now_ms: u64) -> bool {
        let limits = &self.limits;
        if partitions > limits.partitions_max {
            return false;
        }
        while table.entries.len() >= limits.sessions_max
            || table.partitions + partitions > limits.partitions_in_all_max
        {
            let oldest = table.entries.iter().min_by_key(|(_, entry)| entry.used_at_ms);
            let Some((&id, entry)) = oldest else { return false };
            if now_ms.saturating_sub(entry.used_at_ms) <= limits.eviction_age_ms {
                return false;
            }
            table.remove(id);
        }
        true
    }
}

impl Table {
    /// The session's ID must be unused.
    fn insert(&mut self, id: i32, entry: Entry) {
        self.partitions += entry.partitions;
        self.entries.insert(id, entry);
    }

    fn remove(&mut self, id: i32) {
        if let Some(entry) = self.entries.remove(&id) {
            self.partitions -= entry.partitions;
        }
    }
}

/// Whether partitions may be stored in a session. Names that are too long for a topic are refused:
/// they would take memory, and only ever lead to errors.
fn may_be_kept(wanted: &[WantedPartition]) -> bool {
    wanted.iter().all(|wanted| match &wanted.key.0 {
        TopicKey::Name(name) => name.len() <= limits::TOPIC_NAME_SIZE_MAX,
        TopicKey::Id(_) => true,
    })
}

impl FetchContext {
    fn without_session(wanted: Vec<WantedPartition>) -> Self {
        Self { wanted, session: None, is_incremental: false, epoch: FINAL_EPOCH }
    }

    /// Ends the fetch and selects the partitions for the response. `news` has one entry for each
    /// wanted partition. Returns an error for the whole response if a later fetch of the same
    /// session has arrived.
    pub fn finish(&self, news: &[PartitionNews]) -> Result<Selection, ErrorCode> {
        let everything = vec![true; news.len()];
        let Some(session) = &self.session else {
            return Ok(Selection { session_id: NO_SESSION, is_included: everything });
        };
        let mut session = session.lock();
        if session.epoch != self.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        let mut is_included = Vec::with_capacity(news.len());
        for (wanted, news) in self.wanted.iter().zip(news) {
            is_included.push(session.include(&wanted.key, news) || !self.is_incremental);
        }
        Ok(Selection { session_id: session.id, is_included })
    }
}

impl Session {
    fn update(&mut self, wanted: Vec<WantedPartition>, forgotten: &[PartitionKey]) {
        for wanted in wanted {
            let place = self.places.get(&wanted.key).copied();
            match place.and_then(|place| self.partitions.get_mut(&place)) {
                Some(cached) => cached.wanted = wanted,
                None => self.append(Cached { wanted, high_watermark: -1, log_start_offset: -1 }),
            }
        }
        for key in forgotten {
            if let Some(place) = self.places.remove(key) {
                self.partitions.remove(&place);
            }
        }
    }

    fn append(&mut self, cached: Cached) {
        self.places.insert(cached.wanted.key.clone(), self.next_place);
        self.partitions.insert(self.next_place, cached);
        self.next_place += 1;
    }

    fn wanted(&self) -> Vec<WantedPartition> {
        self.partitions.values().map(|cached| cached.wanted.clone()).collect()
    }

    /// Returns whether the response must include the partition, and remembers what it says.
    fn include(&mut self, key: &PartitionKey, news: &PartitionNews) -> bool {
        let Some(&place) = self.places.get(key) else { return false };
        let Some(cached) = self.partitions.get_mut(&place) else { return false };
        let is_due = news.has_records
            || news.must_be_sent
            || cached.high_watermark != news.high_watermark
            || cached.log_start_offset != news.log_start_offset;
        // After an error, the partition's recovery must be reported too.
        cached.high_watermark = if news.must_be_sent { -1 } else { news.high_watermark };
        cached.log_start_offset = news.log_start_offset;
        if news.has_records
            && let Some(cached) = self.partitions.remove(&place)
        {
            self.append(cached);
        }
        is_due
    }
}

fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

#[cfg(test)]
mod tests;
