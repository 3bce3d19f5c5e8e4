//! The rule for the names of topics.

/// Bytes of a topic name.
pub const TOPIC_NAME_SIZE_MAX: usize = 249;

/// Whether a topic name is valid: 1 to 249 ASCII letters, digits, `.`, `_` and `-`, except the
/// names `.` and `..`, which have a meaning in file systems.
pub fn is_valid_name(name: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    !matches!(name, "" | "." | "..")
        && name.len() <= TOPIC_NAME_SIZE_MAX
        && name.bytes().all(is_legal)
}

/// Like [`is_valid_name`], with Kafka's message for an invalid name.
pub fn check_topic_name(name: &str) -> Result<(), String> {
    if is_valid_name(name) {
        return Ok(());
    }
    Err(match name {
        "" => "Topic name is invalid: the empty string is not allowed".to_owned(),
        "." | ".." => format!("Topic name is invalid: '{name}' is not allowed"),
        long if long.len() > 249 => format!(
            "Topic name is invalid: the length of '{long}' is longer than the max allowed length \
             249"
        ),
        other => format!(
            "Topic name is invalid: '{other}' contains one or more characters other than ASCII \
             alphanumerics, '.', '_' and '-'"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::is_valid_name;

    #[test]
    fn names_are_judged_as_kafka_does() {
        for good in ["a", "__consumer_offsets", "a.b-c_D9", "...", &"x".repeat(249)] {
            assert!(is_valid_name(good), "{good}");
        }
        for bad in ["", ".", "..", "a b", "a/b", "ä", &"x".repeat(250)] {
            assert!(!is_valid_name(bad), "{bad}");
        }
    }
}
