//! The tagged fields that Ottla adds to Kafka's records and calls for share state. Kafka skips
//! them. None is stored for a group that uses only Kafka's features.
//!
//! - 10100, in a snapshot, an update, or a partition of a call: the [`Extension`]. One byte for the
//!   version, 0; then zigzag varints: the frontier's offset, horizon and `uniform_from`; the number
//!   of removed zones and their first offsets; the number of zones and for each its first and last
//!   offset, the time and offset of `next`, its count, its longest delay, 1 for read_committed or
//!   0, and the length of the header's name, which follows.
//! - 10101, in a batch, 8 bytes: `not_before_ms`.
//! - 10102, in a partition of a read or a write, 8 bytes: the sequence number of the call.

use ottla_protocol::additions::{EXTENSION_TAG, array_of, data_of, tagged_field};
pub(crate) use ottla_protocol::additions::{NOT_BEFORE_TAG, SEQUENCE_TAG};
use ottla_protocol::varint::{put_varlong, take_varlong};
use ottla_protocol::wire::{UnknownTaggedField, WireError};

use super::{DelayRule, Due, Extension, Frontier, Zone};

const VERSION: u8 = 0;

/// Far above the records of any zone, and low enough that the counts of all zones can be added.
const ZONE_COUNT_MAX: i64 = 1 << 38;

/// Left out if it is 0.
pub(crate) fn number_field(tag: u32, number: i64) -> Option<UnknownTaggedField> {
    (number != 0).then(|| tagged_field(tag, &number.to_be_bytes()))
}

pub(crate) fn number_in(fields: &[UnknownTaggedField], tag: u32) -> i64 {
    array_of(fields, tag).map_or(0, i64::from_be_bytes)
}

pub(crate) fn extension_field(extension: &Extension) -> UnknownTaggedField {
    let Extension { frontier, zones, removed_zones } = extension;
    let length = |length: usize| i64::try_from(length).unwrap_or(i64::MAX);
    let put = |data: &mut Vec<u8>, numbers: &[i64]| {
        numbers.iter().for_each(|number| put_varlong(data, *number));
    };
    let mut data = vec![VERSION];
    put(&mut data, &[frontier.offset, frontier.horizon_ms, frontier.uniform_from]);
    put(&mut data, &[length(removed_zones.len())]);
    put(&mut data, removed_zones);
    put(&mut data, &[length(zones.len())]);
    for Zone { first_offset, last_offset, next, count, delay_max_ms, rule } in zones {
        put(&mut data, &[*first_offset, *last_offset, next.time_ms, next.offset, *count]);
        put(&mut data, &[*delay_max_ms, rule.is_read_committed.into(), length(rule.header.len())]);
        data.extend_from_slice(rule.header.as_bytes());
    }
    UnknownTaggedField { tag: EXTENSION_TAG, data: data.into() }
}

/// # Errors
/// Damaged bytes, or a later version. To skip such a field would lose the records of its zones.
pub(crate) fn extension_in(fields: &[UnknownTaggedField]) -> Result<Option<Extension>, WireError> {
    match data_of(fields, EXTENSION_TAG).map(|data| &data[..]) {
        None => Ok(None),
        Some([VERSION, data @ ..]) => {
            take_extension(&mut &*data).map(Some).ok_or(WireError::TaggedSize(EXTENSION_TAG))
        }
        Some(data) => {
            let version = data.first().map_or(-1, |version| i16::from(*version));
            Err(WireError::UnsupportedVersion("the extension of a share state", version))
        }
    }
}

fn take_extension(data: &mut &[u8]) -> Option<Extension> {
    let frontier = Frontier {
        offset: take_varlong(data)?,
        horizon_ms: take_varlong(data)?,
        uniform_from: take_varlong(data)?,
    };
    let removed_zones = (0..take_varlong(data)?).map(|_| take_varlong(data));
    let removed_zones = removed_zones.collect::<Option<_>>()?;
    let zones = (0..take_varlong(data)?).map(|_| take_zone(data)).collect::<Option<_>>()?;
    data.is_empty().then_some(Extension { frontier, zones, removed_zones })
}

fn take_zone(data: &mut &[u8]) -> Option<Zone> {
    let (first_offset, last_offset) = (take_varlong(data)?, take_varlong(data)?);
    let next = Due { time_ms: take_varlong(data)?, offset: take_varlong(data)? };
    let (count, delay_max_ms) = (take_varlong(data)?, take_varlong(data)?);
    let is_read_committed = take_varlong(data)? != 0;
    let length = usize::try_from(take_varlong(data)?).ok()?;
    let (header, rest) = data.split_at_checked(length)?;
    *data = rest;
    let rule = DelayRule { header: str::from_utf8(header).ok()?.into(), is_read_committed };
    let is_valid = (0..=last_offset).contains(&first_offset)
        && last_offset < i64::MAX
        && (0..=ZONE_COUNT_MAX).contains(&count);
    is_valid.then_some(Zone { first_offset, last_offset, next, count, delay_max_ms, rule })
}

/// The batches of a [`Progress`](super::Progress) as `$wire`, one of Kafka's four equal structs.
macro_rules! batches_to_wire {
    ($progress:expr, $wire:ty) => {{
        type Wire = $wire;
        let to_wire = |batch: &$crate::state::StateBatch| Wire {
            first_offset: batch.first_offset,
            last_offset: batch.last_offset,
            delivery_state: batch.state as i8,
            delivery_count: batch.delivery_count,
            unknown_tagged_fields: Vec::from_iter($crate::state::tags::number_field(
                $crate::state::tags::NOT_BEFORE_TAG,
                batch.not_before_ms,
            )),
        };
        $progress.batches.iter().map(to_wire).collect()
    }};
}

/// The [`Progress`](super::Progress) in one of the four messages that have batches, as a `Result`.
macro_rules! progress_from_wire {
    ($wire:expr, $delivery_complete_count:expr) => {{
        use $crate::state::{DeliveryState, Progress, StateBatch, tags};
        let batches = $wire.state_batches.iter().map(|batch| StateBatch {
            first_offset: batch.first_offset,
            last_offset: batch.last_offset,
            state: DeliveryState::from_id(batch.delivery_state),
            delivery_count: batch.delivery_count,
            not_before_ms: tags::number_in(&batch.unknown_tagged_fields, tags::NOT_BEFORE_TAG),
        });
        tags::extension_in(&$wire.unknown_tagged_fields).map(|extension| Progress {
            start_offset: $wire.start_offset,
            delivery_complete_count: $delivery_complete_count,
            batches: batches.collect(),
            extension,
        })
    }};
}

pub(crate) use {batches_to_wire, progress_from_wire};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_with_an_impossible_count_is_refused() {
        let is_read = |count| {
            let rule = DelayRule { header: "due".into(), is_read_committed: false };
            let next = Due { time_ms: 0, offset: 0 };
            let zone = Zone { first_offset: 0, last_offset: 9, next, count, delay_max_ms: 1, rule };
            let extension = Extension { zones: vec![zone], ..Extension::default() };
            extension_in(&[extension_field(&extension)]).is_ok()
        };
        assert_eq!([0, 10, -1, i64::MAX].map(is_read), [true, true, false, false]);
    }
}
