//! What clients may append, and in which form it is stored.

use super::*;

const NOW_MS: i64 = 1_700_000_000_000;

fn batch_of(options: BatchOptions, records: &[(i64, Option<&[u8]>)]) -> Bytes {
    let mut builder = BatchBuilder::new(options);
    for &(timestamp, key) in records {
        builder.append(timestamp, key, Some(&[7; 50]), &[]).unwrap();
    }
    builder.build().unwrap()
}

fn validate(records: Bytes, config: &LogConfig) -> Result<Vec<ValidBatch>, AppendError> {
    validate_for_leader(records, config, AppendOrigin::Client, NOW_MS)
}

#[test]
fn a_sound_batch_passes_untouched() {
    let bytes = batch_of(BatchOptions::default(), &[(NOW_MS, None), (NOW_MS + 1, None)]);
    let valid = validate(bytes.clone(), &LogConfig::default()).unwrap();
    assert_eq!(valid[0].bytes.as_ptr(), bytes.as_ptr(), "no copy was made");
    assert_eq!(valid[0].head.as_bytes()[..], bytes[..BATCH_HEADER_SIZE]);
}

#[test]
fn a_record_that_decompresses_to_more_than_allowed_is_refused_by_its_number() {
    let config = LogConfig { max_decompressed_message_bytes: 50, ..LogConfig::default() };
    let batch = |compression| {
        let options = BatchOptions { compression, ..BatchOptions::default() };
        batch_of(options, &[(NOW_MS, None)])
    };
    let error = validate(batch(Compression::Zstd), &config).unwrap_err();
    let AppendError::InvalidRecord { message, .. } = error else { panic!("{error}") };
    assert!(message.starts_with("record 0 has") && message.contains("max.decompressed"));
    assert!(validate(batch(Compression::None), &config).is_ok(), "it is not compressed");
    assert!(validate(batch(Compression::Zstd), &LogConfig::default()).is_ok());
}

#[test]
fn a_compacted_topic_names_the_records_without_a_key() {
    let records: &[(i64, Option<&[u8]>)] = &[(1, Some(b"k")), (1, None), (1, Some(b"")), (1, None)];
    let config = LogConfig { cleanup_compact: true, ..LogConfig::default() };
    let error = validate(batch_of(BatchOptions::default(), records), &config).unwrap_err();
    let AppendError::InvalidRecord { record_errors, .. } = error else { panic!("{error}") };
    assert_eq!(record_errors.iter().map(|e| e.batch_index).collect::<Vec<_>>(), [1, 3]);
}

#[test]
fn timestamps_must_be_near_enough_unless_the_broker_sets_them() {
    let records = &[(NOW_MS - 11, None), (NOW_MS, None), (-1, None), (NOW_MS + 21, None)];
    let bytes = batch_of(BatchOptions::default(), records);
    let config = LogConfig {
        message_timestamp_before_max_ms: 10,
        message_timestamp_after_max_ms: 20,
        ..LogConfig::default()
    };
    let error = validate(bytes.clone(), &config).unwrap_err();
    let AppendError::InvalidTimestamp { record_errors, .. } = error else { panic!("{error}") };
    assert_eq!(record_errors.iter().map(|e| e.batch_index).collect::<Vec<_>>(), [0, 3]);

    let config =
        LogConfig { message_timestamp_type: TimestampType::LogAppendTime, ..LogConfig::default() };
    let valid = validate(bytes, &config).unwrap();
    let whole = [&valid[0].head.as_bytes()[..], valid[0].body()].concat();
    let batch = RecordBatch::parse_one(Bytes::from(whole)).unwrap();
    batch.validate().unwrap();
    let times: Vec<_> =
        batch.records(RecordLimits::default()).map(|r| r.unwrap().timestamp).collect();
    assert_eq!(times, [NOW_MS; 4]);
}

