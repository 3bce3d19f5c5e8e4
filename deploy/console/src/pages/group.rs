//! A group: its lag over time, its offsets, its members and its configs.

use maud::{Html, html};
use ottla_client::admin::{ConfigResource, GroupMember, TaskIds};
use ottla_common::types::TopicPartition;
use ottla_operations::why::Subject;

use super::groups::{behind, state};
use crate::failure::Outcome;
use crate::history::{EventKind, Metric};
use crate::snapshot::GroupRow;
use crate::ui::frame::Page;
use crate::ui::icons::Icon;
use crate::ui::listing::{Listing, digits, unlabelled, words};
use crate::ui::plot::{Plotter, range_picker};
use crate::ui::{self, Tone};
use crate::visit::Visit;
use crate::{links, text};

const TABS: [(&str, &str); 3] = [("Offsets", ""), ("Members", "members"), ("Configs", "configs")];
/// The plot of incoming records adds up a series for each topic.
const PLOTTED_TOPICS_MAX: usize = 100;
/// Shorter waits are the usual time between two commits.
const WAIT_SHOWN_FROM_MS: i64 = 10_000;

pub(super) async fn page(visit: &Visit, id: &str, tab: &str) -> Outcome<Page> {
    let group = visit.snapshot().group(id).ok_or_else(|| visit.missing("group", id))?;
    let tabs = super::tabs(&links::group(id), &TABS, tab)?;
    let members: Outcome<Vec<GroupMember>> = match visit.admin().await {
        _ if group.members == Some(0) => Ok(Vec::new()),
        Ok(admin) => admin.describe_group(id).await.map(|it| it.members).map_err(Into::into),
        Err(failure) => Err(failure),
    };
    let content = match tab {
        "members" => ui::part(members.map(|members| member_table(visit, &members))),
        "configs" => ui::part(super::configs::table(visit, ConfigResource::group(id)).await),
        _ => offsets(visit, group, members.as_deref().unwrap_or_default()),
    };
    let subject = Subject::Group(id.to_owned());
    let partitions = text::count_of(group.positions.len(), "partition");
    let body = html! {
        (super::overview::problems_of(visit, &subject))
        dl.figures {
            (ui::figure("Lag", ui::number(group.lag), ""))
            (ui::figure("Behind", behind(group), "of writes"))
            (ui::figure("Members", ui::number(group.members.map(|count| count as i64)), ""))
            (ui::figure("Topics", html! { (group.topics().len()) }, &partitions))
            (ui::figure("Protocol", ui::name(&group.kind), ""))
        }
        (plots(visit, group))
        (tabs)
        (content)
    };
    let change = |kind| links::change(kind, &[("group", id)]);
    let actions = html! {
        (range_picker(visit))
        (ui::why_button(&subject))
        (ui::action(visit, "button", "Delete", &change("delete-group")))
        (ui::action(visit, "button primary", "Reset offsets", &change("reset-offsets")))
    };
    Ok(Page { badges: state(group), actions, is_still: tab == "configs", ..Page::new(id, body) })
}

fn plots(visit: &Visit, group: &GroupRow) -> Html {
    let plotter = Plotter::new(visit).marking(EventKind::Rebalance, Some(&group.id));
    let topics = group.topics();
    html! {
        div.plots {
            (plotter.plot("Lag", text::compact, &[plotter.line("", Metric::GroupLag, &group.id)]))
            @if topics.len() <= PLOTTED_TOPICS_MAX {
                @let line = plotter.sum("In", Metric::TopicRecordsIn, &topics);
                (plotter.plot("Records in its topics", text::rate, &[line]))
            }
        }
    }
}

