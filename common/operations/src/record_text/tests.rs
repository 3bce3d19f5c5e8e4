//! Random records and parts survive the way to text and back.

use ottla_client::producer::ProducerRecord;

use super::*;

const SEED: u64 = 46_341;

/// Often text, with what JSON has to escape, and often as long as a number or a UUID.
fn some_bytes(random: &mut fastrand::Rng) -> Vec<u8> {
    const PIECES: [&str; 10] =
        ["\"", "\\", "\0", "\r\n", "\u{feff}", "\u{2028}", "😀", "null", "0x", " "];
    let length = [0, 1, 4, 8, 16, 33][random.usize(..6)];
    match random.bool() {
        true => (0..length).map(|_| random.u8(..)).collect(),
        false => (0..length).flat_map(|_| PIECES[random.usize(..PIECES.len())].bytes()).collect(),
    }
}

fn bytes_or_null(random: &mut fastrand::Rng) -> Option<Vec<u8>> {
    (random.u8(..5) > 0).then(|| some_bytes(random))
}

#[test]
fn a_line_is_read_back_as_the_same_record() {
    println!("seed {SEED}");
    let random = &mut fastrand::Rng::with_seed(SEED);
    let json = r#"{"n":18446744073709551617}"#.to_owned();
    let decoded = Decoded { json, schema_id: Some(7), schema_type: "AVRO".to_owned() };
    for _ in 0..2000 {
        let (key, value) = (bytes_or_null(random), bytes_or_null(random));
        let headers: Vec<_> =
            (0..random.u8(..4)).map(|_| (some_bytes(random), bytes_or_null(random))).collect();
        let line = RecordLine {
            topic: "t",
            partition: random.i32(0..),
            offset: random.i64(0..),
            timestamp_ms: random.i64(-1..),
            key: key.as_deref(),
            value: value.as_deref(),
            headers: headers.iter().map(|(key, it)| (key.as_slice(), it.as_deref())).collect(),
            delivery_count: random.bool().then_some(1),
            decoded: [(); 2].map(|()| random.bool().then_some(&decoded)),
            is_export: random.bool(),
        };
        let mut text = Vec::new();
        line.write(&mut text).unwrap();
        let text = text.strip_suffix(b"\n").unwrap();
        assert!(!text.iter().any(|byte| b"\r\n".contains(byte)), "{line:?}");
        let parsed = JsonRecord::parse(text).unwrap();
        let read = parsed.record(ProducerRecord::default(), &parsed.headers);
        assert_eq!((read.key, read.value), (line.key, line.value));
        assert_eq!(read.partition, Some(line.partition));
        assert_eq!(read.timestamp_ms, Some(line.timestamp_ms));
        let headers: Vec<_> =
            read.headers.iter().map(|it| (&*it.key, it.value.as_deref())).collect();
        assert_eq!(headers, line.headers);
    }
}

#[test]
fn an_export_shows_decoded_parts_under_their_own_names() {
    let json = r#"{"id":1}"#.to_owned();
    let decoded = Decoded { json, schema_id: Some(7), schema_type: "AVRO".to_owned() };
    let line = RecordLine {
        timestamp_ms: 9,
        key: Some(b"\0\0\0\x01"),
        value: Some(b"\0\0\0\0\x07\x02"),
        decoded: [None, Some(&decoded)],
        is_export: true,
        ..RecordLine::default()
    };
    let mut text = Vec::new();
    line.write(&mut text).unwrap();
    let expected = concat!(
        r#"{"partition":0,"offset":0,"timestamp":9,"key_base64":"AAAAAQ==","value":{"id":1},"#,
        r#""headers":[],"timestamp_ms":9,"value_bytes_base64":"AAAAAAcC"}"#,
    );
    assert_eq!(str::from_utf8(&text).unwrap().trim_end(), expected);
}

#[test]
fn every_encoding_reads_back_what_it_shows() {
    println!("seed {SEED}");
    let random = &mut fastrand::Rng::with_seed(SEED);
    for bytes in (0..2000).map(|_| some_bytes(random)) {
        for encoding in Encoding::ALL {
            let shown = encoding.show(&bytes);
            assert_eq!(*encoding.read(&shown).unwrap(), *bytes, "{encoding:?}");
        }
    }
}

#[test]
fn encodings_write_what_serializers_write() {
    let uuid: Vec<u8> = (0..16).collect();
    let cases: [(Encoding, &[u8], &str); 6] = [
        (Encoding::Hex, &[0, 255], "00ff"),
        (Encoding::Base64, &[0, 255], "AP8="),
        (Encoding::Int, &[255, 255, 255, 254], "-2"),
        (Encoding::Long, &[0, 0, 0, 0, 0, 0, 1, 0], "256"),
        (Encoding::Long, &[1, 0], "0x0100"),
        (Encoding::Uuid, &uuid, "00010203-0405-0607-0809-0a0b0c0d0e0f"),
    ];
    for (encoding, bytes, text) in cases {
        assert_eq!(*encoding.show(bytes), *text.as_bytes());
    }
    assert_eq!(*Encoding::Hex.read(b"0x00 FF").unwrap(), [0, 255]);
    assert_eq!(*Encoding::Base64.read(b"AP8").unwrap(), [0, 255]);
    assert!(Encoding::Hex.read(b"abc").is_err() && Encoding::Hex.read(b"zz").is_err());
    assert!(Encoding::Base64.read(b"AP8=AP8=").is_err());
    assert!(Encoding::Int.read(b"3000000000").is_err() && Encoding::Long.read(b"1 000").is_err());
}
