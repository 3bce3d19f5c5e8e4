//! The limits of a search, which keep the work for one record small and linear in its size.

use ottla_protocol::records::RecordLimits;

/// The length of a filter's text. It has room for a long key.
pub const FILTER_BYTES_MAX: usize = 4096;

/// Each condition may read the whole record once.
pub const CONDITIONS_MAX: usize = 32;

/// Parentheses and negations within one another; the parser and the matcher recurse.
pub const NESTING_MAX: usize = 8;

/// A regular expression takes time in proportion to its compiled size times the length of the text.
pub const REGEXES_MAX: usize = 4;
pub const REGEX_COMPILED_BYTES_MAX: usize = 16 << 10;
/// A regular expression sees only the beginning of a longer key or value.
pub const REGEX_TEXT_BYTES_MAX: usize = 1 << 20;

/// How deep a field condition descends into a JSON document.
pub const JSON_DEPTH_MAX: usize = 64;

/// A batch that is larger when decompressed is reported as unreadable.
pub const RECORD_LIMITS: RecordLimits =
    RecordLimits { decompressed_bytes_max: 64 << 20, decompressed_record_bytes_max: usize::MAX };
