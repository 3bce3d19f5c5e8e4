//! The data path of share groups (KIP-932): runs the state machines of `ottla_share`, whose head
//! explains them. Handlers use [`Shares`].
//!
//! - `leader`: a share partition that this broker leads, as requests use it.
//! - `driver`: its task, which loads and writes its state and keeps its time; `dead_letters` and
//!   `retention` are parts of that task; `invalid_delays` warns of unreadable delay headers.
//! - `coordinator`: the shards of `__share_group_state`; `state_client` calls them, here or on
//!   another broker.
//!
//! A share partition is loaded by the first fetch of its group, and dropped after the group's last
//! session on this broker. A session can outlast its member, and with it a reset of the group's
//! offsets. So the stored state is checked whenever the group may have been empty.

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub(crate) mod coordinator;
pub(crate) mod figures;
pub(crate) mod leader;
pub(crate) mod state_client;

mod dead_letters;
mod driver;
mod invalid_delays;
mod log_source;
mod retention;

use std::collections::HashMap;
use std::sync::Arc;

use ottla_common::problems::Problems;
use ottla_common::shutdown::Shutdown;
use ottla_metadata::dynamic_config::DynamicConfig;
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::ErrorCode;
use ottla_share::refusal::Refusal;
use ottla_share::sessions::{Member, Sessions};
use ottla_share::state::{PartitionId, ShareKey};
use parking_lot::Mutex;

use crate::admin::ClusterAdmin;
use crate::network::ConnectionInfo;
use crate::peers::{Peers, Purpose};
use crate::replication::partition::Partition;
use crate::replication::replica_manager::ReplicaManager;
use figures::{ShareCounters, ShareGauges};
use leader::{ShareLeader, Surroundings};
use state_client::StateClient;

/// The listener of a connection, and its number there.
pub(crate) type ConnectionKey = (Arc<str>, u64);

pub(crate) struct SharesParts {
    pub dynamic: DynamicConfig,
    pub image: ImageHandle,
    pub replicas: Arc<ReplicaManager>,
    pub admin: Arc<ClusterAdmin>,
    pub peers: Peers,
    pub problems: Problems,
}

pub struct Shares {
    pub(crate) state: StateClient,
    surroundings: Arc<Surroundings>,
    /// Locked before a share partition, never after.
    table: Mutex<Table>,
    background: Shutdown,
}

/// One lock for both, so that no share partition is dropped while a session begins to use it.
struct Table {
    sessions: Sessions<ConnectionKey>,
    /// By group. No group is empty.
    leaders: HashMap<Arc<str>, HashMap<PartitionId, Arc<ShareLeader>>>,
}

impl Shares {
    /// Starts the share coordinator of a broker.
    pub(crate) fn start(parts: SharesParts, background: &Shutdown) -> Arc<Self> {
        let SharesParts { dynamic, image, replicas, admin, peers, problems } = parts;
        let config = dynamic.started_with().share.clone();
        let shards = coordinator::start(&config.coordinator, &image, &replicas, background);
        let state_peers = peers.for_purpose(Purpose::ShareState);
        let state = StateClient::new(shards, image.clone(), admin.clone(), state_peers);
        let surroundings = Surroundings {
            dead_letter_peers: peers.for_purpose(Purpose::DeadLetters),
            dynamic,
            image,
            replicas,
            admin,
            problems,
            counters: ShareCounters::default(),
        };
        let sessions =
            Sessions::new(usize::try_from(config.max_share_sessions).unwrap_or(usize::MAX));
        Arc::new(Self {
            state,
            surroundings: Arc::new(surroundings),
            table: Mutex::new(Table { sessions, leaders: HashMap::new() }),
            background: background.clone(),
        })
    }

    pub(crate) fn with_sessions<T>(
        &self,
        act: impl FnOnce(&mut Sessions<ConnectionKey>) -> T,
    ) -> T {
        act(&mut self.table.lock().sessions)
    }

    /// A share partition that is loaded or being loaded.
    pub(crate) fn find(&self, group_id: &str, id: PartitionId) -> Option<Arc<ShareLeader>> {
        self.table.lock().leaders.get(group_id)?.get(&id).cloned()
    }

    /// A share partition, which is loaded in the background if it is new.
    pub(crate) fn lead(
        self: &Arc<Self>,
        key: ShareKey,
        partition: Arc<Partition>,
    ) -> Result<Arc<ShareLeader>, Refusal> {
        let leader_epoch = partition.leadership().ok_or(ErrorCode::NotLeaderOrFollower)?;
        let mut table = self.table.lock();
        let leaders = table.leaders.entry(key.group_id.clone()).or_default();
        if let Some(known) = leaders.get(&key.id).filter(|it| it.is_of(&partition, leader_epoch)) {
            return Ok(known.clone());
        }
        // The task of a replaced one ends by itself.
        let (id, surroundings) = (key.id, self.surroundings.clone());
        let leader = Arc::new(ShareLeader::new(key, partition, leader_epoch, surroundings));
        leaders.insert(id, leader.clone());
        self.background.spawn(driver::run(self.clone(), leader.clone()));
        Ok(leader)
    }

    /// Releases the locks of a member whose session has ended.
    pub(crate) fn release(&self, member: &Member) {
        let table = self.table.lock();
        let is_last = !table.sessions.has_group(&member.group_id);
        let leaders = table.leaders.get(&member.group_id).into_iter().flat_map(HashMap::values);
        let leaders: Vec<Arc<ShareLeader>> = leaders.cloned().collect();
        drop(table);
        for leader in leaders {
            leader.release(&member.member_id, is_last);
        }
    }

    /// Ends the sessions of a connection.
    pub(crate) fn disconnected(&self, connection: &ConnectionInfo) {
        let is_it = |key: &ConnectionKey| key.1 == connection.id && key.0 == connection.listener;
        for member in self.with_sessions(|sessions| sessions.disconnect(is_it)) {
            self.release(&member);
        }
    }

    /// Drops a share partition if its group has no session here and all is stored. Returns whether
    /// it did.
    fn drop_if_unused(&self, leader: &Arc<ShareLeader>) -> bool {
        let mut table = self.table.lock();
        let is_unused = !table.sessions.has_group(&leader.key.group_id) && leader.is_idle();
        if is_unused {
            table.remove(leader);
        }
        is_unused
    }

    pub(crate) fn counters(&self) -> &ShareCounters {
        &self.surroundings.counters
    }

    pub(crate) fn gauges(&self) -> ShareGauges {
        let table = self.table.lock();
        let mut gauges = ShareGauges { sessions: table.sessions.count(), ..ShareGauges::default() };
        let leaders: Vec<_> = table.leaders.values().flat_map(HashMap::values).cloned().collect();
        drop(table);
        for leader in leaders {
            leader.add_to(&mut gauges);
        }
        gauges
    }
}

impl Table {
    fn remove(&mut self, leader: &Arc<ShareLeader>) {
        let ShareKey { group_id, id } = &leader.key;
        let Some(leaders) = self.leaders.get_mut(group_id) else { return };
        if leaders.get(id).is_some_and(|known| Arc::ptr_eq(known, leader)) {
            leaders.remove(id);
        }
        if leaders.is_empty() {
            self.leaders.remove(group_id);
        }
    }
}
