//! Empties a topic: deletes the records of every partition, and keeps the topic.

use futures_util::FutureExt;
use ottla_client::admin::{Admin, ConfigResource};
use ottla_common::kafka_client::ClientError;
use ottla_common::mirror::status::LinkStatus;
use ottla_common::types::TopicPartition;
use ottla_operations::{configs, mirror};
use ottla_protocol::error_code::ErrorCode;

use super::form::{Done, Form, Plan, effect};
use crate::failure::{Failure, FailureKind, Outcome};
use crate::links;
use crate::text::{count_of, records_at_most};
use crate::visit::Visit;

/// The offset that stands for the high watermark in DeleteRecords.
const END: i64 = -1;
const NAMED_PARTITIONS_MAX: usize = 20;

pub(super) async fn empty(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let name = visit.parameter("topic").to_owned();
    let topic = visit.topic(&name)?;
    if topic.is_guarded() {
        let reason = format!("topic {name} cannot be emptied: it is internal to the brokers");
        return Err(Failure::invalid(&reason));
    }
    check_not_mirrored(&visit.snapshot().mirrors, &name)?;
    let admin = visit.admin().await?;
    if is_compact_only(&admin, &name).await {
        return Err(compact_only(&name));
    }
    form.begin(&format!("Empty topic {name}"), "Empty topic", &links::topic(&name));
    form.note("Deletes all records, including those that arrive before you confirm.");
    form.note("The records do not go to the trash. The topic, its configs and end offsets stay.");
    form.note("An open transaction loses the records it has written, and can still commit.");
    form.confirm(&name);
    let effects = topic.logs.iter().enumerate().map(|(number, log)| {
        let before = log.offsets().map_or("unknown".to_owned(), records_at_most);
        effect(&format!("Partition {number}"), &before, "empty")
    });
    let mut warnings = vec!["This cannot be undone.".to_owned()];
    if !topic.groups.is_empty() {
        let groups = count_of(topic.groups.len(), "group");
        warnings.push(format!("The topic is read by {groups}. Unread records are deleted too."));
    }
    if topic.offline > 0 {
        let partitions = count_of(topic.offline, "offline partition");
        warnings.push(format!("{partitions} cannot be emptied."));
    }
    let command = visit.command("topics trim").argument(&name).flag("--before", "end").text();
    let (effects, warning) = (effects.collect(), Some(warnings.join(" ")));
    Ok(Plan { effects, warning, command, run: delete_records(admin, name).boxed() })
}

/// A mirror does not copy deleted records again, so a later promotion would lack them.
fn check_not_mirrored(links: &[LinkStatus], name: &str) -> Outcome<()> {
    match mirror::find_topic(links, name).filter(|(_, topic)| !topic.state.is_open()) {
        Some((link, _)) => Err(Failure::invalid(&format!(
            "topic {name} cannot be emptied: it is a copy made by mirror {}, which would not copy \
             the records again. Promote the topic first, or empty it at the source",
            link.name
        ))),
        None => Ok(()),
    }
}

/// False if the user may not read the configs. The brokers then refuse the deletion themselves.
async fn is_compact_only(admin: &Admin, name: &str) -> bool {
    let entries = configs::describe(admin, ConfigResource::topic(name)).await.unwrap_or_default();
    let policy = entries.into_iter().find(|entry| entry.name == "cleanup.policy");
    let policy = policy.and_then(|entry| entry.value).unwrap_or_default();
    policy.contains("compact") && !policy.contains("delete")
}

fn compact_only(name: &str) -> Failure {
    Failure::invalid(&format!(
        "topic {name} cannot be emptied: its cleanup.policy is compact. Set it to compact,delete \
         first, which also turns on retention, or write tombstones"
    ))
}

