//! The first page: problems, then figures, plots, and what is busiest.

use maud::{Html, html};
use ottla_operations::why::Subject;

use crate::failure::Outcome;
use crate::history::{EventKind, Metric, cluster_or_broker};
use crate::links;
use crate::problems::Problem;
use crate::text::{self, count, count_of};
use crate::ui::frame::Page;
use crate::ui::icons::Icon;
use crate::ui::listing::{digits, table, unlabelled, words};
use crate::ui::plot::{Plotter, range_picker};
use crate::ui::{self, Tone};
use crate::visit::Visit;

const PROBLEMS_SHOWN_MAX: usize = 8;
const TOP_ROWS: usize = 6;

pub(super) fn page(visit: &Visit) -> Outcome<Page> {
    super::check_snapshot(visit)?;
    let snapshot = visit.snapshot();
    let totals = &snapshot.totals;
    let up = snapshot.brokers.iter().filter(|broker| broker.address.is_some()).count();
    let brokers = format!("of {} up", snapshot.brokers.len());
    let partitions = count_of(totals.partitions, "partition");
    let lag = format!("lag {}", text::compact(totals.lag as f64));
    let body = html! {
        @if visit.observed.outage.is_none() { (problems(visit.problems())) }
        dl.figures {
            (ui::figure("Brokers", html! { (up) }, &brokers))
            (ui::figure("Topics", html! { (count(totals.topics as i64)) }, &partitions))
            (ui::figure("Groups", html! { (count(snapshot.groups.len() as i64)) }, &lag))
            (ui::figure("Records in", ui::amount(totals.flow.records_in, text::rate), ""))
            (ui::figure("On disk", ui::size(totals.size_bytes), ""))
        }
        @if totals.topics == 0 {
            (super::topics::none_yet(visit))
        } @else {
            (plots(visit))
            div.columns { (busiest_topics(visit)) (lagging_groups(visit)) (busiest_clients(visit)) }
        }
    };
    Ok(Page { actions: range_picker(visit), ..Page::new("Overview", body) })
}

fn problems(problems: &[Problem]) -> Html {
    html! {
        ul.problems aria-label="Problems" {
            @if problems.is_empty() {
                li.good {
                    (Icon::Check)
                    b { "No problems" }
                    p { "All brokers are up, all partitions are in sync, and no group is stuck." }
                    a.button href=(links::why(&Subject::Cluster)) { "Check in depth" }
                }
            }
            @for problem in problems.iter().take(PROBLEMS_SHOWN_MAX) { (problem_row(problem)) }
            @if problems.len() > PROBLEMS_SHOWN_MAX {
                li.neutral {
                    (Icon::Info)
                    b { "And more" }
                    p { (count_of(problems.len() - PROBLEMS_SHOWN_MAX, "further problem")) "." }
                    a.button href="/groups" { "Groups" }
                }
            }
        }
    }
}

fn problem_row(problem: &Problem) -> Html {
    let tone = if problem.is_outage { Tone::Bad } else { Tone::Warning };
    html! {
        li.(tone.class()) {
            (Icon::Alert)
            b { (problem.title) }
            p { (ui::message(&problem.sentence)) }
            @if let Some(page) = &problem.page { a.button href=(page) { "Show" } }
            @else { (ui::why_button(&problem.subject)) }
        }
    }
}

/// The problems of one topic or group, for the top of its page.
pub(super) fn problems_of(visit: &Visit, subject: &Subject) -> Html {
    html! {
        ul #problems .problems data-live aria-label="Problems" {
            @for problem in visit.problems().iter().filter(|it| it.subject == *subject) {
                (problem_row(problem))
            }
        }
    }
}

