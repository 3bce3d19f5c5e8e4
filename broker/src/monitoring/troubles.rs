//! What `/health` says about disks, partitions and coordinators that do not work.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::cluster_tree::DiskCondition;
use ottla_common::quantities::some_of;
use ottla_common::tasks;
use ottla_metadata::ensemble::survey;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::handlers::shared::context::Parts;

/// How many partitions a fault names.
const EXAMPLES_MAX: usize = 3;

/// The coordinators are asked at most this often, and only when somebody asks for `/health`.
const SURVEY_INTERVAL: Duration = Duration::from_secs(3);

/// How long a request waits for the survey. Liveness probes give up after a second, so a member
/// that is silent for longer shows in the next request.
const SURVEY_WAIT: Duration = Duration::from_millis(300);

/// Why writes fail.
pub(super) fn faults(parts: &Parts) -> Vec<String> {
    let mut faults = Vec::new();
    for dir in parts.replicas.logs().dirs() {
        let path = dir.path().display();
        if dir.health().is_stalled() {
            let seconds = dir.waiting_ms() / 1000;
            faults.push(format!("the disk of log directory {path} hangs (for {seconds} s)"));
        } else if dir.space().is_short() {
            faults.push(format!("the disk of log directory {path} is full"));
        }
    }
    // From the image, since a disk may hold the locks of the partitions.
    let (image, mut offline, mut short) = (parts.image.load(), Vec::new(), Vec::new());
    for topic in image.topics.values() {
        for (number, state) in (0..).zip(&topic.partitions) {
            let name = || format!("{}-{number}", topic.name);
            let lacks_replicas = || {
                let held = parts.replicas.partition(&topic.name, number);
                held.is_ok_and(|held| state.isr.len() < held.replica().settings().min_insync)
            };
            match state.leader {
                None => offline.push(name()),
                Some(leader) if leader == parts.broker_id && lacks_replicas() => short.push(name()),
                Some(_) => {}
            }
        }
    }
    faults.extend(listed("partitions are offline, without a leader", &offline));
    faults.extend(listed("partitions have too few replicas in sync for acks=all", &short));
    faults
}

fn listed(what: &str, names: &[String]) -> Option<String> {
    (!names.is_empty()).then(|| format!("{what} ({})", some_of(names, EXAMPLES_MAX)))
}

pub(super) fn slow_disks(parts: &Parts) -> impl Iterator<Item = String> {
    parts.replicas.logs().dirs().iter().filter_map(|dir| {
        let path = dir.path().display();
        if dir.health().condition() == DiskCondition::Recovering {
            return Some(format!(
                "the disk of log directory {path} works again: its replicas rejoin and lead once \
                 that has lasted"
            ));
        }
        let seconds = dir.health().slow_sync_ms()? as f64 / 1000.0;
        Some(format!("the disk of log directory {path} is slow: fsyncs take {seconds:.1} s"))
    })
}

/// The last survey of the coordinators.
#[derive(Default)]
pub(crate) struct CoordinatorSurvey {
    begun_at: Mutex<Option<Instant>>,
    warnings: Arc<Mutex<Vec<String>>>,
}

impl CoordinatorSurvey {
    pub(super) async fn refresh(&self, parts: &Arc<Parts>) {
        {
            let mut begun_at = self.begun_at.lock();
            if begun_at.is_some_and(|at| at.elapsed() < SURVEY_INTERVAL) {
                return;
            }
            *begun_at = Some(Instant::now());
        }
        let (admin, warnings) = (parts.admin.clone(), self.warnings.clone());
        let addresses = admin.coordinator_addresses();
        let asking = tasks::spawn(async move {
            // If no member answers, the age of the metadata says so.
            let troubled = survey(&addresses, admin.coordinator_login()).await.unwrap_or_default();
            *warnings.lock() = troubled.iter().map(ToString::to_string).collect();
        });
        let _ = tokio::time::timeout(SURVEY_WAIT, asking).await;
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        self.warnings.lock().clone()
    }
}
