//! Java's regular expressions and replacements, for the rules that map names. Rewrites an
//! expression where its syntax differs from that of `fancy_regex`.

use fancy_regex::{Captures, Regex};

/// Java's names of POSIX classes, as in `\p{Alnum}`. They cover only ASCII.
const POSIX_CLASSES: [&str; 13] = [
    "ASCII", "Alnum", "Alpha", "Blank", "Cntrl", "Digit", "Graph", "Lower", "Print", "Punct",
    "Space", "Upper", "XDigit",
];

/// Compiles a pattern that may match any part of a text.
pub fn anywhere(pattern: &str) -> Result<Regex, String> {
    compile(&translate(pattern), pattern)
}

/// Compiles a pattern that must match the whole text.
pub fn whole(pattern: &str) -> Result<Regex, String> {
    // Compiled alone first: unbalanced parentheses could escape the anchors.
    anywhere(pattern)?;
    compile(&format!(r"\A(?:{})\z", translate(pattern)), pattern)
}

fn compile(own: &str, pattern: &str) -> Result<Regex, String> {
    Regex::new(own).map_err(|error| format!("cannot use the pattern {pattern:?}: {error}"))
}

fn translate(pattern: &str) -> String {
    let (mut out, mut rest) = (String::new(), pattern);
    // How many character classes are open.
    let mut depth = 0_usize;
    while let Some(c) = next(&mut rest) {
        match c {
            // Java has no POSIX classes of this form: `[[:a:]]` holds a colon and a letter.
            '[' if depth > 0 && rest.starts_with(':') => {
                depth += 1;
                out.push_str("[[:]");
                next(&mut rest);
                continue;
            }
            '[' => depth += 1,
            ']' => depth = depth.saturating_sub(1),
            '\\' => {
                let is_set = escape(&mut rest, &mut out);
                // After a set of characters, as in `[\w-.]`, a dash cannot make a range.
                if is_set && depth > 0 && rest.starts_with('-') {
                    out.push('\\');
                }
                continue;
            }
            _ => {}
        }
        out.push(c);
    }
    out
}

fn next(rest: &mut &str) -> Option<char> {
    let mut chars = rest.chars();
    let c = chars.next();
    *rest = chars.as_str();
    c
}

/// What is between braces at the start of `text`, and what follows them.
fn braced(text: &str) -> Option<(&str, &str)> {
    text.strip_prefix('{')?.split_once('}')
}

/// Translates what follows a backslash. Returns whether it stands for a set of characters.
fn escape(rest: &mut &str, out: &mut String) -> bool {
    let letter = next(rest);
    let text = *rest;
    match (letter, braced(text)) {
        (Some('Q'), _) => {
            let (quoted, after) = text.split_once(r"\E").unwrap_or((text, ""));
            out.push_str(&regex::escape(quoted));
            *rest = after;
            false
        }
        (Some(letter @ ('p' | 'P')), Some((name, after))) => {
            let not = if letter == 'P' { "^" } else { "" };
            out.push_str(&match POSIX_CLASSES.contains(&name) {
                true => format!("[[:{not}{}:]]", name.to_ascii_lowercase()),
                false => format!(r"\{letter}{{{name}}}"),
            });
            *rest = after;
            true
        }
        // In Java these are horizontal spaces, not hexadecimal digits.
        (Some(letter @ ('h' | 'H')), _) => {
            out.push_str(if letter == 'h' { r"[\t\p{Zs}]" } else { r"[^\t\p{Zs}]" });
            true
        }
        // In Java these are not the borders of words.
        (Some(letter @ ('<' | '>')), _) => {
            out.push(letter);
            false
        }
        _ => {
            out.push('\\');
            out.extend(letter);
            letter.is_some_and(|letter| "dDsSwW".contains(letter))
        }
    }
}

/// Fills in `$1` and `${name}` as Java does. A number without a group stays as it is, and
/// such a name gives nothing. The second result is false where Java would fail.
pub fn expand(replacement: &str, pattern: &Regex, groups: &Captures<'_, str>) -> (String, bool) {
    let (mut name, mut is_valid) = (String::new(), true);
    let mut chars = replacement.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => {
                is_valid &= !chars.as_str().is_empty();
                name.extend(chars.next());
            }
            '$' => match group(chars.as_str(), groups) {
                Some((value, rest)) => {
                    is_valid &= braced(chars.as_str())
                        .is_none_or(|(name, _)| pattern.capture_names().any(|it| it == Some(name)));
                    name.push_str(value);
                    chars = rest.chars();
                }
                None => {
                    name.push(c);
                    is_valid = false;
                }
            },
            _ => name.push(c),
        }
    }
    (name, is_valid)
}

/// The value of the group that is named at the start of `text`, and the text after its name. A
/// number takes the most digits that name a group: with one group, `$12` is `$1` followed by `2`.
fn group<'a>(text: &'a str, groups: &Captures<'a, str>) -> Option<(&'a str, &'a str)> {
    if let Some((name, rest)) = braced(text) {
        return Some((groups.name(name).map_or("", |found| found.as_str()), rest));
    }
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    (1..=digits).rev().find_map(|length| {
        let (number, rest) = text.split_at(length);
        let number = number.parse().ok().filter(|number| *number < groups.len())?;
        Some((groups.get(number).map_or("", |found| found.as_str()), rest))
    })
}
