//! Changes of groups and transactions.

use futures_util::FutureExt;
use ottla_client::units::time_ms;
use ottla_common::clock::wall_time_ms;
use ottla_common::types::TopicPartition;
use ottla_operations::offset_reset::{self, Movement, OffsetKind, Target};

use super::form::{Done, Form, Plan, effect, field, number};
use crate::failure::{Failure, FailureKind, Outcome};
use crate::links;
use crate::text::{count, count_of, utc};
use crate::visit::Visit;

const TARGETS: [(&str, &str); 5] = [
    ("earliest", "The first record"),
    ("latest", "The end"),
    ("time", "A time"),
    ("offset", "An offset"),
    ("shift", "A number of offsets forward or back"),
];
const HAS_MEMBERS: &str = "The group has members. Stop its consumers first.";
const IS_A_TIME: &str = "no partition has that offset; for a Unix time, choose \"A time\" and \
                         put @ before the number";

/// The target, and the same as the value of `--to`.
fn target(kind: &str, value: &str) -> Outcome<(Target, String)> {
    let whole = || value.parse::<i64>().map_err(|_| format!("{value} is not a whole number"));
    Ok(match kind {
        "earliest" | "latest" if !value.is_empty() => {
            return Err(Failure::invalid("the first record and the end take no value"));
        }
        "earliest" => (Target::Earliest, kind.to_owned()),
        "latest" => (Target::Latest, kind.to_owned()),
        _ if value.is_empty() => {
            return Err(Failure::new(FailureKind::Incomplete, "enter the value"));
        }
        "time" => {
            let at_ms = time_ms(value, wall_time_ms())?;
            (Target::Time(at_ms), utc(at_ms).unwrap_or(format!("@{at_ms}")))
        }
        "offset" => (Target::Offset(whole()?), whole()?.max(0).to_string()),
        "shift" => (Target::Shift(whole()?), format!("{:+}", whole()?)),
        _ => return Err(Failure::invalid(&format!("offsets cannot be set to {kind}"))),
    })
}

pub(super) async fn reset_offsets(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let id = visit.parameter("group").to_owned();
    let group = visit.snapshot().group(&id).ok_or_else(|| visit.missing("group", &id))?;
    form.begin(&format!("Reset offsets of {id}"), "Reset offsets", &links::group(&id));
    let offset_kind =
        if group.is_share_group() { OffsetKind::Start } else { OffsetKind::Committed };
    if group.is_share_group() {
        form.note("Records after the new offsets are delivered again, also finished ones.");
    }
    let mut topics = vec![("", "All with committed offsets")];
    topics.extend(group.topics().into_iter().map(|name| (name, name)));
    let topic = form.choice(field("topic", "Topic"), &topics);
    let partition = form.text(field("partition", "Partition").hint("Empty for all of the topic."));
    let kind = form.choice(field("to", "Move to"), &TARGETS);
    let hint =
        "A time such as 2h ago or 2026-01-31T12:00Z, an offset, or a number such as +1 or -100.";
    let value = form.text(field("value", "Value").hint(hint));
    let ((target, to), admin) = (target(&kind, &value)?, visit.admin().await?);
    let committed = offset_kind.read(&admin, &id).await?;
    let (names, selection): (Vec<TopicPartition>, _) =
        match (topic.as_str(), number("partition", &partition, 0)?) {
            ("", None) => (committed.keys().cloned().collect(), String::new()),
            ("", Some(_)) => return Err(Failure::invalid("choose the topic of the partition")),
            (name, Some(number)) => {
                (vec![TopicPartition::new(name, number)], format!("{name}:{number}"))
            }
            (name, None) => {
                let numbers = 0..visit.topic(name)?.metadata.partitions_count();
                (numbers.map(|number| TopicPartition::new(name, number)).collect(), name.to_owned())
            }
        };
    if names.is_empty() {
        return Err(Failure::invalid("the group has no committed offsets"));
    }
    let offsets = offset_reset::target_offsets(&admin, &names, target, &committed).await?;
    target.check_not_a_time(&offsets).map_err(|_| Failure::invalid(IS_A_TIME))?;
    let before =
        |name: &TopicPartition| committed.get(name).map(|at| count(*at)).unwrap_or_default();
    let effects =
        offsets.iter().map(|(name, at)| [name.to_string(), before(name), count(*at)]).collect();
    let command =
        visit.command("groups reset").argument(&id).flag("--topic", &selection).flag("--to", &to);
    let movement = Movement::of(&admin, &committed, &offsets).await;
    let mut notes = vec![format!("With these offsets the group {movement}.")];
    notes.extend(target.deviation(&offsets).map(|text| format!("Partition {text}.")));
    notes.extend((group.members > Some(0)).then(|| HAS_MEMBERS.to_owned()));
    let warning = Some(notes.join(" "));
    let run = async move {
        if !offset_reset::is_inactive(&offset_reset::group_state(&admin, &id).await?) {
            return Err(Failure::invalid(HAS_MEMBERS));
        }
        offset_kind.set(&admin, &id, &offsets).await?;
        let message = format!("Reset {} of group {id}", count_of(offsets.len(), "offset"));
        Ok(Done { message, next: links::group(&id) })
    };
    Ok(Plan {
        effects,
        warning,
        command: command.switch("--execute", true).text(),
        run: run.boxed(),
    })
}

pub(super) async fn delete(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let id = visit.parameter("group").to_owned();
    let group = visit.snapshot().group(&id).ok_or_else(|| visit.missing("group", &id))?;
    form.begin(&format!("Delete group {id}"), "Delete group", &links::group(&id));
    form.note(if group.is_share_group() {
        "Its members will start where share.auto.offset.reset says. This cannot be undone."
    } else {
        "Its consumers will start where their auto.offset.reset says. This cannot be undone."
    });
    form.confirm(&id);
    let effects =
        vec![effect(&id, &count_of(group.positions.len(), "committed offset"), "deleted")];
    let warning = (group.members > Some(0)).then(|| HAS_MEMBERS.to_owned());
    let (command, admin) =
        (visit.command("groups delete").argument(&id).text(), visit.admin().await?);
    let run = async move {
        admin.delete_group(&id).await?;
        Ok(Done { message: format!("Deleted group {id}"), next: "/groups".to_owned() })
    };
    Ok(Plan { effects, warning, command, run: run.boxed() })
}

pub(super) async fn abort_transaction(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let (id, admin) = (visit.parameter("id").to_owned(), visit.admin().await?);
    let described = admin.describe_transaction(&id).await?;
    form.begin(&format!("Abort the transaction of {id}"), "Abort", &links::transaction(&id));
    form.note("Its records are discarded, and its producer must start again.");
    form.confirm(&id);
    if described.state != "Ongoing" {
        return Err(Failure::invalid("the transaction is no longer open"));
    }
    let open = format!("open in {}", count_of(described.partitions.len(), "partition"));
    let effects = vec![effect(&id, &open, "aborted")];
    let command = visit.command("transactions abort").argument(&id).text();
    let run = async move {
        admin.fence_producer(&id).await?;
        Ok(Done {
            message: format!("Aborted the transaction of {id}"),
            next: links::transaction(&id),
        })
    };
    Ok(Plan { effects, warning: None, command, run: run.boxed() })
}
