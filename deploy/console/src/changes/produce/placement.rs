//! Finds the partition that has the records of a key. Clients hash keys in different ways, and a
//! tombstone in another partition deletes nothing.

use std::time::Duration;

use ottla_operations::record_text::Encoding;
use ottla_operations::search::{Filter, Search, SearchEvent, SearchOptions};

use crate::failure::Outcome;
use crate::visit::Visit;

/// The preview waits for it.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    /// The partition of the key's newest record.
    Found(i32),
    Absent,
    /// The topic is too large, or the visitor may not read it.
    Unknown,
}

impl Placement {
    pub(super) async fn of(visit: &Visit, topic: &str, key: &[u8]) -> Self {
        let searched = tokio::time::timeout(SEARCH_TIMEOUT, search(visit, topic, key)).await;
        searched.ok().and_then(Result::ok).unwrap_or(Self::Unknown)
    }

    pub(super) fn partition(self) -> Option<i32> {
        if let Self::Found(partition) = self { Some(partition) } else { None }
    }

    pub(super) fn warning(self, is_tombstone: bool) -> Option<&'static str> {
        match self {
            Self::Absent if is_tombstone => {
                Some("No record has this key, byte for byte, so the tombstone deletes nothing.")
            }
            Self::Unknown => Some(
                "The key’s records were not found in time, or may not be read. The partition is \
                 chosen as Java’s clients do; librdkafka chooses another.",
            ),
            _ => None,
        }
    }
}

async fn search(visit: &Visit, topic: &str, key: &[u8]) -> Outcome<Placement> {
    let text = format!("key:0x{}", String::from_utf8_lossy(&Encoding::Hex.show(key)));
    let filter = Filter::parse(&text, 0).map_err(|error| error.to_string())?;
    let options = SearchOptions { topic: topic.to_owned(), filter, ..SearchOptions::default() };
    let _permit = visit.permits.record_reads.acquire().await;
    let admin = visit.admin().await?;
    let mut search = Search::start(admin.cluster(), options).await?;
    while let Some(event) = search.next().await? {
        if let SearchEvent::Hit(hit) = event
            && hit.record.key.as_deref() == Some(key)
        {
            return Ok(Placement::Found(hit.partition));
        }
    }
    Ok(if search.progress().is_complete { Placement::Absent } else { Placement::Unknown })
}