async fn delete_records(admin: Admin, name: String) -> Outcome<Done> {
    // The snapshot may lack partitions that were just added.
    admin.cluster().refresh(&[&name]).await?;
    let partitions = 0..admin.cluster().topic(&name).await?.partitions_count();
    let ends: Vec<_> =
        partitions.map(|number| (TopicPartition::new(name.as_str(), number), END)).collect();
    let results = admin.delete_records(&ends).await.into_iter();
    let failed = results.filter_map(|(at, result)| Some((at.partition, result.err()?)));
    check_emptied(&name, ends.len(), failed.collect())?;
    Ok(Done { message: format!("Emptied topic {name}"), next: links::topic(&name) })
}

/// After a timeout the records may be gone all the same, so a failure only counts as unconfirmed.
fn check_emptied(name: &str, total: usize, mut failed: Vec<(i32, ClientError)>) -> Outcome<()> {
    failed.sort_by_key(|(partition, _)| *partition);
    let Some((_, first)) = failed.first() else { return Ok(()) };
    let all_have =
        |code| failed.len() == total && failed.iter().all(|(_, error)| error.code() == Some(code));
    if all_have(ErrorCode::PolicyViolation) {
        return Err(compact_only(name));
    }
    if all_have(ErrorCode::TopicAuthorizationFailed) {
        let reason = format!("nothing was deleted: you need the Delete permission on topic {name}");
        return Err(Failure::new(FailureKind::Denied, &reason));
    }
    let named = failed.iter().take(NAMED_PARTITIONS_MAX);
    let mut named: Vec<String> = named.map(|(partition, _)| partition.to_string()).collect();
    if failed.len() > NAMED_PARTITIONS_MAX {
        named.push(format!("and {} more", failed.len() - NAMED_PARTITIONS_MAX));
    }
    Err(Failure::unavailable(&format!(
        "emptied {} of {} of topic {name}. {} {} may still contain records. First error: {first}",
        total - failed.len(),
        count_of(total, "partition"),
        if failed.len() == 1 { "Partition" } else { "Partitions" },
        named.join(", "),
    )))
}

#[cfg(test)]
mod tests {
    use ottla_common::mirror::MirrorState;
    use ottla_common::mirror::status::MirrorTopicStatus;

    use super::*;

    fn report(total: usize, partitions: &[i32], code: ErrorCode) -> String {
        let error = || ClientError::check(|| "orders".to_owned(), code, None::<&str>).unwrap_err();
        let failed = partitions.iter().map(|partition| (*partition, error())).collect();
        check_emptied("orders", total, failed).unwrap_err().message
    }

    #[test]
    fn a_partial_failure_names_the_partitions_that_remain() {
        assert!(check_emptied("orders", 3, Vec::new()).is_ok());
        let message = report(3, &[2, 0], ErrorCode::RequestTimedOut);
        let expected = "Emptied 1 of 3 partitions of topic orders. Partitions 0, 2 may still";
        assert!(message.starts_with(expected), "{message}");
        let many: Vec<i32> = (0..50).collect();
        assert!(report(50, &many, ErrorCode::RequestTimedOut).contains("19, and 30 more"));
    }

    #[test]
    fn a_mirrors_copy_cannot_be_emptied_until_it_is_promoted() {
        for (state, is_allowed) in [(MirrorState::Mirroring, false), (MirrorState::Promoted, true)]
        {
            let topic = MirrorTopicStatus { name: "orders".into(), state, ..Default::default() };
            let links = [LinkStatus { topics: vec![topic], ..Default::default() }];
            assert_eq!(check_not_mirrored(&links, "orders").is_ok(), is_allowed);
            assert!(check_not_mirrored(&links, "other").is_ok());
        }
    }

    #[test]
    fn nothing_was_deleted_only_if_every_partition_was_refused() {
        let denied = ErrorCode::TopicAuthorizationFailed;
        assert!(report(2, &[0, 1], denied).starts_with("Nothing was deleted"));
        assert!(report(2, &[1], denied).starts_with("Emptied 1 of 2"));
        assert!(report(1, &[0], ErrorCode::PolicyViolation).contains("cleanup.policy is compact"));
    }
}
