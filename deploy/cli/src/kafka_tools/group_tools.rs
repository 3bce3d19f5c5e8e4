//! What `kafka-share-groups` and `kafka-streams-groups` have in common: most flags, the list, the
//! deletion of groups, and the report of a failure.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use ottla_client::admin::{Admin, GroupDescription, ListedGroup};
use ottla_client::units::duration_ms;
use ottla_common::kafka_client::ClientError;
use ottla_operations::offset_reset::is_inactive;
use ottla_protocol::error_code::ErrorCode;

use super::client_options::CommonArguments;
use super::consumer_groups::describe::{names, print_columns};
use super::consumer_groups::{ResetFlags, parse_list, print_error};
use super::groups::kind_text;
use super::{AlreadyPrinted, exception_of, exception_with_message, print};
use crate::output::{Misuse, client_error, misuse};

#[derive(Args, Debug)]
pub(super) struct GroupFlags {
    #[command(flatten)]
    pub common: CommonArguments,
    /// List the groups.
    #[arg(long, group = "action")]
    pub list: bool,
    /// Describe groups: their offsets, members or state.
    #[arg(long, group = "action")]
    pub describe: bool,
    /// Delete groups.
    #[arg(long, group = "action")]
    pub delete: bool,
    /// Reset the offsets of groups without members. Needs --dry-run or --execute.
    #[arg(long, group = "action")]
    pub reset_offsets: bool,
    /// Delete offsets of one group.
    #[arg(long, group = "action")]
    pub delete_offsets: bool,
    /// The group to act on; can be given more than once.
    #[arg(long, conflicts_with_all = ["all_groups", "list"])]
    pub group: Vec<String>,
    /// Apply to all groups of this kind.
    #[arg(long, conflicts_with_all = ["list", "delete_offsets"])]
    pub all_groups: bool,
    /// With --describe: the members.
    #[arg(long, conflicts_with_all = ["offsets", "state"])]
    pub members: bool,
    /// With --describe: partitions and their lag; the default.
    #[arg(long, conflicts_with = "state")]
    pub offsets: bool,
    /// With --describe: the state. With --list: the state of all groups, or groups in some states.
    #[arg(long, num_args = 0..=1, default_missing_value = "", value_name = "STATES")]
    pub state: Option<String>,
    /// With --describe: more columns.
    #[arg(long)]
    pub verbose: bool,
    /// Milliseconds that the command may take.
    #[arg(long, default_value_t = 30_000, value_parser = duration_ms)]
    pub timeout: u64,
    #[command(flatten)]
    pub reset: ResetFlags,
}

