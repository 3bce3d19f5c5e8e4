//! What an operator should know about the brokers, besides healing's plans and proposals.

use ottla_common::cluster_tree::{Goal, MovePlans, PlanState};
use ottla_common::quantities::size_text;
use ottla_common::types::BrokerId;

use crate::survey::{Availability, Ceiling, Disk, Survey};

pub(super) fn of_brokers(survey: &Survey, plans: &MovePlans) -> Vec<String> {
    let limit = Ceiling::strict(survey.limits.disk_max_percent);
    let mut disks =
        survey.brokers.values().flat_map(|broker| &broker.disks).filter(|disk| disk.is_measured());
    // On a workstation, all brokers share a disk that other files have filled.
    let limit = Ceiling { admits_negligible: disks.all(|disk| disk.room(0, limit) < 0), ..limit };
    let mut notes = Vec::new();
    for (&id, broker) in &survey.brokers {
        let full = broker.disks.iter().filter(|disk| disk.needs_attention(limit));
        notes.extend(full.map(|disk| of_full_disk(id, disk)));
        notes.extend(broker.unmeasured_disks().map(|disk| {
            format!("the disk of {} on broker {id} does not report its size", disk.log_dir)
        }));
        notes.extend(broker.lacked_service.iter().map(|service| {
            format!("broker {id} lacks {service}, which most others have, and gets no replicas")
        }));
        let mut ended = plans.plans.iter().filter(|plan| plan.state == PlanState::Done);
        let is_replaced =
            !survey.members.contains(&id) && ended.any(|plan| plan.goal == Goal::Replace(id));
        notes.extend(match broker.availability {
            Availability::Down if is_replaced && broker.crash_loop.is_some() => {
                Some(format!("broker {id} keeps restarting, and was replaced; its log shows why"))
            }
            Availability::Down if is_replaced => Some(format!(
                "broker {id} was replaced; unless it will return, run \"ottla cluster remove {id}\""
            )),
            Availability::Up | Availability::Down => None,
            Availability::Silent => Some(format!(
                "the disks of broker {id} are not checked: it does not answer the controller"
            )),
            Availability::DirectoryOffline => Some(format!(
                "broker {id} has a log directory that is offline, and only brokers that are down \
                 are replaced; repair the directory, or drain the broker"
            )),
        });
    }
    notes
}

fn of_full_disk(id: BrokerId, disk: &Disk) -> String {
    if disk.lacks_inodes() {
        let (dir, percent) = (&disk.log_dir, disk.inodes_used_percent);
        return format!("the disk of {dir} on broker {id} has used {percent} % of its inodes");
    }
    let other_bytes = (disk.total_bytes - disk.free_bytes - disk.log_bytes).max(0);
    format!(
        "the disk of {} on broker {id} is {} % full, with {} of logs and {} of other files, which \
         include deleted topics in the trash",
        disk.log_dir,
        100 - disk.free_percent(),
        size_text(disk.log_bytes as f64),
        size_text(other_bytes as f64),
    )
}
