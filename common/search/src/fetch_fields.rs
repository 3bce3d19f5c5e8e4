//! Tagged field 10010, which turns a Fetch (version 12 or later) into a search. Kafka skips it, and
//! answers as for any consumer. All numbers are big-endian.
//!
//! - In the request: the version of the filter language (1 byte), flags (1), the number of times in
//!   the filter (1), these times in milliseconds (8 each), and the filter's text. The client
//!   resolves the times, since the broker has another clock and time zone.
//! - In each partition of the request: the offset before which the search ends (8).
//! - In each partition of the response: a [`Searched`], 4 × 8 bytes and flags (1). The records are
//!   those that may match, without markers and, with `read_committed`, without aborted records.

use bytes::{Buf, BufMut, Bytes};
use ottla_protocol::additions::SEARCH_TAG;
use ottla_protocol::messages::fetch::FetchRequest;
use ottla_protocol::messages::fetch::request::FetchPartition;
use ottla_protocol::messages::fetch::response::PartitionData;
use ottla_protocol::wire::UnknownTaggedField;

use crate::Filter;

/// Changes when a filter gets another meaning. A broker that has another version drops no record.
const LANGUAGE_VERSION: u8 = 2;

/// The first version of Fetch with tagged fields.
pub const FETCH_VERSION_MIN: i16 = 12;

/// Who turns framed keys and values into JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Decoding {
    /// Nobody: the filter sees their bytes.
    #[default]
    None,
    /// The client, so the broker returns those that it cannot judge by their bytes.
    Client,
    /// The client, with the cluster's own registry, so the broker may do the same.
    Shared,
}

#[derive(Clone, Debug, Default)]
pub struct Query {
    pub filter: Filter,
    pub decoding: Decoding,
}

/// How far a broker got in a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Searched {
    /// Where the search continues. It is the fetch offset if the broker had no time left.
    pub next_offset: i64,
    pub scanned_bytes: u64,
    /// The largest timestamp of the batch at the fetch offset, or -1. With the next one, it tells a
    /// client which partition is behind when it merges hits by time.
    pub first_timestamp: i64,
    /// The largest timestamp of the last batch that was searched, or -1.
    pub last_timestamp: i64,
    pub used_index: bool,
}

fn field(data: Vec<u8>) -> UnknownTaggedField {
    UnknownTaggedField { tag: SEARCH_TAG, data: Bytes::from(data) }
}

fn data_of(fields: &[UnknownTaggedField]) -> Option<&[u8]> {
    fields.iter().find(|field| field.tag == SEARCH_TAG).map(|field| field.data.as_ref())
}

pub fn set_query(request: &mut FetchRequest, query: &Query) {
    let (text, times) = query.filter.source();
    let flags = match query.decoding {
        Decoding::None => 0,
        Decoding::Client => 1,
        Decoding::Shared => 3,
    };
    let mut data = vec![LANGUAGE_VERSION, flags, u8::try_from(times.len()).unwrap_or(u8::MAX)];
    times.iter().for_each(|time| data.put_i64(*time));
    data.extend(text.as_bytes());
    request.unknown_tagged_fields.push(field(data));
}

pub fn is_search(request: &FetchRequest) -> bool {
    data_of(&request.unknown_tagged_fields).is_some()
}

/// Compiles the filter, which may take milliseconds. `None` if the field is missing or not
/// understood.
pub fn query(request: &FetchRequest) -> Option<Query> {
    let [LANGUAGE_VERSION, flags, count, rest @ ..] = data_of(&request.unknown_tagged_fields)?
    else {
        return None;
    };
    let (mut times, text) = rest.split_at_checked(usize::from(*count) * 8)?;
    let mut time = |_: &str| times.try_get_i64().map_err(|error| error.to_string());
    let filter = Filter::parse(str::from_utf8(text).ok()?, &mut time).ok()?;
    let decoding = match flags & 3 {
        1 => Decoding::Client,
        3 => Decoding::Shared,
        _ => Decoding::None,
    };
    Some(Query { filter, decoding })
}

pub fn set_end_offset(partition: &mut FetchPartition, end_offset: i64) {
    partition.unknown_tagged_fields.push(field(end_offset.to_be_bytes().to_vec()));
}

/// Without the field, the search ends where the partition does.
pub fn end_offset(partition: &FetchPartition) -> i64 {
    let data = data_of(&partition.unknown_tagged_fields);
    data.and_then(|mut data| data.try_get_i64().ok()).unwrap_or(i64::MAX)
}

pub fn set_searched(partition: &mut PartitionData, searched: Searched) {
    let mut data = Vec::new();
    data.put_i64(searched.next_offset);
    data.put_u64(searched.scanned_bytes);
    data.put_i64(searched.first_timestamp);
    data.put_i64(searched.last_timestamp);
    data.put_u8(u8::from(searched.used_index));
    partition.unknown_tagged_fields.push(field(data));
}

/// `None` if the broker has answered an ordinary fetch.
pub fn searched(partition: &PartitionData) -> Option<Searched> {
    let mut data = data_of(&partition.unknown_tagged_fields)?;
    Some(Searched {
        next_offset: data.try_get_i64().ok()?,
        scanned_bytes: data.try_get_u64().ok()?,
        first_timestamp: data.try_get_i64().ok()?,
        last_timestamp: data.try_get_i64().ok()?,
        used_index: data.try_get_u8().ok()? & 1 == 1,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_arrives_with_the_times_of_its_client() {
        let filter = Filter::parse("since:1h key:a", &mut |_| Ok(1234)).unwrap();
        let mut request = FetchRequest::default();
        assert!(!is_search(&request));
        set_query(&mut request, &Query { filter, decoding: Decoding::Shared });
        let arrived = query(&request).unwrap();
        assert_eq!((arrived.filter.times().start, arrived.decoding), (1234, Decoding::Shared));
        let whole = request.unknown_tagged_fields[0].data.clone();
        for length in 0..11 {
            request.unknown_tagged_fields[0].data = whole.slice(..length);
            assert!(is_search(&request) && query(&request).is_none());
        }
    }

    #[test]
    fn the_fields_of_a_partition_are_read_as_they_were_written() {
        let (mut asked, mut answered) = (FetchPartition::default(), PartitionData::default());
        assert_eq!((end_offset(&asked), searched(&answered)), (i64::MAX, None));
        let sent = Searched {
            next_offset: 1,
            scanned_bytes: 2,
            first_timestamp: 3,
            last_timestamp: -1,
            used_index: true,
        };
        set_end_offset(&mut asked, 7);
        set_searched(&mut answered, sent);
        assert_eq!((end_offset(&asked), searched(&answered)), (7, Some(sent)));
    }
}
