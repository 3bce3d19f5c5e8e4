//! Parses a definition together with the schemas that it refers to, within limits of depth, size
//! and time.

use std::collections::HashMap;
use std::sync::Arc;

use crate::definition::{Definition, Forms, Stored, digest};
use crate::error::ApiError;
use crate::names;
use crate::state::Registry;
use ottla_schemas::limits::{IMPORT_BYTES_MAX, IMPORT_DEPTH_MAX, IMPORTS_MAX};
use ottla_schemas::{Import, Schema, SchemaSource, Strictness};

pub(crate) struct Resolver<'a> {
    registry: &'a Registry,
    is_out_of_time: &'a dyn Fn() -> bool,
    /// The references of the schema that is being parsed, by subject and version.
    parsed: HashMap<(String, i32), Arc<SchemaSource>>,
    parsed_bytes: usize,
}

impl<'a> Resolver<'a> {
    pub(crate) fn new(registry: &'a Registry, is_out_of_time: &'a dyn Fn() -> bool) -> Self {
        Self { registry, is_out_of_time, parsed: HashMap::new(), parsed_bytes: 0 }
    }

    /// Parses a definition of `subject`, whose context its references are in.
    pub(crate) fn parse(
        &mut self,
        subject: &str,
        definition: &Definition,
        strictness: Strictness,
    ) -> Result<Schema, ApiError> {
        self.parsed.clear();
        self.parsed_bytes = 0;
        self.parse_at(0, subject, definition, strictness)
    }

    /// The size of the texts that the last parsed schema refers to.
    pub(crate) fn referenced_bytes(&self) -> usize {
        self.parsed_bytes
    }

    /// `None` if the schema does not parse.
    pub(crate) fn forms(
        &mut self,
        subject: &str,
        stored: &Stored,
    ) -> Result<Option<Forms>, ApiError> {
        if let Some(forms) = stored.forms.get() {
            return Ok(Some(*forms));
        }
        let Ok(schema) = self.parse(subject, &stored.definition, Strictness::Stored) else {
            return self.check_time().map(|()| None);
        };
        let (printed, normalized) = (digest(schema.text()), digest(&schema.normalized()));
        Ok(Some(*stored.forms.get_or_init(|| Forms { printed, normalized })))
    }

    pub(crate) fn check_time(&self) -> Result<(), ApiError> {
        match (self.is_out_of_time)() {
            true => Err(ApiError::new(50002, "Parsing and comparing the schemas takes too long.")),
            false => Ok(()),
        }
    }

    fn parse_at(
        &mut self,
        depth: usize,
        subject: &str,
        definition: &Definition,
        strictness: Strictness,
    ) -> Result<Schema, ApiError> {
        let mut imports = Vec::new();
        for reference in &definition.references {
            let target = names::qualified(names::context_of(subject), &reference.subject);
            let source = self.referenced(depth + 1, target, reference.version)?;
            imports.push(Import { name: reference.name.clone(), source });
        }
        self.check_time()?;
        Ok(Schema::parse(definition.format, &definition.text, &imports, strictness)?)
    }

    fn referenced(
        &mut self,
        depth: usize,
        subject: String,
        number: i32,
    ) -> Result<Arc<SchemaSource>, ApiError> {
        let key = (subject, number);
        if let Some(source) = self.parsed.get(&key) {
            return Ok(source.clone());
        }
        let subject = &key.0;
        let version = self.registry.version(subject, number);
        let definition = &version.ok_or_else(|| missing(subject, number))?.schema.definition;
        self.parsed_bytes += definition.text.len();
        // The depth also ends cycles, which imported schemas can have.
        if depth > IMPORT_DEPTH_MAX
            || self.parsed.len() >= IMPORTS_MAX
            || self.parsed_bytes > IMPORT_BYTES_MAX
        {
            return Err(ApiError::too_large(format!(
                "A schema may refer to {IMPORTS_MAX} others, of {IMPORT_BYTES_MAX} bytes \
                 together, and {IMPORT_DEPTH_MAX} deep."
            )));
        }
        let source = self.parse_at(depth, subject, definition, Strictness::Stored)?.source();
        self.parsed.insert(key, source.clone());
        Ok(source)
    }
}

pub(crate) fn missing(subject: &str, version: i32) -> ApiError {
    let reason = format!("it refers to version {version} of '{subject}', which does not exist");
    ApiError::invalid_schema(reason)
}
