//! What the tasks of one link share on this broker. Its settings are in the image.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ottla_common::acl::{AclBinding, AclFilter};
use ottla_common::cluster_tree::{MirrorLink, MirroredTopic};
use ottla_common::coordination::client::Client;
use ottla_common::mirror::NameFilter;
use ottla_common::mirror::comparison::Mismatch;
use ottla_common::name_pattern;
use ottla_common::shutdown::Shutdown;
use ottla_common::tasks;
use ottla_common::text::printable;
use ottla_common::types::{BrokerId, TopicId};
use ottla_metadata::dynamic_config::DynamicConfig;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::limits::MIRROR_PROBLEMS_MAX;
use ottla_metadata::watcher::ImageHandle;
use parking_lot::Mutex;
use regex::Regex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tracing::warn;

use super::error::SourceError;
use super::group_rounds::GroupRounds;
use super::progress::Progress;
use super::source::{Source, login};
use crate::admin::ClusterAdmin;
use crate::groups::Groups;
use crate::metrics::Counter;
use crate::replication::partition::Partition;
use crate::replication::replica_manager::ReplicaManager;
use crate::share::state_client::StateClient;

/// How often a duty may write its problems to the log.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// The parts of this broker that mirroring uses.
pub(crate) struct LocalBroker {
    pub broker_id: BrokerId,
    pub client: Client,
    pub image: ImageHandle,
    pub dynamic: DynamicConfig,
    pub replicas: Arc<ReplicaManager>,
    pub admin: Arc<ClusterAdmin>,
    pub groups: Groups,
    pub share_state: StateClient,
    pub has_authorizer: bool,
}

/// A partition of a mirrored topic that this broker leads.
pub(super) struct Led {
    pub partition: Arc<Partition>,
    pub leader_epoch: i32,
    pub mirror: Arc<MirroredTopic>,
}

impl LocalBroker {
    pub(super) fn mirror_keytabs(&self) -> &[String] {
        &self.dynamic.started_with().access.mirror_keytabs
    }

    pub(super) fn is_controller(&self) -> bool {
        self.image.load().controller == Some(self.broker_id)
    }

    pub(super) fn acls(&self) -> BTreeSet<AclBinding> {
        let (image, all) = (self.image.load(), AclFilter::default());
        let acls = image.acls.matching(&all);
        acls.map(|(pattern, entry)| AclBinding { pattern: pattern.clone(), entry: entry.clone() })
            .collect()
    }

    /// The partitions of a link that this broker leads as `image` says, sorted by name.
    pub(super) fn led(&self, image: &MetadataImage, link: &str) -> Vec<Led> {
        let mut led = Vec::new();
        for (name, mirror) in image.mirrors.topics_of(link) {
            let Some(topic) = image.topic(name) else { continue };
            for (number, state) in (0_i32..).zip(&topic.partitions) {
                if state.leader == Some(self.broker_id)
                    && let Ok(partition) = self.replicas.partition(name, number)
                    && partition.topic_id() == topic.id
                    && partition.leadership() == Some(state.leader_epoch)
                {
                    let (leader_epoch, mirror) = (state.leader_epoch, Arc::clone(mirror));
                    led.push(Led { partition, leader_epoch, mirror });
                }
            }
        }
        led
    }
}

/// A compiled [`NameFilter`].
#[derive(Default)]
pub(super) struct Selection {
    include: Vec<Regex>,
    exclude: Vec<Regex>,
}

impl Selection {
    pub(super) fn new(filter: &NameFilter) -> Result<Self, String> {
        let compile = |pattern: &String| {
            let invalid = |error| format!("{pattern:?} is not a regular expression: {error}");
            name_pattern::compile(pattern).map_err(invalid)
        };
        Ok(Self {
            include: filter.include.iter().map(compile).collect::<Result<_, _>>()?,
            exclude: filter.exclude.iter().map(compile).collect::<Result<_, _>>()?,
        })
    }

    pub(super) fn has(&self, name: &str) -> bool {
        let matches = |pattern: &Regex| pattern.is_match(name);
        self.include.iter().any(matches) && !self.exclude.iter().any(matches)
    }
}

/// The compiled patterns for topics and for groups, with the link that they were made from.
type Selections = (Arc<MirrorLink>, [Arc<Selection>; 2]);

#[derive(Default)]
struct Duty {
    problems: Vec<Mismatch>,
    warned_at: Option<Instant>,
}

/// The controller's last attempt to compare topics, configs and rights.
#[derive(Clone, Copy, Default)]
pub(super) struct Pass {
    pub started_at: Option<Instant>,
    pub is_complete: bool,
}

pub(super) struct Link {
    pub name: Arc<str>,
    pub local: Arc<LocalBroker>,
    pub started_at: Instant,
    /// Asks for the source's metadata before the next poll is due.
    pub leaders_changed: Notify,
    pub groups: GroupRounds,
    pub pass: watch::Sender<Pass>,
    /// Asks for a pass before the next is due.
    pub pass_wanted: Notify,
    pub copied_bytes: Counter,
    pub copied_records: Counter,
    pub forwarded_records: Counter,
    /// With the link that it was made from.
    source: Mutex<Option<(Arc<MirrorLink>, Arc<Source>)>>,
    selections: Mutex<Option<Selections>>,
    progress: Mutex<HashMap<(TopicId, i32), Arc<Progress>>>,
    duties: Mutex<BTreeMap<String, Duty>>,
    background: Shutdown,
    stopping: Shutdown,
}

