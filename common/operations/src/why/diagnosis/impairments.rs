//! Brokers that run but make poor leaders: they cannot reach each other, cannot read a replica, or
//! have a wrong clock.

use ottla_diagnostics::report::{HistoryReport, clock_difference};

use super::{FACTS_MAX, disks};
use crate::why::answer::{Cause, Finding};
use crate::why::evidence::{Evidence, names};
use crate::why::words::{brokers, capital, command};

pub(super) const BEYOND_REPAIR: &str = "Copy the damaged file, and check the disk. Then move the \
    consumers past these offsets, or give the records up by restarting the partition's brokers one \
    at a time. If they include a transaction's marker, read_committed consumers may have to wait \
    until you decide its outcome.";

fn reports(evidence: &Evidence) -> impl Iterator<Item = (i32, &HistoryReport)> {
    let brokers = evidence.brokers.iter().filter(|(id, _)| evidence.depends_on(**id));
    brokers.filter_map(|(id, broker)| Some((*id, broker.history.as_ref()?)))
}

pub(super) fn broken_link(evidence: &Evidence) -> Option<Finding> {
    let all = reports(evidence)
        .flat_map(|(from, report)| report.unreachable.iter().map(move |link| (from, link)));
    let links: Vec<_> = all.filter(|(_, link)| evidence.depends_on(link.broker)).collect();
    let sources_of = |to: i32| -> Vec<i32> {
        links.iter().filter(|(_, link)| link.broker == to).map(|(from, _)| *from).collect()
    };
    let worst = links.iter().map(|(_, link)| link.broker).max_by_key(|to| sources_of(*to).len())?;
    let sentence = capital(&format!(
        "{} cannot reach broker {worst}, although it is registered with the coordinators.",
        brokers(&sources_of(worst))
    ));
    let mut finding = Finding::of(Cause::BrokenLink, sentence);
    for (from, link) in links.iter().take(FACTS_MAX) {
        finding.now(format!("Broker {from} cannot reach broker {}: {}.", link.broker, link.reason));
    }
    let next_step = "Check the firewalls and routes between these brokers, and the advertised \
                     addresses and the certificates of their inter-broker listener.";
    Some(finding.advise(next_step, command("cluster status", &[])))
}

pub(super) fn unusable(evidence: &Evidence) -> Option<Finding> {
    reports(evidence).find_map(|(id, report)| {
        let hit = evidence.select(&|partition| {
            let mut unusable = report.unusable.iter();
            unusable
                .any(|(topic, number)| *topic == partition.topic && *number == partition.partition)
        });
        let first = hit.first()?;
        let sentence = format!("Broker {id} cannot read its copy of {}.", names(&hit));
        let mut finding = Finding::of(Cause::UnusableReplica, sentence);
        let damage = report.damage.iter().filter(|damage| damage.topic == first.topic);
        for damage in damage.clone().take(FACTS_MAX) {
            finding.now(format!("{}.", damage.sentence(id)));
        }
        if damage.clone().any(|damage| damage.is_beyond_repair) {
            return Some(
                finding.advise(BEYOND_REPAIR, command("topics scrub {}", &[&first.topic])),
            );
        }
        if damage.count() > 0 {
            let next_step =
                format!("Start any other replica that is down, and check the disk of broker {id}.");
            return Some(finding.advise(&next_step, command("topics scrub {}", &[&first.topic])));
        }
        disks::add_warnings(evidence, &|broker| broker == id, &mut finding);
        let next_step = format!("Check the disk of broker {id}. Its /health page has the details.");
        Some(finding.advise(&next_step, command("topics describe {}", &[&first.topic])))
    })
}

pub(super) fn wrong_clock(evidence: &Evidence) -> Option<Finding> {
    let mut sentences = reports(evidence).filter_map(|(id, report)| {
        Some(format!("The clock of broker {id} is {}.", clock_difference(report.clock_ahead_ms?)))
    });
    let mut finding = Finding::of(Cause::WrongClock, sentences.next()?);
    sentences.take(FACTS_MAX).for_each(|sentence| finding.now(sentence));
    finding.now("Such a broker deletes nothing by age.".to_owned());
    let next_step = "Check the time services of all brokers and coordinators.";
    Some(finding.advise(next_step, command("cluster health", &[])))
}
