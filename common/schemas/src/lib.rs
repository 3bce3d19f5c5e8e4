//! The schema formats: Avro, Protobuf and JSON Schema. A [`Schema`] is parsed once. It then gives
//! its stored text, compares itself with other versions, and checks, decodes and encodes payloads.

mod avro;
mod binary;
mod comparison;
mod errors;
mod framing;
mod json;
mod json_schema;
pub mod limits;
mod protobuf;
mod shape;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use prost_reflect::prost_types::FileDescriptorProto;

use self::avro::{Avro, Style};
pub use self::comparison::{Incompatibility, Policy};
pub use self::errors::{PayloadError, SchemaError};
pub use self::framing::{
    Frame, Framed, KEY_SCHEMA_HEADER, SchemaId, VALUE_SCHEMA_HEADER, write_frame,
};
pub use self::json::{Json, JsonError, tree_bytes};
use self::json_schema::JsonSchema;
use self::limits::{
    DECODED_BYTES_MAX, DECODING_MEMORY_FACTOR, IMPORT_BYTES_MAX, IMPORT_DEPTH_MAX, IMPORTS_MAX,
    SCHEMA_BYTES_MAX,
};
use self::protobuf::Protobuf;
pub use self::shape::{Field, Shape};

/// Whether this build can check payloads against a JSON Schema.
pub const JSON_PAYLOADS: bool = cfg!(feature = "json-payloads");