impl Link {
    pub(super) fn new(name: &Arc<str>, local: &Arc<LocalBroker>, background: &Shutdown) -> Self {
        Self {
            name: Arc::clone(name),
            local: Arc::clone(local),
            started_at: Instant::now(),
            leaders_changed: Notify::new(),
            groups: GroupRounds::default(),
            pass: watch::Sender::default(),
            pass_wanted: Notify::new(),
            copied_bytes: Counter::default(),
            copied_records: Counter::default(),
            forwarded_records: Counter::default(),
            source: Mutex::default(),
            selections: Mutex::default(),
            progress: Mutex::default(),
            duties: Mutex::default(),
            background: background.clone(),
            stopping: background.child(),
        }
    }

    /// Runs a task until the link is deleted or the broker stops.
    #[track_caller]
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stopping = self.stopping.clone();
        self.background.spawn(async move {
            stopping.run_until_stopped(task).await;
        });
    }

    pub(super) fn stop(&self) {
        self.stopping.stop();
    }

    /// The link in the current image.
    pub(super) fn value(&self) -> Option<Arc<MirrorLink>> {
        self.local.image.load().mirrors.link(&self.name).cloned()
    }

    /// The client of the source, which is replaced when its address or login changes.
    pub(super) fn source(&self) -> Result<Arc<Source>, SourceError> {
        let link = self.value().ok_or(SourceError::LinkDeleted)?;
        let (settings, id) = (&link.settings, &link.source_cluster_id);
        let mut kept = self.source.lock();
        if let Some((known, source)) = &*kept
            && known.settings.bootstrap == settings.bootstrap
            && known.settings.properties == settings.properties
            && known.source_cluster_id == *id
        {
            return Ok(Arc::clone(source));
        }
        let (properties, keytabs) = (&settings.properties, self.local.mirror_keytabs());
        let options = tasks::block_in_place(|| login::options(&self.name, properties, keytabs))?;
        let source = Arc::new(Source::new(settings.bootstrap.clone(), options, Some(id.clone())));
        *kept = Some((link, Arc::clone(&source)));
        Ok(source)
    }

    /// The selections of topics and of groups.
    pub(super) fn selections(&self, link: &Arc<MirrorLink>) -> [Arc<Selection>; 2] {
        let mut kept = self.selections.lock();
        if let Some((known, selections)) = &*kept
            && Arc::ptr_eq(known, link)
        {
            return selections.clone();
        }
        // Patterns are checked before they are stored.
        let selections = [&link.settings.topics, &link.settings.groups]
            .map(|filter| Arc::new(Selection::new(filter).unwrap_or_default()));
        *kept = Some((Arc::clone(link), selections.clone()));
        selections
    }

    pub(super) fn progress(&self, partition: &Partition) -> Arc<Progress> {
        let key = (partition.topic_id(), partition.topic_partition().partition);
        Arc::clone(self.progress.lock().entry(key).or_default())
    }

    /// Forgets the progress of partitions that another broker leads now.
    pub(super) fn forget_others(&self, image: &MetadataImage) {
        self.progress.lock().retain(|(id, number), _| {
            let state = image.topic_by_id(*id).and_then(|topic| topic.partition(*number));
            state.is_some_and(|state| state.leader.is_none_or(|id| id == self.local.broker_id))
        });
    }

    /// Replaces what a duty has reported before.
    pub(super) fn report(&self, duty: &str, problems: impl IntoIterator<Item = Mismatch>) {
        let problems = bounded(problems.into_iter().collect());
        let mut duties = self.duties.lock();
        if problems.is_empty() && !duties.contains_key(duty) {
            return;
        }
        let known = duties.entry(duty.to_owned()).or_default();
        if let Some(new) = problems.iter().find(|problem| !known.problems.contains(problem))
            && known.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
        {
            known.warned_at = Some(Instant::now());
            warn!(mirror = %self.name, "{}", new.reason);
        }
        known.problems = problems;
    }

    pub(super) fn problems(&self) -> Vec<Mismatch> {
        self.duties.lock().values().flat_map(|duty| duty.problems.clone()).collect()
    }
}

/// Keeps the first few, the lasting ones before others. The rest are counted, so that no verdict is
/// lost with them.
pub(super) fn bounded(mut all: Vec<Mismatch>) -> Vec<Mismatch> {
    all.sort_by_key(|mismatch| mismatch.is_passing);
    let mut counts: BTreeMap<Mismatch, usize> = BTreeMap::new();
    for more in all.split_off(all.len().min(MIRROR_PROBLEMS_MAX)) {
        *counts.entry(Mismatch { name: None, reason: String::new(), ..more }).or_default() += 1;
    }
    // They quote names and messages of the source, and end up on an operator's terminal.
    all.iter_mut().for_each(|it| it.reason = printable(&it.reason).into_owned());
    all.extend(counts.into_iter().map(|(kind, count)| {
        let reason =
            format!("{} are {} in {count} more cases", kind.aspect.word(), kind.verdict.word());
        Mismatch { reason, ..kind }
    }));
    all
}

#[cfg(test)]
mod tests {
    use ottla_common::mirror::comparison::{Aspect, MirrorVerdict};

    use super::*;

    #[test]
    fn a_verdict_is_kept_although_its_mismatch_is_left_out() {
        let mut all = vec![Aspect::Groups.unknown("refused").of("g"); MIRROR_PROBLEMS_MAX];
        all.push(Aspect::Acls.different("missing"));
        let last = bounded(all).pop().unwrap();
        assert_eq!((last.aspect, last.verdict), (Aspect::Acls, MirrorVerdict::Different));
    }
}