fn plots(visit: &Visit) -> Html {
    let cluster = cluster_or_broker(None);
    let plotter = Plotter::new(visit).marking(EventKind::Election, None);
    let line = |label, metric| plotter.line(label, metric, &cluster);
    let records = plotter.plot("Records", text::rate, &[line("In", Metric::RecordsIn)]);
    let bytes = match visit.snapshot().has_traffic {
        true => {
            let lines = [line("In", Metric::BytesIn), line("Out", Metric::BytesOut)];
            plotter.plot("Throughput", text::byte_rate, &lines)
        }
        false => plotter.plot("On disk", text::size, &[line("Size", Metric::Size)]),
    };
    let lag = [line("All groups", Metric::Lag)];
    let lag = plotter.marking(EventKind::Rebalance, None).plot("Lag", text::compact, &lag);
    html! { div.plots { (records) (bytes) (lag) } }
}

/// The indexes of the largest values, in one pass.
fn largest(count: usize, value: &dyn Fn(usize) -> Option<f64>) -> Vec<usize> {
    let mut top: Vec<(f64, usize)> = Vec::new();
    for index in 0..count {
        let Some(value) = value(index) else { continue };
        if top.len() < TOP_ROWS || value > top[TOP_ROWS - 1].0 {
            top.insert(top.partition_point(|(other, _)| *other >= value), (value, index));
            top.truncate(TOP_ROWS);
        }
    }
    top.into_iter().map(|(_, index)| index).collect()
}

fn busiest_topics(visit: &Visit) -> Html {
    let topics = &visit.snapshot().topics;
    let rate = |index: usize| (!topics[index].is_internal()).then_some(topics[index].steady_rate);
    let plotter = Plotter::for_sparklines(visit);
    let rows = html! {
        @for topic in largest(topics.len(), &rate).into_iter().map(|index| &topics[index]) {
            tr {
                td.fill { (ui::link(&links::topic(topic.name()), topic.name())) }
                td.trend { (plotter.sparkline(Metric::TopicRecordsIn, topic.name())) }
                td.num { (ui::amount(topic.flow.records_in, text::rate)) }
            }
        }
    };
    let columns = [words("Topic"), unlabelled("Trend"), digits("Records in")];
    let all = html! { a href="/topics?sort=-rate" { "All topics" } };
    ui::section("Busiest topics", all, table("Busiest topics", &columns, rows))
}

fn lagging_groups(visit: &Visit) -> Html {
    let groups = &visit.snapshot().groups;
    let lag = |index: usize| Some(groups[index].lag.unwrap_or(0) as f64);
    let plotter = Plotter::for_sparklines(visit);
    let rows = html! {
        @for group in largest(groups.len(), &lag).into_iter().map(|index| &groups[index]) {
            tr {
                td.fill { (ui::link(&links::group(&group.id), &group.id)) }
                td.trend { (plotter.sparkline(Metric::GroupLag, &group.id)) }
                td.num { (ui::number(group.lag)) }
            }
        }
        @if groups.is_empty() { tr { td.faint colspan="3" { "No group has consumed yet." } } }
    };
    let columns = [words("Group"), unlabelled("Trend"), digits("Lag")];
    let all = html! { a href="/groups" { "All groups" } };
    ui::section("Largest lag", all, table("Largest lag", &columns, rows))
}

fn busiest_clients(visit: &Visit) -> Html {
    let snapshot = visit.snapshot();
    let rate = |bytes: u64| ui::amount(Some(bytes as f64), text::byte_rate);
    let rows = html! {
        @for client in snapshot.clients.iter().take(TOP_ROWS) {
            tr {
                td.fill {
                    (ui::link(&links::why(&Subject::Client(client.name.clone())), &client.name))
                }
                td.num { (rate(client.produced_bytes_per_second)) }
                td.num { (rate(client.consumed_bytes_per_second)) }
            }
        }
        @if snapshot.clients.is_empty() { tr { td.faint colspan="3" { "No client is active." } } }
    };
    let columns = [words("Client"), digits("Writes"), digits("Reads")];
    html! {
        @if snapshot.has_traffic {
            (ui::section("Busiest clients", html! {}, table("Busiest clients", &columns, rows)))
        }
    }
}
