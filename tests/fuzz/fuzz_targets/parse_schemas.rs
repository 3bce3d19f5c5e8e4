//! Parses schemas, prints them in every form, parses those again, and compares them.
//!
//! The first byte is the format: `a`, `p` or `j`. Then come a reader, a writer and an import named
//! `lib`, with lines of `---` between them. With `d`, the reader is compiled to a Protobuf
//! descriptor, and the writer is a list of edits to that.
#![no_main]

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use libfuzzer_sys::fuzz_target;
use ottla_schemas::{Format, Import, Policy, Schema, SchemaError, Strictness};

/// The findings that a schema can have against itself.
const UNDECIDED: [&str; 2] = ["TOO_COMPLEX", "AMBIGUOUS_FIELD_ALIAS"];

fn parse(format: Format, text: &str, imports: &[Import]) -> Option<Schema> {
    let new = Schema::parse(format, text, imports, Strictness::New);
    let stored = Schema::parse(format, text, imports, Strictness::Stored);
    assert!(new.is_err() || stored.is_ok(), "a new schema is valid as a stored one");
    let schema = new.as_ref().ok()?;
    let again = |text: &str| match Schema::parse(format, text, imports, Strictness::Stored) {
        Err(SchemaError::Invalid(error)) => panic!("cannot parse our own text: {error}\n{text}"),
        parsed => parsed.ok(),
    };
    if let Some(copy) = again(schema.text()) {
        let found = copy.incompatibilities(schema, Policy::Strict);
        assert!(found.iter().all(|found| UNDECIDED.contains(&found.rule)), "{found:?}");
    }
    again(&schema.pretty());
    again(&schema.normalized());
    if let Some(descriptor) = schema.serialized() {
        again(&descriptor);
    }
    stored.ok()
}

fn edited_descriptor(schema: &Schema, edits: &[u8]) -> Option<String> {
    let mut bytes = BASE64_STANDARD.decode(schema.serialized()?).expect("base64");
    for edit in edits.chunks_exact(3) {
        let at = usize::from(u16::from_le_bytes([edit[0], edit[1]])) % bytes.len();
        bytes[at] ^= edit[2];
    }
    Some(BASE64_STANDARD.encode(bytes))
}

fuzz_target!(|data: &[u8]| {
    let Some((mode, text)) = data.split_first() else { return };
    let format = match mode {
        b'a' => Format::Avro,
        b'j' => Format::Json,
        b'p' | b'd' => Format::Protobuf,
        _ => return,
    };
    let text = String::from_utf8_lossy(text);
    let mut parts = text.split("\n---\n");
    let [reader, writer, import] = [(); 3].map(|()| parts.next().unwrap_or_default());
    let import = Schema::parse(format, import, &[], Strictness::Stored);
    let import = import.map(|schema| Import { name: "lib".to_owned(), source: schema.source() });
    let imports = Vec::from_iter(import);
    let Some(reader) = parse(format, reader, &imports) else { return };
    let edited = (*mode == b'd').then(|| edited_descriptor(&reader, writer.as_bytes())).flatten();
    let Some(writer) = parse(format, edited.as_deref().unwrap_or(writer), &imports) else { return };
    for (reader, writer) in [(&reader, &writer), (&writer, &reader)] {
        reader.incompatibilities(writer, Policy::Strict);
        reader.incompatibilities(writer, Policy::Lenient);
    }
});
