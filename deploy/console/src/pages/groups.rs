//! The list of groups.

use maud::{Html, html};
use ottla_operations::why::Subject;

use crate::failure::Outcome;
use crate::history::Metric;
use crate::snapshot::GroupRow;
use crate::ui::frame::Page;
use crate::ui::icons::Icon;
use crate::ui::listing::{Listing, digits, unlabelled, words};
use crate::ui::plot::Plotter;
use crate::ui::{self, Tone};
use crate::visit::Visit;
use crate::{links, text};

const TOPICS_NAMED_MAX: usize = 2;

pub(super) fn state(group: &GroupRow) -> Html {
    match group.state.as_str() {
        _ if group.is_rebalancing() => ui::status(Tone::Warning, "Rebalancing"),
        _ if group.is_not_ready() => ui::status(Tone::Warning, "Not ready"),
        "Stable" => ui::status(Tone::Good, "Stable"),
        "" => ui::unknown(),
        state => ui::status(Tone::Neutral, state),
    }
}

pub(super) fn behind(group: &GroupRow) -> Html {
    match group.behind_ms {
        Some(..1_000) => html! { span.faint { "< 1 s" } },
        Some(ms) => html! { "≈ " (text::duration(ms)) },
        None => ui::unknown(),
    }
}

pub(super) fn page(visit: &Visit) -> Outcome<Page> {
    super::check_snapshot(visit)?;
    let snapshot = visit.snapshot();
    let groups = &snapshot.groups;
    let mut listing = Listing::new(visit, "-lag");
    let key: &dyn Fn(&GroupRow) -> i64 = match listing.sort {
        "members" => &|it| it.members.unwrap_or(0) as i64,
        "lag" => &|it| it.lag.unwrap_or(-1),
        "behind" => &|it| it.behind_ms.unwrap_or(-1),
        _ => &|_| 0,
    };
    let filter = listing.filter();
    let selected = listing.select(groups.len(), &|index| {
        filter.matches(&groups[index].id).then(|| key(&groups[index]))
    });
    let problem = |id: &str| {
        let mut problems = visit.problems().iter();
        problems.find(|it| matches!(&it.subject, Subject::Group(other) if other == id))
    };
    let plotter = Plotter::for_sparklines(visit);
    let rows = html! {
        @for group in selected.into_iter().map(|index| &groups[index]) {
            @let topics = group.topics();
            tr data-key=(group.id) {
                td { (ui::link(&links::group(&group.id), &group.id)) }
                td {
                    @match problem(&group.id) {
                        Some(problem) => a href=(links::why(&problem.subject)) {
                            (ui::status(Tone::Warning, &problem.title))
                        },
                        None => (state(group)),
                    }
                }
                td.faint { (ui::name(&group.kind)) }
                td.list {
                    @for name in topics.iter().take(TOPICS_NAMED_MAX) {
                        a.tag href=(links::topic(name)) { (text::shortened(name, 32)) }
                    }
                    @if topics.len() > TOPICS_NAMED_MAX {
                        span.faint { "+" (topics.len() - TOPICS_NAMED_MAX) }
                    }
                }
                td.num { (ui::number(group.members.map(|count| count as i64))) }
                td.num { (behind(group)) }
                td.num { (ui::number(group.lag)) }
                td.trend { (plotter.sparkline(Metric::GroupLag, &group.id)) }
            }
        }
    };
    let columns = [
        words("Group").by("name"),
        words("State"),
        words("Protocol"),
        words("Topics"),
        digits("Members").by("members"),
        digits("Behind").by("behind"),
        digits("Lag").by("lag"),
        unlabelled("Trend"),
    ];
    let topic = snapshot.topics.iter().find(|topic| !topic.is_internal());
    let consume = visit.command("consume").argument(topic.map_or("greetings", |it| it.name()));
    let consume = consume.flag("--group", "my-app").text();
    let body = html! {
        @for warning in &snapshot.group_warnings { (ui::note(Tone::Warning, warning)) }
        @if groups.is_empty() {
            (ui::empty(Icon::Group, "No groups yet", "Consumers create them.", Some(&consume)))
        } @else {
            (listing.toolbar("Filter groups", html! {}))
            (listing.table("Groups", &columns, rows))
        }
    };
    Ok(Page::new("Groups", body))
}
