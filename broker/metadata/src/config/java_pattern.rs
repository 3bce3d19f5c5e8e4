//! Rewrites a regular expression of Java's, where its syntax differs from that of `fancy_regex`.

/// Java's names of POSIX classes, as in `\p{Alnum}`. They cover only ASCII.
const POSIX_CLASSES: [&str; 13] = [
    "ASCII", "Alnum", "Alpha", "Blank", "Cntrl", "Digit", "Graph", "Lower", "Print", "Punct",
    "Space", "Upper", "XDigit",
];

pub(crate) fn translate(pattern: &str) -> String {
    let (mut out, mut rest) = (String::new(), pattern);
    // How many character classes are open.
    let mut depth = 0_usize;
    while let Some(c) = next(&mut rest) {
        match c {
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

/// Translates what follows a backslash. Returns whether it stands for a set of characters.
fn escape(rest: &mut &str, out: &mut String) -> bool {
    let letter = next(rest);
    let text = *rest;
    let braced = text.strip_prefix('{').and_then(|text| text.split_once('}'));
    match (letter, braced) {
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
