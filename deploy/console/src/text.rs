//! Numbers, sizes, times and shell commands as text for people. Pure.

use std::fmt::Write as _;

use ottla_common::quantities::duration_text;
pub(crate) use ottla_common::quantities::{count_of, size_text as size};
pub(crate) use ottla_common::text::is_unprintable;
use ottla_common::text::printable;

pub(crate) fn count(number: i64) -> String {
    ottla_common::quantities::count_text(number)
}

/// Clamps negative values to 0.
pub(crate) fn duration(ms: i64) -> String {
    duration_text(ms.max(0).unsigned_abs())
}

/// `12.3k`: at most three digits.
pub(crate) fn compact(value: f64) -> String {
    let units = ["", "k", "M", "G", "T"];
    let mut value = if value >= 10.0 { value.round() } else { value };
    let mut step = 0;
    while value >= 999.5 && step + 1 < units.len() {
        (value, step) = (value / 1000.0, step + 1);
    }
    let digits = if value < 99.95 { format!("{value:.1}") } else { format!("{value:.0}") };
    format!("{}{}", digits.strip_suffix(".0").unwrap_or(&digits), units[step])
}

pub(crate) fn byte_rate(bytes: f64) -> String {
    size(bytes) + "/s"
}

pub(crate) fn rate(value: f64) -> String {
    compact(value) + "/s"
}

/// `2026-01-31T12:00:00.000Z`; `None` beyond the year 9999.
pub(crate) fn utc(ms: i64) -> Option<String> {
    jiff::Timestamp::from_millisecond(ms).ok().map(|time| format!("{time:.3}"))
}

/// A name with its control characters escaped, cut in the middle to `length` characters.
pub(crate) fn shortened(name: &str, length: usize) -> String {
    let name = printable(name);
    let all = if name.len() <= length { 0 } else { name.chars().count() };
    if all <= length {
        return name.into_owned();
    }
    let head: String = name.chars().take(length / 2).collect();
    let tail: String = name.chars().skip(all - (length - 1) / 2).collect();
    format!("{head}…{tail}")
}

/// A message of a library as a sentence.
pub(crate) fn sentence(message: &str) -> String {
    let mut characters = message.chars();
    let first = characters.next().map(|first| first.to_uppercase().to_string());
    let end = if message.ends_with(['.', '?', '!']) { "" } else { "." };
    format!("{}{}{end}", first.unwrap_or_default(), characters.as_str())
}

/// One word for a shell.
pub(crate) fn shell_word(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.,:/=@+%".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    if !word.chars().any(is_unprintable) {
        return format!("'{}'", word.replace('\'', r"'\''"));
    }
    let mut quoted = String::from("$'");
    for c in word.chars() {
        match c {
            '\n' => quoted.push_str(r"\n"),
            '\'' | '\\' => quoted.extend(['\\', c]),
            _ if is_unprintable(c) => c.to_string().bytes().for_each(|byte| {
                let _ = write!(quoted, r"\x{byte:02x}");
            }),
            _ => quoted.push(c),
        }
    }
    quoted + "'"
}

/// A call of `ottla`.
pub(crate) struct CommandLine {
    start: String,
    arguments: Vec<String>,
    flags: String,
}

impl CommandLine {
    /// `start` is taken as it is.
    pub(crate) fn new(start: String) -> Self {
        Self { start, arguments: Vec::new(), flags: String::new() }
    }

    pub(crate) fn argument(mut self, argument: &str) -> Self {
        self.arguments.push(argument.to_owned());
        self
    }

    /// Leaves the flag out if the value is empty.
    pub(crate) fn flag(mut self, flag: &str, value: &str) -> Self {
        if !value.is_empty() {
            let separator = if value.starts_with('-') { '=' } else { ' ' };
            let _ = write!(self.flags, " {flag}{separator}{}", shell_word(value));
        }
        self
    }

    pub(crate) fn switch(mut self, flag: &str, is_on: bool) -> Self {
        if is_on {
            let _ = write!(self.flags, " {flag}");
        }
        self
    }

    pub(crate) fn text(&self) -> String {
        let Self { start, arguments, flags } = self;
        let words: String = arguments.iter().map(|word| format!(" {}", shell_word(word))).collect();
        match arguments.iter().any(|word| word.len() > 1 && word.starts_with('-')) {
            true => format!("{start}{flags} --{words}"),
            false => format!("{start}{words}{flags}"),
        }
    }
}

/// The records in a range of offsets. Compaction and transaction markers leave fewer.
pub(crate) fn records_at_most(offsets: i64) -> String {
    match offsets {
        0 => "no records".to_owned(),
        1 => "at most 1 record".to_owned(),
        _ => format!("at most {} records", count(offsets)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_for_people() {
        assert_eq!(count(i64::MIN), "-9,223,372,036,854,775,808");
        assert_eq!(
            [0.0, 0.26, 12.4, 999.6, 12_345.0].map(compact),
            ["0", "0.3", "12", "1k", "12.3k"]
        );
        assert_eq!([999.0, 1_500_000.0].map(size), ["999 B", "1.5 MB"]);
        assert_eq!(
            [-5, 1_500, 90_000, 604_800_000].map(duration),
            ["0 ms", "1.5 s", "90 s", "7 days"]
        );
        assert_eq!(utc(1).as_deref(), Some("1970-01-01T00:00:00.001Z"));
        assert_eq!(utc(i64::MAX), None);
    }

    #[test]
    fn long_names_are_cut_in_the_middle() {
        assert_eq!(shortened("ääääää", 6), "ääääää");
        assert_eq!(shortened("abcdefghij", 7), "abc…hij");
        assert!(!shortened("a\u{202e}b", 20).contains('\u{202e}'));
    }

    #[test]
    fn a_shell_reads_each_word_back() {
        for word in ["plain", "", "it's $(x) `y` \\", "two\nlines '\\ \u{202e}\u{1b}", "*"] {
            let script = format!("printf %s {}", shell_word(word));
            let output = std::process::Command::new("bash").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8(output.stdout).unwrap(), word);
        }
    }

    #[test]
    fn a_name_with_a_dash_is_not_taken_for_a_flag() {
        let line = CommandLine::new("ottla groups reset".to_owned()).argument("-g");
        assert_eq!(line.flag("--to", "-5").text(), "ottla groups reset --to=-5 -- -g");
    }
}
