//! A leader whose clock is wrong stamps and checks records by the time of the other brokers.

use ottla_common::clock::wall_time_ms;
use ottla_protocol::record_batch::TimestampType;

use super::*;
use crate::replication::partition::AppendRequest;

const HOUR_MS: i64 = 3_600_000;

#[test]
fn a_leader_that_is_outvoted_uses_the_time_of_the_others() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    partition.apply(&led_here(), Some(BrokerEpoch(0))).unwrap();
    let append = |timestamp| {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(timestamp, None, Some(b"v"), &[]).unwrap();
        let records = builder.build().unwrap();
        let verification = Verification::NotNeeded;
        let request = AppendRequest { records, acks: 1, verification, may_reuse_sequence: false };
        partition.append(request).map(|done| done.log_append_time_ms).map_err(|error| error.code)
    };
    let strict = LogConfig {
        message_timestamp_before_max_ms: HOUR_MS,
        message_timestamp_after_max_ms: HOUR_MS,
        ..LogConfig::default()
    };
    partition.log().local().set_config(Arc::new(strict.clone()));
    let right_ms = wall_time_ms() + 5 * HOUR_MS;
    assert_eq!(append(right_ms), Err(ErrorCode::InvalidTimestamp));

    partition.replica().clock().compare(&[right_ms; 3], &[]);
    assert_eq!([append(right_ms), append(wall_time_ms())], [Ok(-1); 2]);
    assert_eq!(append(right_ms + 2 * HOUR_MS), Err(ErrorCode::InvalidTimestamp));

    let stamping = LogConfig { message_timestamp_type: TimestampType::LogAppendTime, ..strict };
    partition.log().local().set_config(Arc::new(stamping));
    assert!((right_ms..right_ms + HOUR_MS).contains(&append(0).unwrap()));
}
