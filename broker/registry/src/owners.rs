//! How much of the registry each principal has added. The value of a record names its writer in the
//! field [`OWNER_FIELD`], so every broker arrives at the same sums, also after compaction. Records
//! without it, such as those of clients without a login, belong to nobody.

use std::sync::Arc;

use imbl::OrdMap;
use serde_json::Value;

use crate::names::OWNER_FIELD;
use crate::records::Key;

#[derive(Clone, Debug, Default)]
pub(crate) struct Owners {
    /// The owner and the memory of each record, by its encoded key.
    records: OrdMap<String, (Arc<str>, usize)>,
    totals: OrdMap<Arc<str>, usize>,
}

impl Owners {
    /// Charges `bytes` for a record to the owner that its value names.
    pub(crate) fn charge(&mut self, key: &Key, value: &Value, bytes: usize) {
        self.release(key);
        let Some(owner) = value[OWNER_FIELD].as_str().map(Arc::<str>::from) else { return };
        *self.totals.entry(owner.clone()).or_default() += bytes;
        self.records.insert(key.encode(), (owner, bytes));
    }

    pub(crate) fn release(&mut self, key: &Key) {
        if self.records.is_empty() {
            return;
        }
        let Some((owner, bytes)) = self.records.remove(&key.encode()) else { return };
        let left = self.totals.remove(&owner).unwrap_or(0).saturating_sub(bytes);
        if left > 0 {
            self.totals.insert(owner, left);
        }
    }

    /// The owner of the record with this encoded key.
    pub(crate) fn of(&self, key: &str) -> Option<&str> {
        self.records.get(key).map(|(owner, _)| &**owner)
    }

    pub(crate) fn bytes_of(&self, owner: &str) -> usize {
        self.totals.get(owner).copied().unwrap_or(0)
    }
}
