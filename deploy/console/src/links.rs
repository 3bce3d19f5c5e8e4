//! The URLs of the pages. Pure.

use ottla_common::http_client::encode_segment;
use ottla_operations::why::Subject;

/// A name as a part of a path. Browsers drop `.` and `..` even if they are encoded, and the server
/// drops empty parts, so these get a `~` in front.
pub(crate) fn segment(name: &str) -> String {
    let is_marked = matches!(name, "" | "." | "..") || name.starts_with('~');
    format!("{}{}", if is_marked { "~" } else { "" }, encode_segment(name))
}

/// The name in a decoded part of a path.
pub(crate) fn name_in(segment: &str) -> &str {
    segment.strip_prefix('~').unwrap_or(segment)
}

/// Leaves out parameters with empty values.
pub(crate) fn with(path: &str, parameters: &[(&str, &str)]) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    for (key, value) in parameters.iter().filter(|(_, value)| !value.is_empty()) {
        query.append_pair(key, value);
    }
    match query.finish() {
        query if query.is_empty() => path.to_owned(),
        query => format!("{path}{}{query}", if path.contains('?') { '&' } else { '?' }),
    }
}

pub(crate) fn topic(name: &str) -> String {
    format!("/topics/{}", segment(name))
}

pub(crate) fn record(name: &str, partition: i32, offset: i64) -> String {
    format!("{}/{partition}/{offset}", topic(name))
}

pub(crate) fn group(id: &str) -> String {
    format!("/groups/{}", segment(id))
}

pub(crate) fn connector(name: &str) -> String {
    format!("/connectors/{}", segment(name))
}

pub(crate) fn broker(id: i32) -> String {
    format!("/brokers/{id}")
}

pub(crate) fn subject(name: &str) -> String {
    format!("/schemas/{}", segment(name))
}

pub(crate) fn transaction(id: &str) -> String {
    format!("/transactions/{}", segment(id))
}

pub(crate) fn znode(path: &str) -> String {
    with("/coordinators/tree", &[("path", path)])
}

pub(crate) fn change(kind: &str, parameters: &[(&str, &str)]) -> String {
    with(&format!("/change/{kind}"), parameters)
}

pub(crate) fn why(subject: &Subject) -> String {
    match subject {
        Subject::Group(name) => format!("/why/group/{}", segment(name)),
        Subject::Topic(name) => format!("/why/topic/{}", segment(name)),
        Subject::Client(name) => format!("/why/client/{}", segment(name)),
        Subject::Cluster => "/why/cluster".to_owned(),
    }
}

/// `target` if it is a page of this console, so that a link cannot send people elsewhere.
pub(crate) fn own(target: &str) -> &str {
    let is_own = target.starts_with('/')
        && !target.starts_with("//")
        && target.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_own { target } else { "/" }
}

#[cfg(test)]
mod tests {
    use ottla_common::http::{HttpRequest, Method};

    use super::*;

    #[test]
    fn every_name_survives_its_url() {
        for name in ["a", "", ".", "..", "~", "~.", "a/b?c#d", "50% \n", "ü+"] {
            let request = HttpRequest::new(Method::GET, &group(name)).unwrap();
            let [_, found] = request.path()[..] else { panic!("{name:?}") };
            assert!(found != "." && found != "..");
            assert_eq!(name_in(found), name);
        }
    }

    #[test]
    fn a_redirect_stays_on_the_console() {
        for target in ["//a.invalid", "/\\a.invalid", "/\t/a.invalid", "https://a.invalid", ""] {
            assert_eq!(own(target), "/");
        }
        assert_eq!(own("/topics?q=a%20b"), "/topics?q=a%20b");
    }
}
