//! A key or a value in the form: its text and its format, and the way to bytes and back.

use bytes::Bytes;
use ottla_operations::record_text::Encoding;
use ottla_operations::registry::{Editable, Encoder, Part, indent_json};
use ottla_protocol::records::Record;
use ottla_schemas::Json;

use crate::failure::{Failure, Outcome};
use crate::limits::SHOWN_BYTES_MAX;
use crate::records::Content;
use crate::text::{CommandLine, is_unprintable};
use crate::viewer::Registry;

/// The format of a tombstone's value.
pub(super) const NULL: &str = "null";
/// Begins the format of a part with a schema: `schema:SUBJECT[:VERSION]`.
pub(super) const SCHEMA: &str = "schema:";

/// Besides those with a schema. The others are the names of encodings.
pub(super) const FORMATS: [(&str, &str); 6] = [
    ("", "Text, as it is"),
    ("hex", "Bytes in hex"),
    ("base64", "Bytes in base64"),
    ("int", "An int of 4 bytes"),
    ("long", "A long of 8 bytes"),
    ("uuid", "A UUID of 16 bytes"),
];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Typed {
    pub text: String,
    pub format: String,
    /// Of a Protobuf schema; empty for the first.
    pub message: String,
}

/// A part of the record that the form began with.
#[derive(Default)]
pub(super) struct Original {
    pub typed: Typed,
    pub bytes: Option<Bytes>,
}

pub(super) struct Encoded {
    pub bytes: Option<Bytes>,
    /// What gives the same bytes on the command line.
    pub typed: Typed,
    /// The name of its Avro record or Protobuf message.
    pub type_name: Option<String>,
    pub warning: Option<String>,
}

fn name_of(part: Part) -> &'static str {
    if part == Part::Key { "key" } else { "value" }
}

impl Typed {
    fn hex(bytes: &[u8]) -> Self {
        let text = String::from_utf8_lossy(&Encoding::Hex.show(bytes)).into_owned();
        Self { text, format: Encoding::Hex.name().to_owned(), message: String::new() }
    }

    pub(super) fn add_flags(&self, command: CommandLine, part: Part) -> CommandLine {
        let [schema, message, encoding] = match part {
            Part::Key => ["--key-schema", "--key-message", "--key-encoding"],
            Part::Value => ["--schema", "--message", "--value-encoding"],
        };
        match self.format.strip_prefix(SCHEMA) {
            Some(name) => command.flag(schema, name).flag(message, &self.message),
            None if self.format == NULL => command.switch("--tombstone", true),
            None => command.flag(encoding, &self.format),
        }
    }

    /// An empty key is none.
    async fn encode(&self, registry: Option<&Registry>, part: Part) -> Outcome<Encoded> {
        let name = name_of(part);
        let invalid = |reason: String| Failure::invalid(&format!("the {name}: {reason}"));
        let mut encoded =
            Encoded { bytes: None, typed: Typed::default(), type_name: None, warning: None };
        if part == Part::Key && self.text.is_empty() {
            return Ok(encoded);
        }
        encoded.typed.format.clone_from(&self.format);
        if part == Part::Value && self.format == NULL {
            return Ok(encoded);
        }
        encoded.typed = self.clone();
        let Some(schema) = self.format.strip_prefix(SCHEMA) else {
            if !self.message.is_empty() {
                return Err(invalid("a message needs a format with a schema".to_owned()));
            }
            let encoding = match self.format.as_str() {
                "" => Encoding::Text,
                format => Encoding::from_name(format)
                    .ok_or_else(|| invalid(format!("there is no format {format}")))?,
            };
            let bytes = encoding.read(self.text.as_bytes()).map_err(invalid)?;
            return Ok(Encoded { bytes: Some(bytes.into_owned().into()), ..encoded });
        };
        let registry =
            registry.ok_or_else(|| Failure::unavailable("there is no schema registry"))?;
        let message = Some(self.message.as_str()).filter(|message| !message.is_empty());
        let encoder = Encoder::named(&registry.client, schema, message).await?;
        encoded.bytes = Some(encoder.encode(self.text.as_bytes()).map_err(invalid)?);
        encoded.type_name = encoder.record_name();
        let unchecked = |reason| format!("The {name} is not checked, since {reason}.");
        encoded.warning = encoder.unchecked().map(unchecked);
        // The blanks of JSON that is encoded do not reach the record.
        if let Ok(json) = Json::parse(&self.text) {
            encoded.typed.text = json.to_string();
        }
        Ok(encoded)
    }

    /// A part that was not edited keeps the bytes of its original.
    pub(super) async fn encode_copy(
        &self,
        original: Option<&Original>,
        registry: Option<&Registry>,
        part: Part,
    ) -> Outcome<Encoded> {
        let Some(Original { typed, bytes: Some(bytes) }) = original else {
            return self.encode(registry, part).await;
        };
        let again = typed.encode(registry, part).await.ok();
        let again = again.filter(|again| again.bytes.as_ref() == Some(bytes));
        if self == typed {
            let (typed, bytes) = (Self::hex(bytes), Some(bytes.clone()));
            return Ok(again.unwrap_or(Encoded { bytes, typed, type_name: None, warning: None }));
        }
        let mut encoded = self.encode(registry, part).await?;
        if again.is_none() && self.format.starts_with(SCHEMA) && self.format == typed.format {
            encoded.warning = Some(format!(
                "Even without an edit, this JSON gives other bytes than the original {}. Fields \
                 that the schema does not know are lost.",
                name_of(part)
            ));
        }
        Ok(encoded)
    }
}

impl Original {
    pub(super) async fn of(
        registry: Option<&Registry>,
        topic: &str,
        record: &Record,
        part: Part,
    ) -> Outcome<Self> {
        let bytes = if part == Part::Key { &record.key } else { &record.value };
        let Some(own) = bytes else {
            let format = if part == Part::Key { "" } else { NULL };
            let typed = Typed { format: format.to_owned(), ..Typed::default() };
            return Ok(Self { typed, bytes: None });
        };
        let too_large = || {
            let name = name_of(part);
            Failure::invalid(&format!(
                "the record’s {name} is too large to edit; resend it as it is"
            ))
        };
        if own.len() > SHOWN_BYTES_MAX {
            return Err(too_large());
        }
        let editable = match registry {
            Some(registry) => registry.decoder.editable(topic, record, part).await,
            None => None,
        };
        // Browsers change these characters in a field.
        let is_changed = |c: char| match part {
            Part::Key => is_unprintable(c),
            Part::Value => c == '\r' || c == '\0',
        };
        let typed = match (editable, Content::plain(Some(own)).text()) {
            (Some(Ok(Editable { json, .. })), _) if json.len() > SHOWN_BYTES_MAX => {
                return Err(too_large());
            }
            (Some(Ok(Editable { json, schema, message })), _) => Typed {
                text: indent_json(&json).filter(|_| part == Part::Value).unwrap_or(json),
                format: format!("{SCHEMA}{schema}"),
                message: message.unwrap_or_default(),
            },
            (None, Some(text)) if !text.contains(is_changed) => {
                Typed { text: text.to_owned(), ..Typed::default() }
            }
            _ => Typed::hex(own),
        };
        Ok(Self { typed, bytes: bytes.clone() })
    }
}
