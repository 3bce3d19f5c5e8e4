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

#[derive(Debug)]
struct Hold {
    group: String,
    answer: Answer,
    asked_at_ms: u64,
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

    pub fn note(&mut self, group: &str, answer: Answer, asked_at_ms: u64) {
        let Some(hold) = self.0.iter_mut().find(|hold| hold.group == group) else {
            let group = group.to_owned();
            return self.0.push(Hold { group, answer, asked_at_ms, heard_at_ms: asked_at_ms });
        };
        (hold.answer, hold.asked_at_ms) = (answer, asked_at_ms);
        if answer != Answer::Unavailable {
            hold.heard_at_ms = asked_at_ms;
        }
    }

    /// The first offset that one of `groups` may need; `None` without groups.
    pub fn needed_from(&self, groups: &[String], now_ms: u64) -> Option<i64> {
        let needed_by = |group: &String| {
            let hold = self.0.iter().find(|hold| hold.group == *group);
            match hold.filter(|hold| now_ms < hold.asked_at_ms + ANSWER_LIFETIME_MS) {
                Some(Hold { answer: Answer::Offset(offset), .. }) => *offset,
                _ => 0,
            }
        };
        groups.iter().map(needed_by).min()
    }

    /// Each group's last answer. Omits a short silence.
    pub fn answers(&self) -> impl Iterator<Item = (&str, Answer)> {
        let is_lasting = |hold: &&Hold| {
            hold.answer != Answer::Unavailable || hold.asked_at_ms >= hold.heard_at_ms + SILENCE_MS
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
        holds.note("a", Answer::Offset(7), 0);
        assert_eq!(holds.needed_from(&groups, 0), Some(0));
        holds.note("b", Answer::Offset(5), 10);
        assert_eq!(holds.needed_from(&groups, 10), Some(5));
        assert_eq!(holds.needed_from(&groups, ANSWER_LIFETIME_MS), Some(0));
        for unknown in [Answer::NoOffset, Answer::Unavailable] {
            holds.note("b", unknown, 20);
            assert_eq!(holds.needed_from(&groups, 20), Some(0));
        }
    }

    #[test]
    fn a_failover_is_not_reported_but_a_lasting_silence_is() {
        let mut holds = Holds::default();
        holds.note("a", Answer::Offset(7), 0);
        holds.note("a", Answer::Unavailable, SILENCE_MS - 1);
        assert_eq!(holds.answers().next(), None);
        holds.note("a", Answer::Unavailable, SILENCE_MS);
        assert_eq!(holds.answers().next(), Some(("a", Answer::Unavailable)));
    }
}