impl GroupFlags {
    /// Refuses combinations of flags that clap accepts and Kafka's tools do not. Returns the name
    /// of the action.
    pub(super) fn check(&self) -> anyhow::Result<&'static str> {
        let actions = [
            ("list", self.list),
            ("describe", self.describe),
            ("delete", self.delete),
            ("reset-offsets", self.reset_offsets),
            ("delete-offsets", self.delete_offsets),
        ];
        let Some((action, _)) = actions.into_iter().find(|(_, is_given)| *is_given) else {
            return Err(misuse(
                "Command must include exactly one action: --list, --describe, --delete, \
                 --reset-offsets, --delete-offsets.",
            ));
        };
        let reset = &self.reset;
        super::check_options(
            action,
            &[
                ("members", self.members, &["describe"]),
                ("offsets", self.offsets, &["describe"]),
                ("verbose", self.verbose, &["describe"]),
                ("state", self.state.is_some(), &["describe", "list"]),
                ("execute", reset.execute, &["reset-offsets"]),
                ("dry-run", reset.dry_run, &["reset-offsets"]),
                ("export", reset.export, &["reset-offsets"]),
                ("to-…", reset.has_scenario(), &["reset-offsets"]),
            ],
        )?;
        let problem = if self.delete_offsets && self.group.len() != 1 {
            "takes exactly one [group]"
        } else if !self.list && self.group.is_empty() && !self.all_groups {
            "takes one of these options: [group], [all-groups]"
        } else if self.describe && self.state.as_ref().is_some_and(|value| !value.is_empty()) {
            "does not take a value for [state]"
        } else if self.reset_offsets && !reset.dry_run && !reset.execute {
            "takes the option: [execute] or [dry-run]"
        } else {
            return Ok(action);
        };
        Err(misuse(format!("Option [{action}] {problem}")))
    }

    /// Runs `action` within `--timeout`. Prints a failure as Kafka's tools do, and returns whether
    /// there was none.
    pub(super) async fn report(
        &self,
        kind: &str,
        action: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<bool> {
        let error = match tokio::time::timeout(Duration::from_millis(self.timeout), action).await {
            Ok(Ok(())) => return Ok(true),
            Ok(Err(error)) if error.is::<Misuse>() || error.is::<AlreadyPrinted>() => {
                return Err(error);
            }
            Ok(Err(error)) => error,
            Err(_) => anyhow::anyhow!("no response within {} ms (--timeout)", self.timeout),
        };
        let message = match client_error(&error) {
            Some(error @ ClientError::Refused { .. }) => exception_with_message(error),
            _ => format!("{error:#}"),
        };
        print_error(format_args!("Executing {kind} group command failed due to {message}"))?;
        Ok(false)
    }

    /// The groups that `--group` or `--all-groups` name, sorted.
    pub(super) async fn groups(&self, admin: &Admin, kind: &str) -> anyhow::Result<Vec<String>> {
        let groups: BTreeSet<String> = match self.all_groups {
            true => listed(admin, kind).await?.into_iter().map(|group| group.id).collect(),
            false => self.group.iter().cloned().collect(),
        };
        Ok(groups.into_iter().collect())
    }

    /// Runs `--list`. `states` are those that this kind of group has.
    pub(super) async fn print_list(
        &self,
        admin: &Admin,
        kind: &str,
        states: &[&str],
    ) -> anyhow::Result<()> {
        let Some(wanted) = &self.state else {
            return listed(admin, kind).await?.iter().try_for_each(|group| print(&group.id));
        };
        let wanted = parse_list(wanted, "state", states)?;
        let mut rows = vec![names(&["GROUP", "STATE"])];
        for group in listed(admin, kind).await? {
            if wanted.is_empty() || wanted.contains(&group.state.to_lowercase()) {
                rows.push(vec![group.id, group.state]);
            }
        }
        print_columns(&rows, &[15, 0])
    }
}

async fn listed(admin: &Admin, kind: &str) -> anyhow::Result<Vec<ListedGroup>> {
    Ok(admin.list_groups().await?.into_iter().filter(|group| group.kind == kind).collect())
}

/// The state of a group that has members. A group that does not exist can be reset.
pub(super) fn active_state(
    described: Result<GroupDescription, ClientError>,
) -> Result<Option<String>, ClientError> {
    match described {
        Ok(group) => Ok(Some(group.state).filter(|state| !is_inactive(state))),
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Deletes those of `groups` that are of this kind and empty, and prints the result. Returns the
/// deleted ones. `other_kind` words the failure for a group that is not of this kind.
pub(super) async fn delete(
    admin: &Admin,
    kind: &str,
    groups: &[String],
    other_kind: fn(&str) -> String,
) -> anyhow::Result<Vec<String>> {
    // DeleteGroups would delete a group of any kind.
    let known = listed(admin, kind).await?;
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    for group in groups {
        let failure = match known.iter().find(|known| known.id == *group) {
            None => Some(other_kind(group)),
            Some(known) if known.state != "Empty" => Some(format!(
                "org.apache.kafka.common.errors.GroupNotEmptyException: {} group '{group}' is not \
                 EMPTY.",
                kind_text(kind)
            )),
            Some(_) => admin.delete_group(group).await.err().map(|error| exception_of(&error)),
        };
        match failure {
            Some(failure) => failed.push((group, failure)),
            None => deleted.push(group.clone()),
        }
    }
    let quoted = format!("'{}'", deleted.join("', '"));
    if failed.is_empty() {
        print(format_args!("Deletion of requested {kind} groups ({quoted}) was successful."))?;
        return Ok(deleted);
    }
    print_error(format_args!("Deletion of some {kind} groups failed:"))?;
    for (group, failure) in failed {
        print(format_args!("* Group '{group}' could not be deleted due to: {failure}"))?;
    }
    if !deleted.is_empty() {
        // Only one of Kafka's two tools ends the sentence.
        let end = if kind == "streams" { "." } else { "" };
        print(format_args!("\nThese {kind} groups were deleted successfully: {quoted}{end}"))?;
    }
    Ok(deleted)
}
