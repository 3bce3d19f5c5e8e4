//! Healing and the controller's plans, on the page of the brokers.

use maud::{Html, html};
use ottla_common::cluster_tree::PlanState;
use ottla_moves::requests::{MoveReply, PlanReport};
use ottla_operations::healing::{details, summary};
use ottla_operations::moves::progress_text;

use crate::text;
use crate::ui::listing::{table, words};
use crate::ui::{self, Tone};

/// How many plans are shown after their end.
const ENDED_MAX: usize = 5;

const TITLE: &str = "Healing and moves";

pub(super) fn section(moves: Option<&Result<MoveReply, String>>) -> Html {
    let reply = match moves {
        None => return html! {},
        Some(Ok(reply)) => reply,
        Some(Err(error)) => {
            let words = format!("The controller has not answered: {}", ui::message(error));
            return ui::section(TITLE, html! {}, ui::note(Tone::Warning, &words));
        }
    };
    let (running, ended): (Vec<_>, Vec<_>) =
        reply.plans.iter().rev().partition(|report| report.plan.is_running());
    let rows = html! {
        @for report in running.iter().chain(ended.iter().take(ENDED_MAX)) { (row(report)) }
    };
    let columns = [words("Plan"), words("State"), words("Began"), words("Progress")];
    let body = html! {
        (ui::note(Tone::Neutral, &format!("Healing: {}.", summary(reply))))
        @for detail in details(&reply.healing) {
            (ui::note(Tone::Warning, &text::sentence(&detail)))
        }
        @for report in &running {
            @for obstacle in report.obstacles() {
                @let words = format!("{} waits: {obstacle}", report.plan.goal);
                (ui::note(Tone::Warning, &text::sentence(&words)))
            }
        }
        @if !reply.plans.is_empty() { (table("Plans", &columns, rows)) }
    };
    ui::section(TITLE, html! {}, body)
}

fn row(report: &PlanReport) -> Html {
    let is_waiting = report.moving == 0 && !report.obstacles().is_empty();
    let (state, progress) = match &report.plan.state {
        PlanState::Running if is_waiting => (ui::status(Tone::Warning, "Waiting"), None),
        PlanState::Running => (ui::status(Tone::Neutral, "In progress"), None),
        PlanState::Done => (ui::status(Tone::Good, "Complete"), None),
        PlanState::Cancelled(reason) => {
            (ui::status(Tone::Neutral, "Cancelled"), Some(text::sentence(reason)))
        }
    };
    html! {
        tr {
            td { (text::sentence(&report.plan.goal.title()).trim_end_matches('.')) }
            td { (state) }
            td { (ui::time(report.plan.started_at_ms, "date")) }
            td { (progress.unwrap_or_else(|| progress_text(report))) }
        }
    }
}