/// Test suites tell the builds apart by this text, so a build with the feature must not contain it.
const NO_JSON_PAYLOADS: Option<&str> = match JSON_PAYLOADS {
    true => None,
    false => Some(
        "this build cannot check payloads against a JSON Schema: use a released package, or build \
         with --features json-payloads",
    ),
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Format {
    #[default]
    Avro,
    Protobuf,
    Json,
}

impl Format {
    pub const ALL: [Format; 3] = [Format::Avro, Format::Protobuf, Format::Json];

    /// The value of `schemaType`.
    pub fn name(self) -> &'static str {
        match self {
            Format::Avro => "AVRO",
            Format::Protobuf => "PROTOBUF",
            Format::Json => "JSON",
        }
    }

    /// Ignores case.
    pub fn from_name(name: &str) -> Option<Format> {
        Format::ALL.into_iter().find(|format| format.name().eq_ignore_ascii_case(name))
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    /// For a schema that is about to be registered: validates names, defaults and keywords.
    New,
    /// For a schema that some registry has accepted, perhaps under older rules.
    Stored,
}

/// A schema that another one refers to.
#[derive(Clone, Debug)]
pub struct Import {
    /// The Avro full name, the Protobuf import path, or the JSON `$ref`.
    pub name: String,
    pub source: Arc<SchemaSource>,
}

/// What others need of a schema that they refer to. It lacks the parsed form, which repeats that of
/// all imports: a thousand references to one large schema would hold it a thousand times.
pub struct SchemaSource {
    format: Format,
    text: String,
    imports: Vec<Import>,
    /// The length of the longest chain of imports.
    import_depth: usize,
    /// The declarations of a Protobuf file, with full names.
    linked: Option<Arc<FileDescriptorProto>>,
}

/// A parsed schema with all that it refers to. Clones share it.
///
/// Several methods take a `path`, which selects a Protobuf message: see [`Frame::path`]. The other
/// formats ignore it.
#[derive(Clone)]
pub struct Schema(Arc<Parsed>);

struct Parsed {
    model: Model,
    source: Arc<SchemaSource>,
}

enum Model {
    Avro(Avro),
    Protobuf(Box<Protobuf>),
    Json(JsonSchema),
}

impl Schema {
    /// `imports` are the direct references. A Protobuf schema is text or a `FileDescriptorProto` in
    /// base64.
    pub fn parse(
        format: Format,
        text: &str,
        imports: &[Import],
        strictness: Strictness,
    ) -> Result<Schema, SchemaError> {
        check_size(text, strictness)?;
        let text = text.trim_start_matches('\u{feff}');
        if text.trim().is_empty() {
            return Err(SchemaError::Invalid("the schema is empty".to_owned()));
        }
        let import_depth = imports.iter().map(|i| i.source.import_depth + 1).max().unwrap_or(0);
        let all = transitive(imports);
        check_imports(format, &all, import_depth)?;
        let (model, text) = match format {
            Format::Avro => {
                let avro = Avro::parse(text, &texts(&all), strictness)?;
                let text = avro.print(false)?.to_string();
                (Model::Avro(avro), text)
            }
            Format::Protobuf => {
                let protobuf = Protobuf::parse(text, &files(&all))?;
                let text = protobuf.text()?;
                (Model::Protobuf(Box::new(protobuf)), text)
            }
            Format::Json => {
                let document = Json::parse(text)?;
                let schema = JsonSchema::load(&document, &texts(&all), strictness)?;
                (Model::Json(schema), document.to_string())
            }
        };
        check_size(&text, strictness)?;
        let linked = if let Model::Protobuf(file) = &model { Some(file.linked()) } else { None };
        let source = SchemaSource { format, text, imports: imports.to_vec(), import_depth, linked };
        Ok(Schema(Arc::new(Parsed { model, source: Arc::new(source) })))
    }

    /// For an [`Import`] of this schema.
    pub fn source(&self) -> Arc<SchemaSource> {
        self.0.source.clone()
    }

    pub fn format(&self) -> Format {
        self.0.source.format
    }

    /// The form in which Confluent's registry stores the schema.
    pub fn text(&self) -> &str {
        &self.0.source.text
    }

    /// The stored form with a fixed order for everything whose order means nothing.
    pub fn normalized(&self) -> String {
        let normalized = match &self.0.model {
            Model::Avro(avro) => avro.print(true).ok().map(|json| json.to_string()),
            Model::Protobuf(protobuf) => protobuf.normalized().ok(),
            Model::Json(_) => Json::parse(self.text()).ok().map(|json| json.sorted().to_string()),
        };
        // The same printers made the stored text, so they do not fail here.
        normalized.unwrap_or_else(|| self.text().to_owned())
    }

    /// The stored form, indented.
    pub fn pretty(&self) -> String {
        Json::parse(self.text()).map_or_else(|_| self.text().to_owned(), |json| json.pretty())
    }

    /// A Protobuf schema as a `FileDescriptorProto` in base64.
    pub fn serialized(&self) -> Option<String> {
        Some(self.protobuf()?.serialized(&files(&transitive(&self.0.source.imports))))
    }

    /// The name that subject name strategies use: the full name of the Avro type or the Protobuf
    /// message, or the `title` of a JSON Schema.
    pub fn record_name(&self, path: &[u32]) -> Option<String> {
        let name = match &self.0.model {
            Model::Avro(avro) => avro.full_name(),
            Model::Protobuf(protobuf) => protobuf.message_name(path),
            Model::Json(schema) => schema.title(),
        };
        name.map(str::to_owned)
    }

    /// The path of the Protobuf message with this full or short name.
    pub fn message_path(&self, name: &str) -> Option<Vec<u32>> {
        self.protobuf()?.message_path(name)
    }

    /// Why this schema cannot read data written with `writer`. Empty if it can.
    pub fn incompatibilities(&self, writer: &Schema, policy: Policy) -> Vec<Incompatibility> {
        match (&self.0.model, &writer.0.model) {
            (Model::Avro(reader), Model::Avro(writer)) => avro::compare(reader, writer),
            (Model::Protobuf(reader), Model::Protobuf(writer)) => protobuf::compare(reader, writer),
            (Model::Json(reader), Model::Json(writer)) => {
                json_schema::compare(reader, writer, policy)
            }
            _ => vec![Incompatibility {
                rule: "SCHEMA_TYPE_CHANGED",
                path: "schemaType".to_owned(),
                message: format!("the reader is {}, the writer {}", self.format(), writer.format()),
            }],
        }
    }

    /// Checks a payload without its framing. The work is at most linear in its size.
    pub fn validate(&self, path: &[u32], payload: &[u8]) -> Result<(), PayloadError> {
        match &self.0.model {
            Model::Avro(avro) => avro::validate(avro, payload),
            Model::Protobuf(protobuf) => protobuf.validate(path, payload),
            #[cfg(feature = "json-payloads")]
            Model::Json(schema) => {
                check_json_size(payload, limits::PAYLOAD_TREE_BYTES_MAX)?;
                let imports = &self.0.source.imports;
                schema.validate(payload, self.text(), &|| texts(&transitive(imports)))
            }
            #[cfg(not(feature = "json-payloads"))]
            Model::Json(_) => Err(PayloadError::new(self.unchecked().unwrap_or_default())),
        }
    }

    /// Turns a payload into one line of JSON. A JSON payload is not checked against the schema.
    pub fn decode(&self, path: &[u32], payload: &[u8]) -> Result<String, PayloadError> {
        self.decode_within(path, payload, DECODED_BYTES_MAX)
    }

    /// [`Schema::decode`] that gives up beyond about `bytes_max` of JSON, or beyond
    /// [`DECODING_MEMORY_FACTOR`] times as much working memory.
    pub fn decode_within(
        &self,
        path: &[u32],
        payload: &[u8],
        bytes_max: usize,
    ) -> Result<String, PayloadError> {
        match &self.0.model {
            Model::Avro(avro) => avro::decode(avro, payload, bytes_max, Style::Plain),
            Model::Protobuf(protobuf) => protobuf.decode(path, payload, bytes_max),
            Model::Json(_) if payload.len() > bytes_max => {
                Err(PayloadError::too_large_to_decode(bytes_max))
            }
            Model::Json(_) => {
                check_json_size(payload, bytes_max.saturating_mul(DECODING_MEMORY_FACTOR))?;
                Ok(Json::parse(binary::utf8(payload)?)?.to_string())
            }
        }
    }

    /// [`Schema::decode`] for JSON that will be encoded again: an Avro union names its branch.
    pub fn decode_for_editing(&self, path: &[u32], payload: &[u8]) -> Result<String, PayloadError> {
        match &self.0.model {
            Model::Avro(avro) => {
                avro::decode(avro, payload, DECODED_BYTES_MAX, Style::NamedBranches)
            }
            _ => self.decode(path, payload),
        }
    }

    /// The types of what [`Schema::decode_shaped`] prints.
    pub fn shape(&self, path: &[u32]) -> Shape {
        match &self.0.model {
            Model::Avro(avro) => avro::shape(avro),
            Model::Protobuf(protobuf) => protobuf.shape(path).unwrap_or_default(),
            Model::Json(schema) => schema.shape(),
        }
    }

    /// [`Schema::decode`] for a reader that knows the [`Shape`]. A JSON payload is returned as it
    /// is, unparsed: the reader has to look at its types anyway.
    pub fn decode_shaped(&self, path: &[u32], payload: &[u8]) -> Result<String, PayloadError> {
        match &self.0.model {
            Model::Avro(avro) => avro::decode(avro, payload, DECODED_BYTES_MAX, Style::Shaped),
            Model::Protobuf(_) => self.decode(path, payload),
            Model::Json(_) => Ok(binary::utf8(payload)?.to_owned()),
        }
    }

    /// Why [`Schema::encode`] takes JSON that does not fit this schema, if it does.
    pub fn unchecked(&self) -> Option<&'static str> {
        NO_JSON_PAYLOADS.filter(|_| self.format() == Format::Json)
    }

    /// Turns JSON into a payload without framing. It accepts what [`Schema::decode`] prints, unless
    /// that fits several records of an Avro union.
    pub fn encode(&self, path: &[u32], json: &str) -> Result<Vec<u8>, PayloadError> {
        let value = Json::parse(json)?;
        match &self.0.model {
            Model::Avro(avro) => avro::encode(avro, &value),
            Model::Protobuf(protobuf) => protobuf.encode(path, &value),
            Model::Json(_) => {
                let payload = value.to_string().into_bytes();
                if JSON_PAYLOADS {
                    self.validate(path, &payload)?;
                }
                Ok(payload)
            }
        }
    }

    fn protobuf(&self) -> Option<&Protobuf> {
        match &self.0.model {
            Model::Protobuf(protobuf) => Some(protobuf),
            _ => None,
        }
    }
}

impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0.source, f)
    }
}

impl fmt::Debug for SchemaSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.format, self.text)
    }
}

/// The stored text of an import, under the name by which it is imported.
#[derive(Clone, Copy)]
struct ImportText<'a> {
    name: &'a str,
    text: &'a str,
}

fn texts<'a>(imports: &[&'a Import]) -> Vec<ImportText<'a>> {
    imports.iter().map(|i| ImportText { name: &i.name, text: &i.source.text }).collect()
}

fn files<'a>(imports: &[&'a Import]) -> protobuf::Files<'a> {
    imports.iter().filter_map(|i| Some((i.name.as_str(), i.source.linked.as_deref()?))).collect()
}

/// All imports, each after those that it needs. Of several with one name, the first one counts.
fn transitive(imports: &[Import]) -> Vec<&Import> {
    fn visit<'a>(imports: &'a [Import], seen: &mut HashSet<&'a str>, all: &mut Vec<&'a Import>) {
        for import in imports {
            if seen.insert(&import.name) {
                visit(&import.source.imports, seen, all);
                all.push(import);
            }
        }
    }
    let mut all = Vec::new();
    visit(imports, &mut HashSet::new(), &mut all);
    all
}

fn check_size(text: &str, strictness: Strictness) -> Result<(), SchemaError> {
    let limit = if strictness == Strictness::New { SCHEMA_BYTES_MAX } else { IMPORT_BYTES_MAX };
    if text.len() > limit {
        let size = text.len();
        return Err(SchemaError::TooLarge(format!(
            "the schema has {size} bytes, and the limit is {limit}"
        )));
    }
    Ok(())
}

fn check_json_size(payload: &[u8], tree_bytes_max: usize) -> Result<(), PayloadError> {
    // No byte takes a kilobyte, so most payloads need no count.
    if payload.len() <= tree_bytes_max >> 10 || tree_bytes(payload) <= tree_bytes_max {
        return Ok(());
    }
    Err(PayloadError::new("the payload has too many JSON values to be read"))
}

fn check_imports(format: Format, all: &[&Import], depth: usize) -> Result<(), SchemaError> {
    if let Some(other) = all.iter().find(|import| import.source.format != format) {
        let (name, found) = (errors::quoted(&other.name), other.source.format);
        return Err(SchemaError::Invalid(format!("the reference {name} is {found}, not {format}")));
    }
    let bytes: usize = all.iter().map(|import| import.source.text.len()).sum();
    let excess = if depth > IMPORT_DEPTH_MAX {
        format!("references are nested more than {IMPORT_DEPTH_MAX} deep")
    } else if all.len() > IMPORTS_MAX {
        format!("the schema refers to more than {IMPORTS_MAX} others")
    } else if bytes > IMPORT_BYTES_MAX {
        format!("the referenced schemas have {bytes} bytes, and the limit is {IMPORT_BYTES_MAX}")
    } else {
        return Ok(());
    };
    Err(SchemaError::TooLarge(excess))
}
