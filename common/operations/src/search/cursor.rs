//! Where a search continues, as text that fits into a URL: `0.120_2.99`.

use std::collections::BTreeMap;
use std::fmt;

/// For each unfinished partition, the offset at which the rest begins or, newest first, ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor(BTreeMap<i32, i64>);

impl Cursor {
    pub(super) fn of(offsets: impl Iterator<Item = (i32, i64)>) -> Option<Self> {
        Some(Self(offsets.collect())).filter(|cursor| !cursor.0.is_empty())
    }

    pub(super) fn offset(&self, partition: i32) -> Option<i64> {
        self.0.get(&partition).copied()
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.0.iter().map(|(partition, offset)| format!("{partition}.{offset}"));
        f.write_str(&parts.collect::<Vec<_>>().join("_"))
    }
}

impl std::str::FromStr for Cursor {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = |part: &str| {
            let (partition, offset) = part.split_once('.')?;
            Some((partition.parse().ok()?, offset.parse().ok()?))
        };
        let offsets = text.trim().split('_').map(parse).collect::<Option<_>>();
        offsets.map(Self).ok_or_else(|| "expected a cursor such as 0.120_2.99".to_owned())
    }
}
