//! The limits of a registry. Those of single schemas are in [`ottla_schemas::limits`]. They apply
//! to requests: whatever the log holds is replayed.

/// A request's body. JSON's escapes can double the size of a schema.
pub const BODY_BYTES_MAX: usize = 4 << 20;

/// About the memory of a body once it is parsed.
pub(crate) const BODY_TREE_BYTES_MAX: usize = 16 << 20;

/// The name of a context. A single znode holds all of them.
pub(crate) const CONTEXT_BYTES_MAX: usize = 255;

/// The name of a subject, with its context. Protobuf imports make subjects of whole paths.
pub(crate) const SUBJECT_BYTES_MAX: usize = 1024;

/// The metadata and rules of a schema together, and the config of a subject.
pub(crate) const CONTRACT_BYTES_MAX: usize = 256 << 10;

/// Contexts that have ever had a schema. Each write repeats their last ids.
pub(crate) const CONTEXTS_MAX: usize = 1000;

/// The versions of a subject. A look-up may compare all of them.
pub(crate) const VERSIONS_MAX: usize = 10_000;

/// About the memory of all subjects, schemas and configs, which each broker holds.
pub(crate) const REGISTRY_BYTES_MAX: usize = 512 << 20;

/// The schemas in one response of `GET /schemas`.
pub(crate) const LISTED_SCHEMAS_MAX: usize = 1000;

/// Their size together. Many subjects can share one large schema.
pub(crate) const LISTED_BYTES_MAX: usize = 32 << 20;

/// The reasons that a refusal names.
pub(crate) const REASONS_MAX: usize = 20;

/// The texts of the schemas that validation keeps parsed, which takes 5 to 50 times as much.
pub(crate) const PARSED_BYTES_MAX: usize = 4 << 20;

/// The texts that are parsed for the keys or the values of one batch. Its records can alternate
/// between more schemas than the cache holds.
pub(crate) const BATCH_PARSED_BYTES_MAX: usize = 4 * PARSED_BYTES_MAX;
