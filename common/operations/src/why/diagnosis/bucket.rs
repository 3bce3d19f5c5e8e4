//! A bucket that fails: consumers wait for old records, disks fill, and the backup ages.

use super::FACTS_MAX;
use crate::why::answer::{Cause, Finding};
use crate::why::evidence::Evidence;
use crate::why::words::{capital, command};

const NEXT_STEP: &str = "Correct the cause that the brokers name. Until then, they keep on their \
                         disks all that they cannot upload.";

fn finding(sentence: String, problems: &[&String]) -> Finding {
    let mut finding = Finding::of(Cause::Bucket, sentence);
    for problem in problems.iter().take(FACTS_MAX) {
        finding.now(format!("{}.", capital(problem)));
    }
    finding.advise(NEXT_STEP, command("bucket status", &[]))
}

/// The failed reads of the partitions in question.
fn reads(evidence: &Evidence) -> Vec<&String> {
    let names = |problem: &&String| {
        let mut asked = evidence.partitions.iter();
        asked.any(|it| problem.contains(&format!("read {}-{} from", it.topic, it.partition)))
    };
    evidence.bucket.problems.iter().filter(names).collect()
}

pub(super) fn unreadable(evidence: &Evidence) -> Option<Finding> {
    let sentence = "Consumers wait for records that cannot be read from the bucket.";
    let problems = reads(evidence);
    (!problems.is_empty()).then(|| finding(sentence.to_owned(), &problems))
}

pub(super) fn failing(evidence: &Evidence) -> Option<Finding> {
    let problems: Vec<&String> = evidence.bucket.problems.iter().collect();
    let sentence = "Tiered storage or the backup does not work fully.";
    (!problems.is_empty() && reads(evidence).is_empty())
        .then(|| finding(sentence.into(), &problems))
}
