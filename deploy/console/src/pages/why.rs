//! The answer of `why`: one sentence, the evidence with times, and the next step.

use maud::{Html, html};
use ottla_operations::why::{self, Finding, Subject, Verdict, WhyOptions};

use crate::failure::Outcome;
use crate::links;
use crate::ui::frame::Page;
use crate::ui::icons::Icon;
use crate::ui::{self, Tone};
use crate::visit::Visit;

pub(super) async fn page(visit: &Visit, subject: Subject) -> Outcome<Page> {
    let answer = why::explain(&visit.admin().await?, &subject, &WhyOptions::default()).await;
    let (kind, name, within) = match &subject {
        Subject::Group(name) => ("group", Some(name), links::group(name)),
        Subject::Topic(name) => ("topic", Some(name), links::topic(name)),
        Subject::Client(name) => ("client", Some(name), "/".to_owned()),
        Subject::Cluster => ("cluster", None, "/".to_owned()),
    };
    let command =
        name.into_iter().fold(visit.command(&format!("why {kind}")), |it, name| it.argument(name));
    let body = html! {
        div.answers {
            (finding(visit, answer.verdict, &answer.finding))
            @for also in &answer.also { (finding(visit, Verdict::Problem, also)) }
            @for spot in &answer.blind_spots { (ui::note(Tone::Neutral, spot)) }
            p.faint { "Checked at " (ui::time(answer.at_ms, "clock")) ". In a terminal:" }
            (ui::command(&command.text()))
        }
    };
    let title = name.map_or("Why? The cluster".to_owned(), |name| format!("Why? {name}"));
    let parent = name.filter(|_| within != "/").map(|name| (name.clone(), within.clone()));
    let actions = html! { a.button href=(links::why(&subject)) { "Check again" } };
    Ok(Page { within, parent, actions, is_still: true, ..Page::new(&title, body) })
}

fn finding(visit: &Visit, verdict: Verdict, finding: &Finding) -> Html {
    let (tone, icon, title) = match verdict {
        Verdict::Problem => (Tone::Warning, Icon::Alert, "Problem"),
        Verdict::NothingWrong => (Tone::Good, Icon::Check, "Nothing is wrong"),
        Verdict::CannotTell => (Tone::Neutral, Icon::Why, "Cannot tell"),
    };
    // Without the address it would go to whichever cluster the terminal knows.
    let command = finding.command.as_deref().map(|line| match line.strip_prefix("ottla ") {
        Some(words) if !words.starts_with("coordinator ") => visit.command(words).text(),
        _ => line.to_owned(),
    });
    let has_step =
        finding.next_step.is_some() || finding.command.is_some() || finding.record.is_some();
    html! {
        article.answer {
            header.(tone.class()) {
                h2 { (icon) (finding.cause.map_or(title, |cause| cause.title())) }
                p { (ui::message(&finding.sentence)) }
            }
            @if !finding.evidence.is_empty() {
                section {
                    h3 { "Evidence" }
                    ol.evidence {
                        @for fact in &finding.evidence {
                            li {
                                span.faint {
                                    @match fact.at_ms {
                                        Some(at) => (ui::time(at, "clock")), None => "now"
                                    }
                                }
                                p { (ui::message(&fact.text)) }
                            }
                        }
                    }
                }
            }
            @if has_step {
                section {
                    h3 { "Next step" }
                    @if let Some(step) = &finding.next_step {
                        p { (ui::with_flags(&ui::message(step))) }
                    }
                    @if let Some(command) = &command { (ui::command(command)) }
                    @if let Some(at) = &finding.record {
                        a.button.primary href=(links::record(&at.topic, at.partition, at.offset)) {
                            "Show the record"
                        }
                    }
                }
            }
        }
    }
}
