//! Protobuf schemas. protox parses the text and prost-reflect resolves the names. Payloads and
//! comparisons then work on a compact [`Model`] of the messages.

mod builtin;
mod compatibility;
mod decoder;
mod descriptor;
mod encoder;
mod linker;
mod model;
mod normalizer;
mod option_names;
mod options;
mod printer;
mod shape;
#[cfg(test)]
mod tests;
mod tokens;
mod wire;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use prost_reflect::prost_types::FileDescriptorProto;

pub(super) use self::compatibility::compare;
use self::model::Model;
use super::errors::{PayloadError, SchemaError};
use super::json::Json;
use super::shape::{Shape, Walk};

/// The linked declarations of imports, by their paths.
pub(super) type Files<'a> = HashMap<&'a str, &'a FileDescriptorProto>;

pub(super) struct Protobuf {
    /// The file as it was written: names are not resolved, and options are not interpreted.
    source: FileDescriptorProto,
    /// The same declarations in the same order, with full names and without most options.
    linked: Arc<FileDescriptorProto>,
    model: Model,
    /// The full names of the extensions that the file sees, among them its custom options.
    extensions: HashSet<String>,
}

impl Protobuf {
    pub(super) fn parse(text: &str, imports: &Files<'_>) -> Result<Protobuf, SchemaError> {
        let source = match descriptor::from_base64(text) {
            Some(bytes) => descriptor::to_source(&bytes, imports)?,
            None => linker::parse_source(text)?,
        };
        let file = linker::link(&source, imports)?;
        let linked = Arc::new(linker::linked(&file, &source));
        let extensions = file.parent_pool().all_extensions();
        let extensions = extensions.map(|extension| extension.full_name().to_owned()).collect();
        Ok(Protobuf { linked, model: Model::new(&file), source, extensions })
    }

    pub(super) fn linked(&self) -> Arc<FileDescriptorProto> {
        self.linked.clone()
    }

    pub(super) fn text(&self) -> Result<String, SchemaError> {
        printer::print(&self.source, false)
    }

    pub(super) fn normalized(&self) -> Result<String, SchemaError> {
        let mut file = normalizer::normalize(&self.source, &self.linked);
        option_names::qualify(&mut file, &self.extensions);
        printer::print(&file, true)
    }

    pub(super) fn serialized(&self, imports: &Files<'_>) -> String {
        descriptor::to_base64(self, imports)
    }

    pub(super) fn message_name(&self, path: &[u32]) -> Option<&str> {
        Some(&self.model.messages[self.model.message_at(path).ok()?].full_name)
    }

    pub(super) fn message_path(&self, name: &str) -> Option<Vec<u32>> {
        self.model.path_of(name)
    }

    pub(super) fn shape(&self, path: &[u32]) -> Option<Shape> {
        Some(shape::of_message(
            &self.model,
            self.model.message_at(path).ok()?,
            &mut Walk::default(),
        ))
    }

    pub(super) fn validate(&self, path: &[u32], payload: &[u8]) -> Result<(), PayloadError> {
        wire::validate(&self.model, self.model.message_at(path)?, payload, 0)
    }

    pub(super) fn decode(
        &self,
        path: &[u32],
        payload: &[u8],
        bytes_max: usize,
    ) -> Result<String, PayloadError> {
        self.validate(path, payload)?;
        decoder::decode(&self.model, self.model.message_at(path)?, payload, bytes_max)
    }

    pub(super) fn encode(&self, path: &[u32], value: &Json) -> Result<Vec<u8>, PayloadError> {
        encoder::encode(&self.model, self.model.message_at(path)?, value, 0)
    }
}
