//! The bookkeeping that the compatibility checks of all formats share: the path, the findings, the
//! verdicts on pairs of types, and the limits of work and depth.
//!
//! Types can be recursive. A pair that is met again while it is being compared is assumed to be
//! compatible. If it then fails, the verdicts that may rest on that assumption are forgotten.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt;

use super::errors::{excerpt, shortened};
use super::limits::{COMPARISON_DEPTH_MAX, INCOMPATIBILITIES_MAX, STEPS_MAX};

/// The setting `compatibilityPolicy`. Only JSON Schema has a lenient policy: it allows adding
/// optional properties to open objects, and removing properties from closed ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    #[default]
    Strict,
    Lenient,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    /// The name that Confluent's registry has for it.
    pub rule: &'static str,
    pub path: String,
    pub message: String,
}

impl fmt::Display for Incompatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} ({})", self.path, self.message, self.rule)
    }
}

/// Two types, by their indexes in their schemas.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Pair {
    pub(super) reader: usize,
    pub(super) writer: usize,
    /// The schemas have changed roles, as they do below JSON Schema's `not`.
    pub(super) is_swapped: bool,
}

#[derive(Clone, Copy)]
enum Verdict {
    Pending { is_assumed: bool },
    Passed,
    Failed { is_reported: bool },
}

/// The comparison of one pair, between [`Comparison::enter`] and [`Comparison::leave`].
pub(super) struct Visit {
    pair: Pair,
    failures: usize,
    passed: usize,
}

/// A trial, between [`Comparison::begin_trial`] and [`Comparison::end_trial`].
pub(super) struct Trial {
    failures: usize,
}

#[derive(Default)]
pub(super) struct Comparison<'a> {
    verdicts: HashMap<Pair, Verdict>,
    /// The pairs that have passed, in that order.
    passed: Vec<Pair>,
    /// Each step with the separator before it.
    path: Vec<(&'static str, Cow<'a, str>)>,
    found: Vec<Incompatibility>,
    /// Also counts what is not reported.
    failures: usize,
    trials: usize,
    depth: usize,
    steps: usize,
}

impl<'a> Comparison<'a> {
    /// `None` if the verdict is known and has been applied.
    pub(super) fn enter(&mut self, pair: Pair) -> Option<Visit> {
        if self.depth == COMPARISON_DEPTH_MAX {
            self.steps = STEPS_MAX;
        }
        if !self.spend(1) {
            return None;
        }
        match self.verdicts.get_mut(&pair) {
            Some(Verdict::Passed) => return None,
            Some(Verdict::Pending { is_assumed }) => {
                *is_assumed = true;
                return None;
            }
            Some(Verdict::Failed { is_reported }) if *is_reported || self.trials > 0 => {
                self.failures += 1;
                return None;
            }
            // A pair that failed in a trial is compared once more, to report the reasons.
            Some(Verdict::Failed { .. }) | None => {}
        }
        // A verdict takes memory.
        self.spend(3);
        self.verdicts.insert(pair, Verdict::Pending { is_assumed: false });
        self.depth += 1;
        Some(Visit { pair, failures: self.failures, passed: self.passed.len() })
    }

    pub(super) fn leave(&mut self, visit: Visit) {
        self.depth -= 1;
        if self.failures == visit.failures {
            self.verdicts.insert(visit.pair, Verdict::Passed);
            self.passed.push(visit.pair);
            return;
        }
        let failed = Verdict::Failed { is_reported: self.trials == 0 };
        if let Some(Verdict::Pending { is_assumed: true }) =
            self.verdicts.insert(visit.pair, failed)
        {
            for pair in self.passed.drain(visit.passed..) {
                self.verdicts.remove(&pair);
            }
        }
    }

    /// Until the trial ends, failures are not reported and do not count against enclosing pairs.
    pub(super) fn begin_trial(&mut self) -> Trial {
        self.trials += 1;
        Trial { failures: self.failures }
    }

    /// Whether nothing failed in the trial.
    pub(super) fn end_trial(&mut self, trial: Trial) -> bool {
        self.trials -= 1;
        std::mem::replace(&mut self.failures, trial.failures) == trial.failures
    }

    /// Accounts for work. Once it returns false the result is settled, and loops must end.
    pub(super) fn spend(&mut self, steps: usize) -> bool {
        self.steps = self.steps.saturating_add(steps);
        self.steps <= STEPS_MAX
    }

    /// Accounts for hashing or comparing a text.
    pub(super) fn spend_on(&mut self, text: &str) -> bool {
        self.spend(1 + text.len() / 64)
    }

    pub(super) fn push(&mut self, separator: &'static str, step: impl Into<Cow<'a, str>>) {
        self.path.push((separator, step.into()));
    }

    pub(super) fn pop(&mut self) {
        self.path.pop();
    }

    pub(super) fn fail(&mut self, rule: &'static str, message: fmt::Arguments<'_>) {
        self.failures += 1;
        if self.trials == 0 && self.found.len() < INCOMPATIBILITIES_MAX {
            let steps = self.path.iter().map(|(before, step)| format!("{before}{}", excerpt(step)));
            let message = shortened(&message.to_string(), 400);
            self.found.push(Incompatibility { rule, path: steps.collect(), message });
        }
    }

    pub(super) fn finish(mut self) -> Vec<Incompatibility> {
        if self.steps > STEPS_MAX {
            // What was found may be an effect of stopping early.
            self.found.clear();
            self.fail(
                "TOO_COMPLEX",
                format_args!(
                    "the schemas cannot be compared within {STEPS_MAX} steps and \
                     {COMPARISON_DEPTH_MAX} levels"
                ),
            );
        }
        self.found
    }
}
