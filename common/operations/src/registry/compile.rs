//! Fetches what a schema refers to, and parses all of it.

use std::collections::HashMap;
use std::sync::Arc;

use ottla_common::tasks;
use ottla_schemas::limits::{IMPORT_DEPTH_MAX, IMPORTS_MAX};
use ottla_schemas::{Format, Import, SchemaSource, Strictness};

use super::{RegistryClient, RegistryError, Schema};

/// The text of a schema with all that it refers to.
const TEXT_BYTES_MAX: usize = 8 << 20;

/// A subject and a version.
type Name = (String, i32);

#[derive(Clone, Debug)]
pub(super) struct Compiled {
    pub schema: ottla_schemas::Schema,
    /// A measure of its memory.
    pub text_bytes: usize,
}

/// `subject` gives the context of the references.
pub(super) async fn compile(
    client: &RegistryClient,
    subject: &str,
    schema: Schema,
) -> Result<Compiled, RegistryError> {
    let (mut fetched, mut text_bytes) = (HashMap::new(), schema.text.len());
    let mut wanted = names(subject, &schema);
    while let Some(name) = wanted.pop() {
        if fetched.contains_key(&name) {
            continue;
        }
        if fetched.len() >= IMPORTS_MAX || text_bytes > TEXT_BYTES_MAX {
            return Err(RegistryError::Schema("the schema refers to too many others".to_owned()));
        }
        let version = client.version(&name.0, Some(name.1)).await?;
        text_bytes += version.schema.text.len();
        wanted.extend(names(&name.0, &version.schema));
        fetched.insert(name, version.schema);
    }
    let subject = subject.to_owned();
    let parsed = tasks::spawn_blocking(move || {
        Parser { fetched: &fetched, parsed: HashMap::new() }.parse(&subject, &schema, 0)
    });
    let parsed = parsed.await.unwrap_or_else(|error| Err(error.to_string()));
    let unusable = |reason| RegistryError::Schema(format!("cannot parse the schema: {reason}"));
    Ok(Compiled { schema: parsed.map_err(unusable)?, text_bytes })
}

fn names(subject: &str, schema: &Schema) -> Vec<Name> {
    schema.references.iter().map(|it| (it.subject_from(subject), it.version)).collect()
}

struct Parser<'a> {
    fetched: &'a HashMap<Name, Schema>,
    parsed: HashMap<Name, Arc<SchemaSource>>,
}

impl Parser<'_> {
    fn parse(
        &mut self,
        subject: &str,
        schema: &Schema,
        depth: usize,
    ) -> Result<ottla_schemas::Schema, String> {
        if depth > IMPORT_DEPTH_MAX {
            return Err("its references are circular or too deep".to_owned());
        }
        let format = Format::from_name(&schema.schema_type);
        let format = format.ok_or_else(|| format!("unknown type {:?}", schema.schema_type))?;
        let (fetched, mut imports) = (self.fetched, Vec::new());
        for (reference, name) in schema.references.iter().zip(names(subject, schema)) {
            let source = match self.parsed.get(&name) {
                Some(parsed) => parsed.clone(),
                None => {
                    let schema = fetched.get(&name).ok_or("no reference")?;
                    self.parse(&name.0, schema, depth + 1)?.source()
                }
            };
            self.parsed.insert(name, source.clone());
            imports.push(Import { name: reference.name.clone(), source });
        }
        let parsed =
            ottla_schemas::Schema::parse(format, &schema.text, &imports, Strictness::Stored);
        parsed.map_err(|error| error.to_string())
    }
}
