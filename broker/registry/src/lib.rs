//! Schema formats, their compatibility and decoders, and the state of a schema registry.

pub mod formats;
