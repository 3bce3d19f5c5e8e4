//! Decodes the records of a search with the broker's copy of the schema registry.
//!
//! It uses only the subjects `{topic}-key` and `{topic}-value`, which the right to read the topic
//! covers. Whatever it cannot decode goes to the client, which asks the registry itself.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;

use ottla_metadata::limits::SEARCH_DECODED_BYTES_MAX;
use ottla_protocol::records::RecordView;
use ottla_schemas::{Framed, Schema, SchemaId};
use ottla_search::Content;
use ottla_search::framing::Part;

use crate::schemas::Schemas;

/// The look-ups that are remembered. Binary data can look framed, each record with another ID.
const REMEMBERED_MAX: usize = 256;

/// The parsed schemas among them, each of which can be large. Records with further schemas are left
/// to the client.
const SCHEMAS_MAX: usize = 32;

pub(super) struct TopicDecoder<'a> {
    /// `None` if the client has another registry, or this broker serves none.
    schemas: Option<&'a Schemas>,
    topic: &'a str,
    /// By the subject's suffix and the ID.
    known: RefCell<HashMap<(&'static str, SchemaId), Option<Schema>>>,
    /// Set if a newer copy of the registry might have a missing schema.
    lacks_schema: &'a Cell<bool>,
}

impl<'a> TopicDecoder<'a> {
    pub(super) fn new(
        schemas: &'a Schemas,
        topic: &'a str,
        is_shared: bool,
        lacks_schema: &'a Cell<bool>,
    ) -> Self {
        let schemas = Some(schemas).filter(|it| is_shared && it.address.get().is_some());
        Self { schemas, topic, known: RefCell::default(), lacks_schema }
    }

    pub(super) fn decode(&self, part: Part, record: &RecordView<'_>) -> Content {
        self.json(part, record).map_or(Content::Encoded, Content::Json)
    }

    fn json(&self, part: Part, record: &RecordView<'_>) -> Option<String> {
        let schemas = self.schemas?;
        let framed = Framed::read(part.schema_header_of(record), part.of(record)?).ok()?;
        let suffix = if part == Part::Key { "key" } else { "value" };
        let mut known = self.known.borrow_mut();
        if known.len() >= REMEMBERED_MAX {
            known.retain(|_, schema| schema.is_some());
        }
        let is_new = !known.contains_key(&(suffix, framed.id));
        if is_new && known.values().flatten().count() >= SCHEMAS_MAX {
            return None;
        }
        let schema = known.entry((suffix, framed.id)).or_insert_with(|| {
            let (subject, view) = (format!("{}-{suffix}", self.topic), schemas.views.latest());
            let found = view
                .as_ref()
                .and_then(|view| schemas.parsed.of_subject(&view.registry, &subject, framed.id));
            if found.is_none() && view.is_none_or(|view| !view.is_recent()) {
                self.lacks_schema.set(true);
            }
            found
        });
        let schema = schema.as_ref()?;
        let frame = framed.split(schema.format()).ok()?;
        schema.decode_within(&frame.path, frame.payload, SEARCH_DECODED_BYTES_MAX).ok()
    }
}
