//! The regular expressions with which clients select topics (KIP-848) and transactional IDs.

use std::fmt::Write as _;

use regex::{Regex, RegexBuilder};

/// Bytes of a pattern.
const LENGTH_MAX: usize = 4096;

/// Bytes of a pattern after compilation.
const COMPILED_SIZE_MAX: usize = 1024 * 1024;

/// Compiles a regular expression that has to match a whole name: that of a topic or a transactional
/// id. The syntax is that of RE2, as far as Rust's `regex` supports it. The compiled size is
/// bounded, and matching takes linear time.
///
/// # Errors
/// The syntax error, in one line.
pub fn compile(pattern: &str) -> Result<Regex, String> {
    if pattern.len() > LENGTH_MAX {
        return Err(format!("longer than {LENGTH_MAX} bytes"));
    }
    let pattern = quotes_escaped(pattern);
    // Compiles the pattern alone first: otherwise `a)|(b` would be valid within the group.
    regex_of(&pattern)?;
    regex_of(&format!("^(?:{pattern})$"))
}

fn regex_of(pattern: &str) -> Result<Regex, String> {
    let mut builder = RegexBuilder::new(pattern);
    let size = COMPILED_SIZE_MAX;
    builder.size_limit(size).dfa_size_limit(size).build().map_err(|error| {
        let text = error.to_string();
        let last = text.lines().last().unwrap_or_default();
        last.trim_start_matches("error: ").trim_end_matches('.').to_owned()
    })
}

/// Replaces `\Q…\E`, which quotes the text in between and which `regex` lacks, with escapes.
fn quotes_escaped(pattern: &str) -> String {
    let mut result = String::with_capacity(pattern.len());
    let mut chars = pattern.chars().peekable();
    while let Some(c) = chars.next() {
        match (c, chars.peek()) {
            ('\\', Some('Q')) => {
                chars.next();
                let rest: String = chars.clone().collect();
                let (quoted, _) = rest.split_once("\\E").unwrap_or((&rest, ""));
                result.push_str(&regex::escape(quoted));
                let end = quoted.chars().count() + if rest.contains("\\E") { 2 } else { 0 };
                chars.by_ref().take(end).for_each(drop);
            }
            // Consumes both characters of an escape, so that `\\Q` does not start a quote.
            ('\\', Some(next)) => {
                let _ = write!(result, "\\{next}");
                chars.next();
            }
            _ => result.push(c),
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regular_expressions_match_whole_names() {
        for (pattern, name, fits) in [
            ("fo.*", "foo", true),
            ("oo", "foo", false),
            ("a|b", "ab", false),
            ("^foo$", "foo", true),
            ("(?i)FOO", "foo", true),
            ("[[:alpha:]]+", "foo", true),
            (r"\Qa.b\E.", "a.bc", true),
            (r"\Qa.b\E.", "axbc", false),
            (r"\Qa+", "a+", true),
            (r"\d", "5", true),
            ("(?<n>foo)", "foo", true),
            ("", "", true),
        ] {
            assert_eq!(compile(pattern).unwrap().is_match(name), fits, "{pattern} {name}");
        }
    }

    #[test]
    fn invalid_and_huge_regular_expressions_are_refused() {
        for pattern in ["[", "(", ")(", "(?=a)b", "*", r"\h", "(a{999}){999}", "a)|(b"] {
            assert!(compile(pattern).is_err(), "{pattern}");
        }
        assert!(compile(&"x".repeat(LENGTH_MAX + 1)).is_err());
    }
}
