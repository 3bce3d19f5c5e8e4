//! The form of a change, and its plan. Declaring a field returns the field's value.

use futures_util::future::BoxFuture;
use maud::{Html, html};
use ottla_common::http::Parameters;
use ottla_common::text::printable;

use crate::failure::{Failure, FailureKind, Outcome};

pub(super) struct Plan {
    /// What changes, from what, to what.
    pub effects: Vec<[String; 3]>,
    pub warning: Option<String>,
    pub command: String,
    pub run: BoxFuture<'static, Outcome<Done>>,
}

pub(super) struct Done {
    pub message: String,
    /// The URL of the page that shows the result.
    pub next: String,
}

pub(super) fn effect(what: &str, before: &str, after: &str) -> [String; 3] {
    [what, before, after].map(str::to_owned)
}

#[derive(Clone, Copy, Default)]
pub(super) struct Field<'a> {
    name: &'a str,
    label: &'a str,
    hint: &'a str,
    default: &'a str,
    is_required: bool,
}

pub(super) fn field<'a>(name: &'a str, label: &'a str) -> Field<'a> {
    Field { name, label, ..Field::default() }
}

impl<'a> Field<'a> {
    pub(super) fn hint(self, hint: &'a str) -> Self {
        Self { hint, ..self }
    }

    pub(super) fn starting_with(self, default: &'a str) -> Self {
        Self { default, ..self }
    }

    pub(super) fn required(self) -> Self {
        Self { is_required: true, ..self }
    }
}

#[derive(Default)]
pub(super) struct Form {
    /// What was posted, or else the parameters of the URL.
    input: Parameters,
    pub title: String,
    /// The label of the button.
    pub verb: &'static str,
    /// Where Cancel leads.
    pub back: String,
    pub is_dangerous: bool,
    pub fields: Vec<Html>,
    /// The label of the first required field that is empty.
    missing: Option<String>,
    /// What must be typed to confirm the change.
    confirmation: Option<String>,
}

const CONFIRM: &str = "confirm";
const STATE: &str = "state";

impl Form {
    pub(super) fn new(input: Parameters) -> Self {
        Self { input, ..Self::default() }
    }

    pub(super) fn begin(&mut self, title: &str, verb: &'static str, back: &str) {
        (self.title, self.verb, self.back) = (title.to_owned(), verb, back.to_owned());
    }

    fn value(&mut self, field: Field<'_>) -> String {
        let value = self.input.get(field.name).unwrap_or(field.default);
        if field.is_required && value.trim().is_empty() {
            self.missing.get_or_insert_with(|| field.label.to_lowercase());
        }
        value.to_owned()
    }

    fn add(&mut self, field: Field<'_>, control: Html) {
        let Field { label, hint, .. } = field;
        let markup = html! {
            label.field { span { (label) } (control) @if !hint.is_empty() { small { (hint) } } }
        };
        self.fields.push(markup);
    }

    pub(super) fn note(&mut self, text: &str) {
        self.fields.push(html! { p { (crate::ui::message(text)) } });
    }

    /// One line, as it was typed.
    pub(super) fn exact(&mut self, field: Field<'_>) -> String {
        let value = self.value(field);
        let control = html! {
            input name=(field.name) value=(value) required[field.is_required] autocomplete="off"
                spellcheck="false";
        };
        self.add(field, control);
        value
    }

    /// One line, without the blanks around it.
    pub(super) fn text(&mut self, field: Field<'_>) -> String {
        self.exact(field).trim().to_owned()
    }

    /// Its value is never sent back.
    pub(super) fn password(&mut self, field: Field<'_>) -> String {
        let control =
            html! { input type="password" name=(field.name) required autocomplete="new-password"; };
        self.add(field, control);
        self.value(field.required())
    }

    /// Browsers send every line end as CR LF, and drop a line feed right after the tag.
    pub(super) fn area(&mut self, field: Field<'_>, rows: u8) -> String {
        let value = self.value(field).replace("\r\n", "\n");
        let control = html! {
            textarea name=(field.name) rows=(rows) required[field.is_required] spellcheck="false" {
                "\n" (value)
            }
        };
        self.add(field, control);
        value
    }

    /// Each choice is a value and its label. The first one applies unless another is chosen.
    pub(super) fn choice(&mut self, field: Field<'_>, choices: &[(&str, &str)]) -> String {
        let value = self.value(field);
        let is_given = self.input.get(field.name).is_some() || !value.is_empty();
        let value = if is_given { &value } else { choices.first().map_or("", |it| it.0) };
        let control = html! {
            select name=(field.name) {
                @for (choice, label) in choices {
                    option value=(choice) selected[*choice == value] { (printable(label)) }
                }
                @if choices.iter().all(|it| it.0 != value) {
                    option value=(value) selected { (printable(value)) }
                }
            }
        };
        self.add(field, control);
        value.to_owned()
    }

    pub(super) fn check(&mut self, field: Field<'_>) -> bool {
        let is_on = self.input.flag(field.name);
        let markup = html! {
            label.check {
                input type="checkbox" name=(field.name) value="true" checked[is_on]; (field.label)
            }
        };
        self.fields.push(markup);
        is_on
    }

    /// Whether what the form edits has changed since the form was last rendered.
    pub(super) fn is_outdated(&mut self, fingerprint: u64) -> bool {
        let digest = fingerprint.to_string();
        self.fields.push(html! { input type="hidden" name=(STATE) value=(digest); });
        self.input.get(STATE).is_some_and(|seen| seen != digest)
    }

    /// Asks for the name of what is deleted. A link cannot fill it in.
    pub(super) fn confirm(&mut self, name: &str) {
        let name = printable(name).trim().to_owned();
        let markup = html! {
            label.field {
                span { "Type " code { (name) } " to confirm" }
                input name=(CONFIRM) required[!name.is_empty()] autocomplete="off"
                    spellcheck="false";
            }
        };
        self.fields.push(markup);
        (self.is_dangerous, self.confirmation) = (true, Some(name));
    }

    pub(super) fn check_confirmation(&self) -> Outcome<()> {
        match &self.confirmation {
            Some(name) if self.input.get(CONFIRM).map(str::trim) != Some(name) => {
                Err(Failure::invalid(&format!("nothing was changed: type {name} to confirm")))
            }
            _ => Ok(()),
        }
    }

    /// Call it after the last field.
    pub(super) fn complete(&self) -> Outcome<()> {
        match &self.missing {
            Some(label) => {
                Err(Failure::new(FailureKind::Incomplete, &format!("enter the {label}")))
            }
            None => Ok(()),
        }
    }
}

/// `None` for an empty text.
pub(super) fn number(label: &str, text: &str, least: i32) -> Outcome<Option<i32>> {
    match text.parse() {
        _ if text.is_empty() => Ok(None),
        Ok(number) if number >= least => Ok(Some(number)),
        _ => Err(Failure::invalid(&format!("{label}: {text} is not a number from {least} on"))),
    }
}

/// Lines of `KEY=VALUE`.
pub(super) fn pairs(text: &str) -> Outcome<Vec<(&str, &str)>> {
    let mut pairs = Vec::new();
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let wrong = || Failure::invalid(&format!("expected KEY=VALUE, not {line}"));
        pairs.push(line.split_once('=').ok_or_else(wrong)?);
    }
    Ok(pairs)
}