#[test]
fn a_topic_with_a_codec_gets_all_batches_in_it() {
    let options = BatchOptions {
        compression: Compression::Gzip,
        producer_id: 5,
        producer_epoch: 1,
        base_sequence: 9,
        ..BatchOptions::default()
    };
    let bytes = batch_of(options, &[(NOW_MS, Some(b"a")), (NOW_MS - 1, None)]);
    let before = RecordBatch::parse_one(bytes.clone()).unwrap();
    for compression in Compression::ALL {
        let compression_type = TargetCompression::Fixed(compression);
        let config = LogConfig { compression_type, ..LogConfig::default() };
        let valid = validate(bytes.clone(), &config).unwrap().remove(0);
        let batch = RecordBatch::parse_one(valid.bytes).unwrap();
        batch.validate().unwrap();
        assert_eq!(batch.header.compression().unwrap(), compression);
        assert_eq!(batch.header.base_sequence, 9);
        let records = |batch: &RecordBatch| {
            batch.records(RecordLimits::default()).collect::<Result<Vec<_>, _>>().unwrap()
        };
        assert_eq!(records(&batch), records(&before));
    }
}

#[test]
fn what_is_not_allowed_is_refused_by_its_own_error() {
    let good = batch_of(BatchOptions::default(), &[(NOW_MS, None)]);
    let config = LogConfig::default();
    let two = Bytes::from([&good[..], &good[..]].concat());
    assert!(matches!(validate(two, &config), Err(AppendError::InvalidRecord { .. })));
    assert!(matches!(validate(Bytes::new(), &config), Err(AppendError::InvalidRecord { .. })));
    let cut = good.slice(..good.len() - 1);
    assert!(matches!(validate(cut, &config), Err(AppendError::CorruptMessage(_))));
    let small = LogConfig { max_message_bytes: 20, ..LogConfig::default() };
    assert!(matches!(validate(good.clone(), &small), Err(AppendError::MessageTooLarge { .. })));
    let mut flipped = good.to_vec();
    *flipped.last_mut().unwrap() ^= 1;
    assert!(matches!(validate(flipped.into(), &config), Err(AppendError::CorruptMessage(_))));
    let mut old = good.to_vec();
    old[16] = 1;
    assert!(matches!(validate(old.into(), &config), Err(AppendError::InvalidRecord { .. })));
    let control = BatchOptions { control: true, ..BatchOptions::default() };
    let control = batch_of(control, &[(NOW_MS, Some(&[0, 0, 0, 1]))]);
    assert!(matches!(validate(control, &config), Err(AppendError::InvalidRecord { .. })));
    let no_sequence = BatchOptions { producer_id: 1, producer_epoch: 0, ..BatchOptions::default() };
    let no_sequence = batch_of(no_sequence, &[(NOW_MS, None)]);
    assert!(matches!(validate(no_sequence, &config), Err(AppendError::InvalidRecord { .. })));
}

#[test]
fn records_that_a_producer_did_not_number_get_offsets_of_their_own() {
    let times = [(NOW_MS, None), (NOW_MS + 1, None), (NOW_MS + 2, None)];
    let good = batch_of(BatchOptions::default(), &times);
    // Each record: a length, attributes, a timestamp of one byte, then its number.
    let record_size = (good.len() - BATCH_HEADER_SIZE) / times.len();
    let mut bytes = good.to_vec();
    for record in bytes[BATCH_HEADER_SIZE..].chunks_exact_mut(record_size) {
        let length_size = record.iter().take_while(|byte| **byte >= 0x80).count() + 1;
        record[length_size + 2] = 0;
    }
    let mut header = BatchHeader::parse(&bytes).unwrap();
    header.crc = checksum(&bytes);
    bytes[..BATCH_HEADER_SIZE].copy_from_slice(&header.to_bytes());
    assert_ne!(bytes, good);
    assert_eq!(validate(bytes.into(), &LogConfig::default()).unwrap()[0].bytes, good);
}

#[test]
fn a_header_that_lies_about_the_largest_timestamp_is_corrected() {
    let bytes = batch_of(BatchOptions::default(), &[(NOW_MS, None), (NOW_MS + 5, None)]);
    let mut header = BatchHeader::parse(&bytes).unwrap();
    header.max_timestamp = 3;
    let mut lying = [&header.to_bytes()[..], &bytes[BATCH_HEADER_SIZE..]].concat();
    header.crc = checksum(&lying);
    lying[..BATCH_HEADER_SIZE].copy_from_slice(&header.to_bytes());
    let valid = validate(lying.into(), &LogConfig::default()).unwrap();
    assert_eq!(valid[0].bytes, bytes);
}
