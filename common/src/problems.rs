//! The standing problems of one server: things that failed, stay failed until someone acts or a
//! retry succeeds, and do not stop the server. `/health` lists them as warnings and still answers
//! 200, so that no probe restarts a server over one.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// One sentence for the operator under each key. The part that reports a problem chooses the key,
/// such as `tls/CLIENT`, and clears it. Clones share the problems.
#[derive(Clone, Debug, Default)]
pub struct Problems(Arc<Mutex<BTreeMap<String, String>>>);

impl Problems {
    /// Reports a problem, in place of an earlier one with that key. Returns whether the sentence is
    /// new, so that a caller that retries can log it once.
    pub fn set(&self, key: &str, sentence: impl Into<String>) -> bool {
        let sentence: String = sentence.into();
        let earlier = self.0.lock().insert(key.to_owned(), sentence.clone());
        earlier != Some(sentence)
    }

    /// Returns whether there was a problem with that key.
    pub fn clear(&self, key: &str) -> bool {
        self.0.lock().remove(key).is_some()
    }

    /// The sentences, in the order of their keys.
    pub fn sentences(&self) -> Vec<String> {
        self.0.lock().values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_stands_until_its_key_is_cleared() {
        let problems = Problems::default();
        let reporter = problems.clone();
        assert!(reporter.set("b", "the key is missing"));
        assert!(!reporter.set("b", "the key is missing"));
        assert!(reporter.set("b", "the key is wrong"));
        assert!(reporter.set("a", "the disk failed"));
        assert_eq!(problems.sentences(), ["the disk failed", "the key is wrong"]);
        assert!(reporter.clear("a"));
        assert!(!reporter.clear("a"));
        assert_eq!(problems.sentences(), ["the key is wrong"]);
    }
}
