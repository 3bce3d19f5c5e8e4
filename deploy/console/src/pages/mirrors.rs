//! The mirrors of other clusters, each with its progress, its verdicts, its topics and the next
//! step.

use maud::{Html, html};
use ottla_common::mirror::comparison::MirrorVerdict;
use ottla_common::mirror::status::LinkStatus;
use ottla_operations::mirror::{LinkComparison, Phase, Progress, next_step};

use crate::failure::Outcome;
use crate::limits::PAGE_ROWS;
use crate::ui::frame::Page;
use crate::ui::icons::Icon;
use crate::ui::listing::{digits, table, words};
use crate::ui::{self, Tone};
use crate::visit::Visit;
use crate::{links, text};

const NOTES_MAX: usize = 10;

pub(super) fn page(visit: &Visit) -> Outcome<Page> {
    super::check_snapshot(visit)?;
    let mirrors = &visit.snapshot().mirrors;
    let create = visit.command("mirror create old --from HOST:PORT").text();
    let hint =
        "Ottla’s brokers can copy another cluster. Viewing that needs Describe on the cluster.";
    let body = html! {
        @if mirrors.is_empty() { (ui::empty(Icon::Mirror, "No mirrors", hint, Some(&create))) }
        @for link in mirrors { (one(visit, link)) }
    };
    Ok(Page::new("Mirrors", body))
}

fn state(progress: &Progress) -> Html {
    let tone = match progress.phase {
        Phase::Stopped | Phase::Unreachable => Tone::Bad,
        Phase::Paused | Phase::FailedOver => Tone::Warning,
        Phase::CaughtUp if progress.verdict != MirrorVerdict::Equal => {
            return ui::status(Tone::Warning, "Not safe to move");
        }
        Phase::CaughtUp | Phase::Promoted => tone_of(progress.verdict),
        Phase::Copying | Phase::Draining | Phase::Empty => Tone::Neutral,
    };
    ui::status(tone, &capitalized(progress.phase.word()))
}

fn tone_of(verdict: MirrorVerdict) -> Tone {
    match verdict {
        MirrorVerdict::Equal => Tone::Good,
        MirrorVerdict::Unknown => Tone::Warning,
        MirrorVerdict::Different => Tone::Bad,
    }
}

fn capitalized(word: &str) -> String {
    let (first, rest) = word.split_at(1);
    first.to_uppercase() + rest
}

fn verdicts(comparison: &LinkComparison) -> Html {
    let shown = |verdict: Option<MirrorVerdict>| match verdict {
        Some(verdict) => ui::status(tone_of(verdict), &capitalized(verdict.word())),
        None => ui::status(Tone::Neutral, "Not copied"),
    };
    html! {
        dl.figures {
            @for (aspect, verdict) in &comparison.aspects {
                @let label = capitalized(aspect.word()).replace("Acls", "ACLs");
                (ui::figure(&label, shown(*verdict), ""))
            }
        }
        @for mismatch in comparison.mismatches.iter().take(NOTES_MAX) {
            @let tone = if mismatch.is_passing { Tone::Neutral } else { tone_of(mismatch.verdict) };
            @let word = capitalized(mismatch.verdict.word());
            (ui::note(tone, &format!("{word}: {}", mismatch.reason)))
        }
    }
}

fn gauge(progress: &Progress) -> Html {
    html! { span.gauge { (ui::meter(progress.share, Tone::Neutral)) (progress.percent()) " %" } }
}

fn time(ms: Option<u64>) -> Html {
    ms.map_or_else(ui::unknown, |ms| html! { (text::duration(ms as i64)) })
}

fn rate(progress: &Progress) -> Html {
    ui::amount(Some(progress.bytes_per_second as f64), text::byte_rate)
}

fn one(visit: &Visit, link: &LinkStatus) -> Html {
    let (progress, next) = (Progress::of_link(link), next_step(link));
    let missing = text::count_of(progress.missing as usize, "offset");
    let partitions = format!("of {}", text::count_of(progress.partitions, "partition"));
    let groups = format!("of {}", text::count_of(link.groups.len(), "group"));
    let body = html! {
        dl.figures {
            (ui::figure("Copied", gauge(&progress), &partitions))
            (ui::figure("Lag", ui::number(Some(progress.lag as i64)), ""))
            (ui::figure("Rate", rate(&progress), ""))
            (ui::figure("Time left", time(progress.time_left_ms), ""))
            (ui::figure("Age of offsets", time(link.offsets_age_ms), &groups))
        }
        (verdicts(&LinkComparison::of(link)))
        @if progress.missing > 0 {
            (ui::note(Tone::Bad, &format!("The open topics lack {missing} of the source.")))
        }
        (ui::note(Tone::Neutral, &format!("Next: {}", next.text)))
        (ui::command(&visit.command(&next.command).text()))
        @if !link.topics.is_empty() { (topics(link)) }
    };
    let title = format!("{} from {}", link.name, link.settings.bootstrap.join(","));
    ui::section(&text::shortened(&title, 120), state(&progress), body)
}

/// Those that need attention first.
fn topics(link: &LinkStatus) -> Html {
    let mut all: Vec<_> = link.topics.iter().map(|it| (it, Progress::of_topic(link, it))).collect();
    all.sort_by_key(|(_, progress)| progress.phase);
    let rows = html! {
        @for (topic, progress) in all.iter().take(PAGE_ROWS) {
            tr data-key=(topic.name) {
                td { (ui::link(&links::topic(&topic.name), &topic.name)) }
                td { (state(progress)) }
                td { (gauge(progress)) }
                td.num { (ui::number(Some(topic.lag as i64))) }
                td.num { (rate(progress)) }
                td.num { (time(progress.time_left_ms)) }
                td.num { (ui::number(Some(topic.direct_producers.len() as i64))) }
            }
        }
    };
    let columns = [
        words("Topic"),
        words("State"),
        words("Copied"),
        digits("Lag"),
        digits("Rate"),
        digits("Time left"),
        digits("Producers at the source"),
    ];
    html! {
        (table("Mirrored topics", &columns, rows))
        @if all.len() > PAGE_ROWS {
            p.faint { "And " (text::count_of(all.len() - PAGE_ROWS, "more topic")) "." }
        }
    }
}