fn offsets(visit: &Visit, group: &GroupRow, members: &[GroupMember]) -> Html {
    let positions = &group.positions;
    let is_queue = group.is_share_group();
    if positions.is_empty() {
        let hint = if is_queue {
            "The group has not fetched yet."
        } else {
            "The group has committed none."
        };
        return ui::empty(Icon::Group, "No offsets", hint, None);
    }
    let mut listing = Listing::new(visit, "name");
    let is_by_lag = listing.sort == "lag";
    let key = |index: usize| Some(if is_by_lag { positions[index].lag.unwrap_or(-1) } else { 0 });
    // A delayed record keeps the start offset of a share group still.
    let stalled_tone = if is_queue { Tone::Neutral } else { Tone::Warning };
    let rows = html! {
        @for at in listing.select(positions.len(), &key)
            .into_iter().map(|index| &positions[index]) {
            @let (topic, number) = (&*at.partition.topic, at.partition.partition);
            @let waited_ms = visit.snapshot().at_ms - at.moved_at_ms;
            @let next = links::with(&links::topic(topic), &[
                ("partition", &number.to_string()),
                ("q", &format!("offset>={}", at.committed)),
                ("order", "oldest"),
            ]);
            tr data-key=(at.partition) {
                td { (ui::link(&links::topic(topic), topic)) }
                td.num { (number) }
                td { (owners(members, &at.partition)) }
                td {
                    @let gap = at.log.start.map(|start| start - at.committed);
                    @let lost = visit.snapshot().losses.of(&group.id, &at.partition, gap);
                    @if let Some(lost @ 1..) = lost {
                        (ui::status(Tone::Bad, &format!("Lost {}", text::count_of(lost, "offset"))))
                        " "
                    }
                    @if waited_ms >= WAIT_SHOWN_FROM_MS {
                        (ui::status(
                            stalled_tone,
                            &format!("Stalled for {}", text::duration(waited_ms)),
                        ))
                    } @else if at.lag == Some(0) {
                        (ui::status(Tone::Good, "Caught up"))
                    } @else if at.lag.is_some() && group.members != Some(0) {
                        (ui::status(Tone::Good, "Reading"))
                    } @else {
                        (ui::unknown())
                    }
                }
                td.num {
                    a href=(next) title="Show the records from here on" {
                        (text::count(at.committed))
                    }
                }
                td.num { (ui::number(at.log.end)) }
                td.num { (ui::number(at.lag)) }
                td.trend {
                    (ui::meter(
                        at.lag.unwrap_or(0) as f64 / group.lag.unwrap_or(0).max(1) as f64,
                        Tone::Neutral,
                    ))
                }
            }
        }
    };
    let columns = [
        words("Topic").by("name"),
        digits("Partition"),
        words("Client"),
        words("Progress"),
        digits(if is_queue { "Start offset" } else { "Committed" }),
        digits("End offset"),
        digits("Lag").by("lag"),
        unlabelled("Share of the lag"),
    ];
    listing.table("Offsets", &columns, rows)
}

/// The client that reads a partition. In a share group, several members may.
fn owners(members: &[GroupMember], partition: &TopicPartition) -> Html {
    let mut owners = members.iter().filter(|member| member.assignment.contains(partition));
    let Some(first) = owners.next() else { return ui::unknown() };
    let more = owners.count();
    html! {
        (ui::name(&first.client_id))
        @if more > 0 { span.faint { " +" (more) } }
    }
}

/// `active 0_0, 0_1 · standby 0_2`, for a member of a streams group.
fn tasks(member: &GroupMember) -> Option<String> {
    let tasks = &member.streams.as_ref()?.tasks;
    let roles =
        [("active", &tasks.active), ("standby", &tasks.standby), ("warm-up", &tasks.warmup)];
    let texts = roles
        .into_iter()
        .filter(|(_, ids)| !ids.is_empty())
        .map(|(role, ids)| format!("{role} {}", TaskIds::names(ids).join(", ")));
    Some(texts.collect::<Vec<_>>().join(" · "))
}

/// `orders 0, 1 · payments 2`.
fn assignment(partitions: &[TopicPartition]) -> String {
    let mut sorted = partitions.to_vec();
    sorted.sort();
    let topics = sorted.chunk_by(|a, b| a.topic == b.topic).map(|of_topic| {
        let numbers: Vec<String> = of_topic.iter().map(|it| it.partition.to_string()).collect();
        format!("{} {}", of_topic[0].topic, numbers.join(", "))
    });
    topics.collect::<Vec<_>>().join(" · ")
}

fn member_table(visit: &Visit, members: &[GroupMember]) -> Html {
    if members.is_empty() {
        return ui::empty(Icon::Group, "No members", "No consumer of this group is running.", None);
    }
    let mut listing = Listing::new(visit, "name");
    let rows = html! {
        @for member in listing.select(members.len(), &|_| Some(0))
            .into_iter().map(|at| &members[at]) {
            @let why = links::why(&Subject::Client(member.client_id.clone()));
            tr data-key=(member.id) {
                td { (ui::link(&why, &member.client_id)) }
                td.data { (ui::name(member.host.trim_start_matches('/'))) }
                td.data { (ui::name(member.instance_id.as_deref().unwrap_or(&member.id))) }
                td.num { (member.assignment.len()) }
                td {
                    @let assigned = tasks(member).unwrap_or_else(|| assignment(&member.assignment));
                    @if !assigned.is_empty() { (ui::name(&assigned)) }
                }
            }
        }
    };
    let columns = [
        words("Client"),
        words("Host"),
        words("Member"),
        digits("Partitions"),
        words("Assignment"),
    ];
    listing.table("Members", &columns, rows)
}
