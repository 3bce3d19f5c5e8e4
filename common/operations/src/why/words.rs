//! Numbers, times and names as the answers write them.

use ottla_common::quantities::size_text;
pub(super) use ottla_common::quantities::{count_of as count, duration_text as duration};
use ottla_diagnostics::report::ClientName;

/// How many names a sentence lists.
const NAMED_MAX: usize = 3;

pub(super) fn times(number: u64) -> String {
    if number == 1 { "once".to_owned() } else { count(number, "time") }
}

/// `once`, `5 times in 2 min`.
pub(super) fn times_in(number: u64, span_ms: u64) -> String {
    if number == 1 { times(1) } else { format!("{} in {}", times(number), duration(span_ms)) }
}

pub(super) fn rate(per_second: f64) -> String {
    if per_second < 10.0 { format!("{per_second:.1}/s") } else { format!("{per_second:.0}/s") }
}

pub(super) fn size(bytes: u64) -> String {
    size_text(bytes as f64)
}

/// `a`, `a and b`, `a, b, c and 4 more`.
pub(super) fn list(names: &[String]) -> String {
    match names.split_at_checked(NAMED_MAX) {
        Some((first, rest)) if rest.len() > 1 => {
            format!("{} and {} more", first.join(", "), rest.len())
        }
        _ => match names {
            [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
            _ => names.concat(),
        },
    }
}

/// `broker 1`, `brokers 1 and 2`.
pub(super) fn brokers(ids: &[i32]) -> String {
    let mut ids = ids.to_vec();
    ids.sort_unstable();
    ids.dedup();
    let names: Vec<String> = ids.iter().map(i32::to_string).collect();
    format!("broker{} {}", if ids.len() == 1 { "" } else { "s" }, list(&names))
}

/// `client app (User:alice, 10.0.0.1)`.
pub(super) fn client(name: &ClientName) -> String {
    let ClientName { id, principal, host } = name;
    let from = match principal.as_str() {
        "" | "User:ANONYMOUS" => host.clone(),
        _ => format!("{principal}, {host}"),
    };
    if id.is_empty() { format!("a client ({from})") } else { format!("client {id} ({from})") }
}

/// For the start of a sentence. The text must begin with a word of ours.
pub(super) fn capital(text: &str) -> String {
    let mut text = text.to_owned();
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

/// A command line. `{}` in the pattern stands for the next name.
pub fn command(pattern: &str, names: &[&str]) -> Option<String> {
    // It would be taken for a flag, or could not be copied from a terminal.
    if names.iter().any(|name| name.starts_with('-') || name.contains(char::is_control)) {
        return None;
    }
    let mut names = names.iter().map(|name| {
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "._-:/@,".contains(it);
        match !name.is_empty() && name.chars().all(is_plain) {
            true => (*name).to_owned(),
            false => format!("'{}'", name.replace('\'', r"'\''")),
        }
    });
    let parts = pattern.split("{}").map(|part| part.to_owned() + &names.next().unwrap_or_default());
    Some(format!("ottla {}", parts.collect::<String>()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_read_well() {
        assert_eq!(brokers(&[2, 1, 2]), "brokers 1 and 2");
        assert_eq!(brokers(&[1, 2, 3, 4, 5]), "brokers 1, 2, 3 and 2 more");
    }

    #[test]
    fn a_name_cannot_add_to_a_command() {
        let of = |name| command("groups describe {} --topic {}", &[name, "t"]);
        assert_eq!(of("a.b").unwrap(), "ottla groups describe a.b --topic t");
        assert_eq!(of("a'; {} $(b)").unwrap(), r"ottla groups describe 'a'\''; {} $(b)' --topic t");
        assert_eq!((of("--execute"), of("a\nb")), (None, None));
    }
}
