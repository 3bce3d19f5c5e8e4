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
