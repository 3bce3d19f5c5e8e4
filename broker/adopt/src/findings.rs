//! What stands in the way of an adoption, and what the operator should know. Checks collect all of
//! it, so that it can be corrected at once.
//!
//! People follow advice to the letter. None may cost records, offsets or the protection of an ACL,
//! unless it says so: Kafka applies its default retention as soon as a config is gone.

use serde::Serialize;

/// How many cases a finding names.
const EXAMPLES_MAX: usize = 5;

#[derive(Clone, Debug, Default, Serialize)]
pub struct Findings {
    /// Nothing is changed while there is one.
    pub problems: Vec<String>,
    pub warnings: Vec<String>,
}

impl Findings {
    pub fn problem(&mut self, sentence: impl Into<String>) {
        self.problems.push(sentence.into());
    }

    pub fn warning(&mut self, sentence: impl Into<String>) {
        let sentence = sentence.into();
        if !self.warnings.contains(&sentence) {
            self.warnings.push(sentence);
        }
    }

    /// One problem for all `cases`, if there are any.
    pub(crate) fn problem_of(&mut self, what: &str, cases: &[String], advice: &str) {
        self.problems.extend(sentence(what, cases, advice));
    }

    pub(crate) fn warning_of(&mut self, what: &str, cases: &[String], advice: &str) {
        sentence(what, cases, advice).into_iter().for_each(|sentence| self.warning(sentence));
    }

    /// Records an error as a problem.
    pub(crate) fn ok<T>(&mut self, result: anyhow::Result<T>) -> Option<T> {
        result.map_err(|error| self.problem(format!("{error:#}"))).ok()
    }
}

fn sentence(what: &str, cases: &[String], advice: &str) -> Option<String> {
    let (named, others) = cases.split_at(cases.len().min(EXAMPLES_MAX));
    let more =
        if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    (!cases.is_empty()).then(|| format!("{what}: {}{more}. {advice}", named.join(", ")))
}
