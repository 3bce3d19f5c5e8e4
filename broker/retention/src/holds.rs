//! What a replica knows of the groups in its topic's `retention.groups`. A group whose offset is
//! unknown needs everything. Times are monotonic.

use serde::{Deserialize, Serialize};

use crate::limits::{ANSWER_LIFETIME_MS, SILENCE_MS};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The committed offset, or the first record that a share group has not finished.
    Offset(i64),
    NoOffset,
    Unavailable,
}

/// When a coordinator was asked.
#[derive(Clone, Copy, Debug)]
pub struct Asked {
    pub at_ms: u64,
    /// How much longer than usual it may take, since a disk is slow. The answer counts for that
    /// much longer, or it would arrive expired.
    pub delay_ms: u64,
}

impl Asked {
    pub fn at(at_ms: u64) -> Self {
        Self { at_ms, delay_ms: 0 }
    }

    fn is_valid(self, now_ms: u64) -> bool {
        now_ms < self.at_ms + self.delay_ms + ANSWER_LIFETIME_MS
    }
}

#[derive(Debug)]
struct Hold {
    group: String,
    answer: Answer,
    asked: Asked,
    /// When the coordinator last answered, or was first asked.
    heard_at_ms: u64,
}

#[derive(Debug, Default)]
pub struct Holds(Vec<Hold>);

impl Holds {
    /// Forgets all other groups.
    pub fn keep_only(&mut self, groups: &[String]) {
        self.0.retain(|hold| groups.contains(&hold.group));
    }

    pub fn note(&mut self, group: &str, answer: Answer, asked: Asked) {
        let Some(hold) = self.0.iter_mut().find(|hold| hold.group == group) else {
            let group = group.to_owned();
            return self.0.push(Hold { group, answer, asked, heard_at_ms: asked.at_ms });
        };
        (hold.answer, hold.asked) = (answer, asked);
        if answer != Answer::Unavailable {
            hold.heard_at_ms = asked.at_ms;
        }
    }

    /// The first offset that one of `groups` may need; `None` without groups.
    pub fn needed_from(&self, groups: &[String], now_ms: u64) -> Option<i64> {
        let needed_by = |group: &String| {
            let hold = self.0.iter().find(|hold| hold.group == *group);
            match hold.filter(|hold| hold.asked.is_valid(now_ms)) {
                Some(Hold { answer: Answer::Offset(offset), .. }) => *offset,
                _ => 0,
            }
        };
        groups.iter().map(needed_by).min()
    }

    /// Each group's last answer. Omits a short silence.
    pub fn answers(&self) -> impl Iterator<Item = (&str, Answer)> {
        let is_lasting = |hold: &&Hold| {
            hold.answer != Answer::Unavailable || hold.asked.at_ms >= hold.heard_at_ms + SILENCE_MS
        };
        self.0.iter().filter(is_lasting).map(|hold| (hold.group.as_str(), hold.answer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_is_needed_unless_every_group_has_just_named_its_offset() {
        let (mut holds, groups) = (Holds::default(), ["a".to_owned(), "b".to_owned()]);
        assert_eq!(holds.needed_from(&[], 0), None);
        holds.note("a", Answer::Offset(7), Asked::at(0));
        assert_eq!(holds.needed_from(&groups, 0), Some(0));
        holds.note("b", Answer::Offset(5), Asked::at(10));
        assert_eq!(holds.needed_from(&groups, 10), Some(5));
        assert_eq!(holds.needed_from(&groups, ANSWER_LIFETIME_MS), Some(0));
        for unknown in [Answer::NoOffset, Answer::Unavailable] {
            holds.note("b", unknown, Asked::at(20));
            assert_eq!(holds.needed_from(&groups, 20), Some(0));
        }
    }

    #[test]
    fn an_answer_that_a_slow_disk_has_delayed_counts_for_longer() {
        let (mut holds, groups) = (Holds::default(), ["a".to_owned()]);
        holds.note("a", Answer::Offset(7), Asked { at_ms: 0, delay_ms: 9 });
        assert_eq!(holds.needed_from(&groups, ANSWER_LIFETIME_MS + 8), Some(7));
        assert_eq!(holds.needed_from(&groups, ANSWER_LIFETIME_MS + 9), Some(0));
    }

    #[test]
    fn a_failover_is_not_reported_but_a_lasting_silence_is() {
        let mut holds = Holds::default();
        holds.note("a", Answer::Offset(7), Asked::at(0));
        holds.note("a", Answer::Unavailable, Asked::at(SILENCE_MS - 1));
        assert_eq!(holds.answers().next(), None);
        holds.note("a", Answer::Unavailable, Asked::at(SILENCE_MS));
        assert_eq!(holds.answers().next(), Some(("a", Answer::Unavailable)));
    }
}
