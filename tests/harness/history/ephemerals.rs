//! Checks ephemeral nodes: every member must show those of living sessions and none of ended
//! sessions. `Session` and `Ephemerals` entries describe the end of the run, so their position in
//! the history does not matter.

use std::collections::{BTreeMap, BTreeSet};

use super::{Entry, HistoryOp, Outcome};

/// Describes every violation.
pub fn problems(history: &[Entry]) -> Vec<String> {
    let mut owners = BTreeMap::new();
    // Only an acknowledged create must have left a node; any other may or may not have.
    let mut certain = BTreeSet::new();
    let mut lives = BTreeMap::new();
    for entry in history {
        match &entry.op {
            HistoryOp::CreateEphemeral { session } => {
                owners.insert(entry.key.as_str(), *session);
                if entry.outcome == Outcome::Ok {
                    certain.insert(entry.key.as_str());
                }
            }
            HistoryOp::Session { session, lives: is_alive } => {
                lives.insert(*session, *is_alive);
            }
            _ => {}
        }
    }
    let mut problems = Vec::new();
    for entry in history {
        let HistoryOp::Ephemerals { paths } = &entry.op else { continue };
        let member = &entry.key;
        let there: BTreeSet<&str> = paths.iter().map(String::as_str).collect();
        for path in &there {
            match owners.get(path).map(|session| lives.get(session)) {
                Some(Some(true)) => {}
                Some(Some(false)) => {
                    problems.push(format!("{member}: {path} was left behind by its session"));
                }
                Some(None) => problems.push(format!("{member}: {path} has an unknown session")),
                None => problems.push(format!("{member}: no client created {path}")),
            }
        }
        for (path, session) in &owners {
            let must_be = certain.contains(path) && lives.get(session) == Some(&true);
            if must_be && !there.contains(path) {
                problems.push(format!("{member}: {path} is gone, but its session is alive"));
            }
        }
    }
    problems
}
