//! Sums up the brokers' comparison of a copy with its source. Every command that judges a mirror
//! asks here, and so does the console. Pure.

use std::collections::BTreeMap;

use ottla_common::mirror::comparison::{Aspect, MirrorVerdict, Mismatch};
use ottla_common::mirror::status::LinkStatus;
use serde::Serialize;

use super::advice::stop_sentences;

#[derive(Clone, Debug, Serialize)]
pub struct LinkComparison {
    /// The worst of all.
    pub verdict: MirrorVerdict,
    /// `None` for what the link is set not to copy.
    pub aspects: BTreeMap<Aspect, Option<MirrorVerdict>>,
    /// The lasting ones first, and differences before what is unknown.
    pub mismatches: Vec<Mismatch>,
}

impl LinkComparison {
    pub fn of(link: &LinkStatus) -> Self {
        let mut mismatches = link.mismatches.clone().unwrap_or_else(|| of_earlier_version(link));
        mismatches.sort_by_key(|it| (it.is_passing, it.verdict != MirrorVerdict::Different));
        let verdict_of = |aspect: Aspect| {
            let verdicts = mismatches.iter().filter_map(|it| match it.aspect {
                own if own == aspect => Some(it.verdict),
                Aspect::Link => Some(MirrorVerdict::Unknown),
                _ => None,
            });
            verdicts.max().unwrap_or(MirrorVerdict::Equal)
        };
        let is_copied = |aspect: Aspect| match aspect {
            Aspect::Groups => !link.settings.groups.include.is_empty(),
            Aspect::Acls => link.settings.copies_acls,
            Aspect::Quotas => link.settings.copies_quotas,
            _ => true,
        };
        let aspects = Aspect::CARRIED.map(|it| (it, is_copied(it).then(|| verdict_of(it)))).into();
        let verdict = mismatches.iter().map(|it| it.verdict).max().unwrap_or(MirrorVerdict::Equal);
        Self { verdict, aspects, mismatches }
    }

    /// What an operator has to resolve or accept before applications move. That leaves out a lag,
    /// for which a promotion waits, and a pause or an old broker, which find nothing to resolve.
    /// Nor do quotas that cannot be read hold up a move: Kafka before 2.6 never lists them.
    pub fn doubts(&self) -> impl Iterator<Item = &Mismatch> {
        self.mismatches.iter().filter(|it| match it.aspect {
            Aspect::Link => it.is_passing,
            Aspect::Records => !it.is_passing,
            Aspect::Quotas => it.is_passing || it.verdict == MirrorVerdict::Different,
            _ => true,
        })
    }

    /// The doubts that concern the users of these topics.
    pub fn doubts_about(&self, topics: &[String]) -> Vec<&Mismatch> {
        let is_named = |topic: &str| topics.iter().any(|name| name == topic);
        self.doubts().filter(|it| it.topic().is_none_or(is_named)).collect()
    }
}

/// The worst verdict on a link, or on one of its topics.
pub(super) fn verdict(link: &LinkStatus, topic: Option<&str>) -> MirrorVerdict {
    let Some(all) = &link.mismatches else { return MirrorVerdict::Unknown };
    let concerning =
        all.iter().filter(|it| topic.is_none() || it.aspect == Aspect::Link || it.topic() == topic);
    concerning.map(|it| it.verdict).max().unwrap_or(MirrorVerdict::Equal)
}

fn of_earlier_version(link: &LinkStatus) -> Vec<Mismatch> {
    let mut all = Vec::new();
    for topic in &link.topics {
        let stops = stop_sentences(topic).into_iter();
        all.extend(stops.map(|text| Aspect::Records.different(text).of(&topic.name)));
    }
    all.extend(link.problems.iter().map(|text| Aspect::Link.unknown(text.as_str())));
    all.push(Aspect::Link.unknown("a broker runs a version that does not compare the clusters"));
    all
}

#[cfg(test)]
mod tests {
    use MirrorVerdict::{Different, Equal, Unknown};

    use super::*;

    fn compared(mismatches: Option<Vec<Mismatch>>) -> LinkComparison {
        let mut link = LinkStatus { mismatches, ..LinkStatus::default() };
        link.settings.copies_quotas = false;
        LinkComparison::of(&link)
    }

    #[test]
    fn only_what_was_compared_is_equal() {
        let refused = compared(Some(vec![Aspect::Groups.unknown("refused").of("billing")]));
        assert_eq!(refused.verdict, Unknown);
        let verdicts = Vec::from_iter(refused.aspects.into_values());
        assert_eq!(verdicts[2..], [Some(Equal), Some(Unknown), Some(Equal), None]);
        let cut_off = vec![Aspect::Link.pending("no answer"), Aspect::Acls.different("missing")];
        let verdicts = Vec::from_iter(compared(Some(cut_off)).aspects.into_values());
        assert_eq!(verdicts[2..], [Some(Unknown), Some(Unknown), Some(Different), None]);
        assert_eq!((compared(None).verdict, compared(None).doubts().count()), (Unknown, 0));
        assert_eq!(compared(Some(Vec::new())).verdict, Equal);
    }

    #[test]
    fn quotas_hold_up_a_move_if_they_differ_and_not_if_the_source_cannot_list_them() {
        let unlisted = compared(Some(vec![Aspect::Quotas.unknown("too old")]));
        assert_eq!((unlisted.verdict, unlisted.doubts().count()), (Unknown, 0));
        assert_eq!(compared(Some(vec![Aspect::Quotas.different("lower")])).doubts().count(), 1);
    }

    #[test]
    fn a_lag_and_other_topics_do_not_hold_up_a_topic() {
        let comparison = compared(Some(vec![
            Aspect::Records.different("lag").of("orders").passing(),
            Aspect::Configs.different("other").of("audit"),
            Aspect::Configs.different("own").of("orders"),
            Aspect::Groups.unknown("group").of("audit"),
        ]));
        let doubts = comparison.doubts_about(&["orders".to_owned()]);
        assert_eq!(Vec::from_iter(doubts.iter().map(|it| &*it.reason)), ["own", "group"]);
    }
}
