//! The limits of schemas and payloads. They bound the time, the memory and the stack that a client
//! can make a broker spend. Everything within them fits a stack of 2 MiB, also unoptimized.

/// The text of a new schema, as given and as stored. It must fit a record of the schemas topic.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;

/// The texts of all schemas that one refers to, directly or not. Also the limit for a single schema
/// that another registry has accepted.
pub const IMPORT_BYTES_MAX: usize = 4 << 20;

/// The longest chain of references.
pub const IMPORT_DEPTH_MAX: usize = 32;

/// The number of schemas that one refers to, directly or not.
pub const IMPORTS_MAX: usize = 1000;

/// A full name, or the URI of a JSON Schema. Each name repeats its namespace in memory.
pub const NAME_BYTES_MAX: usize = 512;

/// Nested arrays and objects in JSON text. An Avro record in a union takes four levels.
pub const JSON_NESTING_MAX: usize = 200;

/// Nested values in the option of a Protobuf schema. The parser allows messages 31 levels.
pub const OPTION_NESTING_MAX: usize = 32;

/// Declarations and list items in a Protobuf file. Some checks of the linker are quadratic in them.
pub const DECLARATIONS_MAX: usize = 30_000;

/// The work of one compatibility check, or of the checks of one schema. A step compares about one
/// field.
pub const STEPS_MAX: usize = 2_000_000;

/// How many types deep a compatibility check follows fields and references.
pub const COMPARISON_DEPTH_MAX: usize = 400;

/// How many incompatibilities one check reports.
pub const INCOMPATIBILITIES_MAX: usize = 20;

/// Nested records, messages, arrays and maps in an Avro or Protobuf payload, as in Protobuf's
/// own libraries.
pub const PAYLOAD_NESTING_MAX: usize = 100;

/// The JSON text of one decoded payload. It repeats field names, so it can be far larger.
pub const DECODED_BYTES_MAX: usize = 64 << 20;

/// About the memory of a parsed JSON payload: 300,000 small objects, or 4 million numbers.
pub const PAYLOAD_TREE_BYTES_MAX: usize = 256 << 20;

/// Decoding may take this many times the limit of its JSON text for other things: the tree of a
/// JSON payload, or the fields of a Protobuf message while they are sorted.
pub const DECODING_MEMORY_FACTOR: usize = PAYLOAD_TREE_BYTES_MAX / DECODED_BYTES_MAX;

/// The number of values in an Avro payload of this size. Nulls and empty records take no bytes, so
/// a few bytes can stand for any number of them.
pub const fn payload_values_max(payload_bytes: usize) -> usize {
    payload_bytes.saturating_mul(32).saturating_add(1024)
}

/// The work of checking a JSON payload of this size. A step applies about one keyword to one value.
pub const fn json_payload_steps_max(payload_bytes: usize) -> usize {
    payload_bytes.saturating_mul(200).saturating_add(50_000)
}

/// Targets of references, and patterns, in a JSON Schema against which payloads are checked. Each
/// is compiled, and freeing a chain of targets recurses.
pub const JSON_PARTS_MAX: usize = 1000;

const _: () = assert!(SCHEMA_BYTES_MAX <= IMPORT_BYTES_MAX);
const _: () = assert!(2 * PAYLOAD_NESTING_MAX <= JSON_NESTING_MAX);
