//! Checks sequential nodes: numbers are unique, no acknowledged node is lost, and a number is
//! higher than all that were known when it was requested.

use std::collections::BTreeSet;

use super::{Entry, HistoryOp, Outcome, by_key};

/// Describes every violation.
pub fn problems(history: &[Entry]) -> Vec<String> {
    let made = by_key(history, |entry| match (&entry.op, entry.outcome) {
        (HistoryOp::CreateSequential { number }, Outcome::Ok) => Some(*number),
        _ => None,
    });
    let there = by_key(history, |entry| match &entry.op {
        HistoryOp::Numbers { numbers } => Some(numbers.iter().copied().collect::<BTreeSet<u64>>()),
        _ => None,
    });
    let mut problems = Vec::new();
    for (parent, mut made) in made {
        let mut numbers = BTreeSet::new();
        for (_, number) in &made {
            if !numbers.insert(*number) {
                problems.push(format!("{parent}: two nodes have the number {number}"));
            }
        }
        for (_, there) in there.get(parent).into_iter().flatten() {
            let missing: Vec<_> = numbers.difference(there).collect();
            if let Some(first) = missing.first() {
                let count = missing.len();
                problems
                    .push(format!("{parent}: {count} numbers are missing, the first is {first}"));
            }
        }
        // Goes through the requests in the order in which they were sent. `highest` is the highest
        // number whose response had arrived by then.
        made.sort_by_key(|(entry, _)| entry.start_ns);
        let mut answered: Vec<(u64, u64)> =
            made.iter().map(|(entry, number)| (entry.end_ns, *number)).collect();
        answered.sort_unstable();
        let mut answered = answered.into_iter().peekable();
        let mut highest = None;
        for (entry, number) in &made {
            while let Some((_, known)) = answered.next_if(|(end_ns, _)| *end_ns < entry.start_ns) {
                highest = highest.max(Some(known));
            }
            if Some(*number) < highest {
                let known = highest.unwrap_or_default();
                problems.push(format!("{parent}: number {number} was assigned after {known}"));
            }
        }
    }
    problems
}
