//! The parts that pages are made of. Maud escapes all text, and the only markup that is passed on
//! unescaped was rendered here.

pub(crate) mod assets;
pub(crate) mod frame;
pub(crate) mod icons;
pub(crate) mod json;
pub(crate) mod listing;
pub(crate) mod plot;

use maud::{Html, html};
use ottla_common::text::printable;
use ottla_operations::why::Subject;

use crate::failure::{Failure, FailureKind, Outcome};
use crate::visit::Visit;
use crate::{links, text};
use icons::Icon;

const NAME_CHARACTERS_MAX: usize = 60;
const MESSAGE_CHARACTERS_MAX: usize = 2_000;

/// What a colour says. It always comes with a word.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    Good,
    Warning,
    Bad,
    Neutral,
}

impl Tone {
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Warning => "warning",
            Self::Bad => "bad",
            Self::Neutral => "neutral",
        }
    }
}

pub(crate) fn joined(pieces: &[Html]) -> Html {
    html! { @for piece in pieces { (piece) } }
}

pub(crate) fn status(tone: Tone, word: &str) -> Html {
    html! { span.status.(tone.class()) { (printable(word)) } }
}

pub(crate) fn tag(word: &str) -> Html {
    html! { span.tag { (text::shortened(word, NAME_CHARACTERS_MAX)) } }
}

/// A name that someone else has chosen.
pub(crate) fn name(name: &str) -> Html {
    let short = text::shortened(name, NAME_CHARACTERS_MAX);
    html! {
        @if name.is_empty() { i.faint { "empty" } }
        @else if short == name { (name) }
        @else { span title=(text::shortened(name, MESSAGE_CHARACTERS_MAX)) { (short) } }
    }
}

/// A text that may contain such names.
pub(crate) fn message(message: &str) -> String {
    text::shortened(message, MESSAGE_CHARACTERS_MAX)
}

pub(crate) fn link(href: &str, label: &str) -> Html {
    html! { a.name href=(href) { (name(label)) } }
}

pub(crate) fn unknown() -> Html {
    html! { span.faint { "–" } }
}

pub(crate) fn number(number: Option<i64>) -> Html {
    match number {
        None => unknown(),
        Some(0) => html! { span.faint { "0" } },
        Some(number) => html! { (text::count(number)) },
    }
}

pub(crate) fn amount(value: Option<f64>, format: fn(f64) -> String) -> Html {
    match value {
        None => unknown(),
        Some(0.0) => html! { span.faint { (format(0.0)) } },
        Some(value) => html! { (format(value)) },
    }
}

pub(crate) fn size(bytes: Option<i64>) -> Html {
    amount(bytes.map(|bytes| bytes as f64), text::size)
}

/// A time in UTC, which the script turns into local time. `style` is `clock`, `date` or `exact`.
pub(crate) fn time(ms: i64, style: &str) -> Html {
    let Some(utc) = text::utc(ms).filter(|_| ms >= 0) else { return unknown() };
    let shown = if style == "clock" { utc.get(11..19).unwrap_or(&utc) } else { &utc };
    html! { time datetime=(utc) data-style=(style) { (shown) } }
}

/// A share from 0 to 1 as a bar. SVG, because the security policy forbids inline styles.
pub(crate) fn meter(share: f64, tone: Tone) -> Html {
    html! {
        svg.meter.(tone.class()) aria-hidden="true" {
            rect width=(format!("{:.1}%", share.clamp(0.0, 1.0) * 100.0)) height="100%" rx="3" {}
        }
    }
}

pub(crate) fn figure(label: &str, value: Html, note: &str) -> Html {
    html! {
        div.figure { dt { (label) } dd { (value) @if !note.is_empty() { " " small { (note) } } } }
    }
}

pub(crate) fn fact(label: &str, value: Html) -> Html {
    html! { div { dt { (label) } dd { (value) } } }
}

pub(crate) fn section(title: &str, aside: Html, body: Html) -> Html {
    html! { section.block { div.block-head { h2 { (title) } (aside) } (body) } }
}

pub(crate) fn copy_button(label: &str, copied: &str) -> Html {
    html! {
        button.icon-button type="button" data-copy=(copied) aria-label=(label) title=(label) {
            (Icon::Copy)
        }
    }
}

/// A line must not break after the dashes of a flag.
pub(crate) fn with_flags(text: &str) -> Html {
    html! {
        @for word in text.split_inclusive(' ') {
            @if word.starts_with("--") && word.len() <= 32 { span.unbroken { (word) } }
            @else { (word) }
        }
    }
}

pub(crate) fn command(line: &str) -> Html {
    html! {
        div.command {
            code { (with_flags(&printable(line))) }
            (copy_button("Copy the command", line))
        }
    }
}

/// A page without data, with the command that fills it.
pub(crate) fn empty(icon: Icon, title: &str, hint: &str, line: Option<&str>) -> Html {
    html! {
        div.empty {
            div.empty-icon { (icon) }
            h2 { (title) }
            p { (message(hint)) }
            @if let Some(line) = line { (command(line)) }
        }
    }
}

pub(crate) fn note(tone: Tone, words: &str) -> Html {
    let icon = if tone == Tone::Neutral { Icon::Info } else { Icon::Alert };
    html! { div.note.(tone.class()) { (icon) p { (message(words)) } } }
}

pub(crate) fn failure(failure: &Failure) -> Html {
    let (icon, title) = match failure.kind {
        FailureKind::NotFound => (Icon::Search, "Not found"),
        FailureKind::Denied => (Icon::Lock, "Not allowed"),
        FailureKind::Invalid | FailureKind::Incomplete => (Icon::Alert, "Invalid request"),
        FailureKind::Unavailable => (Icon::Alert, "Not available"),
    };
    empty(icon, title, &failure.message, None)
}

/// A part of a page, or why it is missing. The rest of the page stays.
pub(crate) fn part(part: Outcome<Html>) -> Html {
    part.unwrap_or_else(|error| failure(&error))
}

/// A link to a change; nothing in a read-only console. `class` is `button`, `button primary`,
/// `button danger` or `row-action`.
pub(crate) fn action(visit: &Visit, class: &str, label: &str, href: &str) -> Html {
    html! { @if visit.options.allows_changes { a class=(class) href=(href) { (label) } } }
}

pub(crate) fn why_button(subject: &Subject) -> Html {
    html! { a.button href=(links::why(subject)) { (Icon::Why) "Why?" } }
}

/// Each tab is a label and a URL. `class` is `tabs` or `segments`.
pub(crate) fn tabs(class: &str, label: &str, tabs: &[(&str, String)], current: usize) -> Html {
    html! {
        nav class=(class) aria-label=(label) {
            @for (index, (label, href)) in tabs.iter().enumerate() {
                a href=(href) aria-current=[(index == current).then_some("page")] { (label) }
            }
        }
    }
}
