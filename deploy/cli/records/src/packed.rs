//! Recognizes compressed files and archives, so that commands do not read their bytes as text.

/// The first bytes, what such a file is, and a command that prints its text.
const KINDS: [(&[u8], &str, &str); 8] = [
    (b"\x1f\x8b\x08", "compressed with gzip", "zcat"),
    (b"\x28\xb5\x2f\xfd", "compressed with zstd", "zstdcat"),
    (b"\x04\x22\x4d\x18", "compressed with lz4", "lz4cat"),
    (b"\xfd7zXZ\0", "compressed with xz", "xzcat"),
    (b"BZh?1AY&SY", "compressed with bzip2", "bzcat"),
    (b"PK\x03\x04", "a ZIP archive or a spreadsheet", ""),
    (b"PAR1\x15", "a Parquet file", ""),
    (b"Obj\x01", "an Avro container file", ""),
];

/// The most bytes that [`check`] looks at.
pub(crate) const START_SIZE: usize = 10;

/// Fails if the input called `name`, which begins with `start`, is no text.
pub fn check(name: &str, start: &[u8]) -> anyhow::Result<()> {
    let matches = |magic: &[u8]| {
        let is_equal = |(wanted, byte): (&u8, &u8)| wanted == byte || *wanted == b'?';
        start.len() >= magic.len() && magic.iter().zip(start).all(is_equal)
    };
    match KINDS.into_iter().find(|(magic, ..)| matches(magic)) {
        None => Ok(()),
        Some((_, kind, "")) => anyhow::bail!("{name} is {kind}, not text; export its text first"),
        Some((_, kind, tool)) => anyhow::bail!("{name} is {kind}; unpack it first, as with {tool}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_start_of_a_known_format_is_refused() {
        let advice = |start: &[u8]| check("f", start).err().map(|error| error.to_string());
        assert!(advice(b"\x1f\x8b\x08\0\0").is_some_and(|text| text.ends_with("zcat")));
        assert!(advice(b"BZh91AY&SY\x01").is_some_and(|text| text.ends_with("bzcat")));
        for text in [&b""[..], b"\x1f", b"BZh is text", b"PK,name", b"PAR1,2", b"Object", b"\0\xff"]
        {
            assert_eq!(advice(text), None);
        }
    }
}
