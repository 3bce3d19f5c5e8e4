//! Checks the keys or values of produced records against the registry. As in Confluent's server,
//! only the default context counts, and null passes.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use crate::definition::Stored;
use crate::limits::{BATCH_PARSED_BYTES_MAX, PARSED_BYTES_MAX};
use crate::names::DEFAULT_CONTEXT;
use crate::resolver::Resolver;
use crate::state::{Registry, Usage};
use ottla_schemas::{Frame, Framed, Schema, SchemaId, Strictness};

/// The subject under which a record's schema must be registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject<'a> {
    /// This one: `{topic}-key` or `{topic}-value`.
    Named(&'a str),
    /// This text followed by the name of the record's type.
    ByRecord(&'a str),
}

/// Why a key or value is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Misfit {
    pub reason: String,
    /// Whether a newer state of the registry might accept it.
    pub is_unregistered: bool,
}

/// The schemas that validation has parsed, shared by all requests. Emptied when it is full.
#[derive(Debug, Default)]
pub struct ParsedSchemas(Mutex<Parsed>);

#[derive(Debug, Default)]
struct Parsed {
    /// By the address of the stored schema, which the entry keeps from being reused.
    schemas: HashMap<usize, (Arc<Stored>, Result<Schema, String>)>,
    size_bytes: usize,
}

/// Checks one side, keys or values, of the records of one topic.
pub struct Validator<'a> {
    registry: &'a Registry,
    parsed: &'a ParsedSchemas,
    subject: Subject<'a>,
    checks_payload: bool,
    /// The last schema that was accepted. The records of a batch mostly share it.
    last: Option<Accepted>,
    /// How much more text of schemas may be parsed.
    bytes_left: usize,
}

struct Accepted {
    id: SchemaId,
    /// `None` if the id alone decides.
    schema: Option<Schema>,
    /// The Protobuf message whose name gave the subject.
    path: Vec<u32>,
}

fn misfit(reason: impl ToString) -> Misfit {
    Misfit { reason: reason.to_string(), is_unregistered: false }
}

/// The schemas of the default context with this id. A guid can belong to several ids.
fn usages<'a>(registry: &'a Registry, id: &'a SchemaId) -> impl Iterator<Item = &'a Usage> {
    let ids = match id {
        SchemaId::Id(number) => std::slice::from_ref(number),
        SchemaId::Guid(guid) => registry.ids_of_guid(DEFAULT_CONTEXT, guid),
    };
    ids.iter().filter_map(move |id| registry.usage(DEFAULT_CONTEXT, *id))
}

impl<'a> Validator<'a> {
    pub fn new(
        registry: &'a Registry,
        parsed: &'a ParsedSchemas,
        subject: Subject<'a>,
        checks_payload: bool,
    ) -> Self {
        Self {
            registry,
            parsed,
            subject,
            checks_payload,
            last: None,
            bytes_left: BATCH_PARSED_BYTES_MAX,
        }
    }

    /// `header` is the value of the record's last header with a schema id for this side.
    #[inline]
    pub fn check(&mut self, header: Option<&[u8]>, data: &[u8]) -> Result<(), Misfit> {
        let framed = Framed::read(header, data).map_err(misfit)?;
        match &self.last {
            Some(Accepted { id, schema: None, .. }) if *id == framed.id => Ok(()),
            _ => self.check_framed(&framed),
        }
    }

    fn check_framed(&mut self, framed: &Framed<'_>) -> Result<(), Misfit> {
        if let Some(Accepted { id, schema: Some(schema), path }) = &self.last
            && *id == framed.id
        {
            let frame = framed.split(schema.format()).map_err(misfit)?;
            if frame.path == *path {
                return self.check_payload(schema, &frame);
            }
        }
        let (id, registry) = (framed.id, self.registry);
        let mut refusal =
            Misfit { reason: format!("the schema {id} is not registered"), is_unregistered: true };
        for usage in usages(registry, &id) {
            match self.accept(usage, framed) {
                Err(misfit) if misfit.is_unregistered => refusal = misfit,
                decided => return decided,
            }
        }
        Err(refusal)
    }

    fn accept(&mut self, usage: &Usage, framed: &Framed<'_>) -> Result<(), Misfit> {
        let id = framed.id;
        let is_under = |subject: &str| {
            usage.has_subject(subject).then_some(()).ok_or_else(|| Misfit {
                reason: format!("the schema {id} is not registered under the subject {subject}"),
                is_unregistered: true,
            })
        };
        if let Subject::Named(subject) = self.subject {
            is_under(subject)?;
            if !self.checks_payload {
                self.last = Some(Accepted { id, schema: None, path: Vec::new() });
                return Ok(());
            }
        }
        let schema = self.parsed.get(self.registry, &usage.schema, &mut self.bytes_left);
        let schema = schema.map_err(|why| misfit(format!("cannot use the schema {id}: {why}")))?;
        let frame = framed.split(schema.format()).map_err(misfit)?;
        if let Subject::ByRecord(prefix) = self.subject {
            let nameless = || misfit(format!("the schema {id} has no record name for a subject"));
            is_under(
                &(prefix.to_owned() + &schema.record_name(&frame.path).ok_or_else(nameless)?),
            )?;
        }
        let checked = self.check_payload(&schema, &frame);
        self.last = Some(Accepted { id, schema: Some(schema), path: frame.path });
        checked
    }

    fn check_payload(&self, schema: &Schema, frame: &Frame<'_>) -> Result<(), Misfit> {
        match self.checks_payload {
            true => schema.validate(&frame.path, frame.payload).map_err(misfit),
            false => Ok(()),
        }
    }
}

impl ParsedSchemas {
    /// The schema with this id, if it is a version of `subject` and parses.
    pub fn of_subject(&self, registry: &Registry, subject: &str, id: SchemaId) -> Option<Schema> {
        let usage = usages(registry, &id).find(|usage| usage.has_subject(subject))?;
        let mut bytes_left = usize::MAX;
        self.get(registry, &usage.schema, &mut bytes_left).ok()
    }

    fn get(
        &self,
        registry: &Registry,
        stored: &Arc<Stored>,
        bytes_left: &mut usize,
    ) -> Result<Schema, String> {
        let lock = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let address = Arc::as_ptr(stored).addr();
        if let Some((_, schema)) = lock().schemas.get(&address) {
            return schema.clone();
        }
        if *bytes_left == 0 {
            return Err("the batch has too many large schemas".to_owned());
        }
        let mut resolver = Resolver::new(registry, &|| false);
        let definition = &stored.definition;
        let schema = resolver.parse("", definition, Strictness::Stored).map_err(|it| it.message);
        let size_bytes = definition.text.len() + resolver.referenced_bytes();
        *bytes_left = bytes_left.saturating_sub(size_bytes);
        // A missing reference may yet be imported.
        if schema.is_ok() || definition.references.is_empty() {
            let mut parsed = lock();
            if parsed.size_bytes + size_bytes > PARSED_BYTES_MAX {
                *parsed = Parsed::default();
            }
            parsed.size_bytes += size_bytes;
            parsed.schemas.insert(address, (stored.clone(), schema.clone()));
        }
        schema
    }
}
