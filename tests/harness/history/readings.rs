//! Checks what consumers saw during faults: every consumer sees the same record at an offset, and
//! the end offset never goes back.

use std::collections::BTreeMap;

use super::records::StoredRecord;

/// Something impossible that a consumer saw.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Anomaly {
    /// At the offset of the first record a consumer found the second one.
    Changed(StoredRecord, StoredRecord),
    /// A partition's end offset went back: partition, old and new end.
    Shorter(i32, i64, i64),
    /// A consumer that asked for this offset got a later record.
    Skipped(i64, StoredRecord),
    /// A record that was read is missing in the end.
    Gone(StoredRecord),
}

/// Everything that the consumers of a topic saw.
#[derive(Clone, Debug, Default)]
pub struct Readings {
    /// The first value that was read, by partition and offset.
    seen: BTreeMap<(i32, i64), String>,
    /// The last end offset of each partition.
    ends: BTreeMap<i32, i64>,
    anomalies: Vec<Anomaly>,
}

impl Readings {
    /// Records that a consumer asked for the record at `position` and got this one.
    pub fn saw(&mut self, position: i64, record: &StoredRecord) {
        if record.offset > position {
            self.anomalies.push(Anomaly::Skipped(position, record.clone()));
        }
        let place = (record.partition, record.offset);
        let first = self.seen.entry(place).or_insert_with(|| record.value.clone());
        if *first != record.value {
            let first = StoredRecord { value: first.clone(), ..record.clone() };
            self.anomalies.push(Anomaly::Changed(first, record.clone()));
        }
    }

    /// Records an end offset. Calls must be in the order of the requests, each sent after the
    /// previous response.
    pub fn saw_end(&mut self, partition: i32, end_offset: i64) {
        let before = self.ends.insert(partition, end_offset);
        if let Some(before) = before.filter(|before| *before > end_offset) {
            self.anomalies.push(Anomaly::Shorter(partition, before, end_offset));
        }
    }

    /// The number of offsets that were read.
    pub fn count(&self) -> usize {
        self.seen.len()
    }

    /// Returns all anomalies, given the final content of the topic.
    pub fn judge(&self, read: &[StoredRecord]) -> Vec<Anomaly> {
        let there: BTreeMap<(i32, i64), &str> =
            read.iter().map(|it| ((it.partition, it.offset), it.value.as_str())).collect();
        let is_there = |(place, value): &(&(i32, i64), &String)| {
            there.get(place).is_some_and(|found| found == value)
        };
        let gone = self.seen.iter().filter(|seen| !is_there(seen)).map(|(place, value)| {
            let (partition, offset) = *place;
            Anomaly::Gone(StoredRecord { partition, offset, value: value.clone() })
        });
        self.anomalies.iter().cloned().chain(gone).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(offset: i64, value: &str) -> StoredRecord {
        StoredRecord { partition: 0, offset, value: value.to_owned() }
    }

    #[test]
    fn consumers_may_lag_and_read_again() {
        let mut readings = Readings::default();
        for _ in 0..2 {
            readings.saw(0, &record(0, "a/1"));
            readings.saw(1, &record(1, "a/2"));
            readings.saw_end(0, 2);
        }
        readings.saw_end(1, 0);
        let all = [record(0, "a/1"), record(1, "a/2"), record(2, "a/3")];
        assert_eq!((readings.judge(&all), readings.count()), (vec![], 2));
    }

    #[test]
    fn consumers_must_see_the_same_record_at_an_offset() {
        let mut readings = Readings::default();
        readings.saw(0, &record(0, "a/1"));
        readings.saw(0, &record(0, "b/1"));
        let changed = Anomaly::Changed(record(0, "a/1"), record(0, "b/1"));
        assert_eq!(readings.judge(&[record(0, "a/1")]), [changed]);
    }

    #[test]
    fn a_record_that_was_read_must_stay() {
        let mut readings = Readings::default();
        readings.saw(0, &record(0, "a/1"));
        let gone = [Anomaly::Gone(record(0, "a/1"))];
        assert_eq!(readings.judge(&[]), gone, "the record is missing");
        assert_eq!(readings.judge(&[record(0, "b/1")]), gone, "another record replaced it");
    }

    #[test]
    fn an_end_offset_must_not_go_back() {
        let mut readings = Readings::default();
        readings.saw_end(0, 5);
        readings.saw_end(0, 4);
        assert_eq!(readings.judge(&[]), [Anomaly::Shorter(0, 5, 4)]);
    }

    #[test]
    fn no_record_may_be_skipped() {
        let mut readings = Readings::default();
        readings.saw(3, &record(4, "a/5"));
        let all = [record(4, "a/5")];
        assert_eq!(readings.judge(&all), [Anomaly::Skipped(3, record(4, "a/5"))]);
    }
}
