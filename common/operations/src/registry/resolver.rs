//! Finds the schema that a record names, with the subject that holds it. The subject's context
//! decides what the schema's references mean.

use ottla_common::http_client::encode_segment;
use ottla_schemas::SchemaId;
use serde::Deserialize;

use super::compile::{Compiled, compile};
use super::schema::context_of;
use super::{RegistryClient, RegistryError, Schema};

/// The contexts that are asked about a GUID which several of them have.
const CONTEXTS_MAX: usize = 16;

/// An ID counts within a context, which the subject selects.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Wanted {
    /// `TOPIC-key` or `TOPIC-value`.
    pub subject: String,
    pub id: SchemaId,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Holder {
    pub subject: String,
    pub version: i32,
}

#[derive(Debug)]
pub(super) struct Resolved {
    pub schema: ottla_schemas::Schema,
    /// A measure of its memory.
    pub text_bytes: usize,
    /// `None` if the registry does not tell.
    pub holder: Option<Holder>,
    /// Whether its subject is named after the keys or values of an unrelated topic.
    pub is_of_another_topic: bool,
}

impl Holder {
    /// The subject without its context.
    fn name(&self) -> &str {
        self.subject.strip_prefix(context_of(&self.subject)).unwrap_or_default()
    }
}

#[derive(Deserialize)]
struct Found {
    subject: Option<String>,
    version: Option<i32>,
    #[serde(flatten)]
    schema: Schema,
}

pub(super) async fn resolve(
    client: &RegistryClient,
    wanted: &Wanted,
) -> Result<Resolved, RegistryError> {
    let (schema, holder) = match wanted.id {
        SchemaId::Id(id) => match by_id(client, id, &wanted.subject).await {
            // The subject may be named after the record instead of the topic.
            Err(error) if error.is_not_found() => by_id(client, id, "").await?,
            found => found?,
        },
        SchemaId::Guid(_) => by_guid(client, wanted).await?,
    };
    let subject = holder.as_ref().map_or(&wanted.subject, |holder| &holder.subject);
    let Compiled { schema, text_bytes } = compile(client, subject, schema).await?;
    let is_of_another_topic = holder.as_ref().map(Holder::name).is_some_and(|name| {
        // Dead letters and copies have the name of their source in theirs.
        let topic = name.strip_suffix("-key").or(name.strip_suffix("-value"));
        topic.is_some_and(|topic| !wanted.subject.contains(topic))
    });
    Ok(Resolved { schema, text_bytes, holder, is_of_another_topic })
}

/// Prefers `subject` among those that hold the schema.
async fn by_id(
    client: &RegistryClient,
    id: i32,
    subject: &str,
) -> Result<(Schema, Option<Holder>), RegistryError> {
    let query = match subject {
        "" => String::new(),
        subject => format!("subject={}", encode_segment(subject)),
    };
    let found: Found = client.get(&format!("/schemas/ids/{id}?{query}")).await?;
    if let (Some(subject), Some(version)) = (found.subject, found.version) {
        return Ok((found.schema, Some(Holder { subject, version })));
    }
    // Older registries send the schema alone, and some lack this route.
    let path = format!("/schemas/ids/{id}/versions?deleted=true&{query}");
    let holders: Vec<Holder> = match client.get(&path).await {
        Err(error @ RegistryError::Unreachable { .. }) => return Err(error),
        holders => holders.unwrap_or_default(),
    };
    let own = holders.iter().find(|it| it.name() == subject || it.subject == subject);
    Ok((found.schema, own.or(holders.first()).cloned()))
}

/// A GUID covers the names of references, so contexts can share it and mean different schemas.
async fn by_guid(
    client: &RegistryClient,
    wanted: &Wanted,
) -> Result<(Schema, Option<Holder>), RegistryError> {
    #[derive(Deserialize)]
    struct Place {
        context: String,
        id: i32,
    }
    let path = format!("/schemas/guids/{}", wanted.id);
    let found: Found = client.get(&path).await?;
    if !found.schema.references.is_empty() {
        let mut places: Vec<Place> = client.get(&format!("{path}/ids")).await?;
        // The default context comes first, as in the brokers.
        places.sort_by_key(|place| place.context != ".");
        let mut first = None;
        for Place { context, id } in places.into_iter().take(CONTEXTS_MAX) {
            let (schema, holder) =
                by_id(client, id, &format!(":{context}:{}", wanted.subject)).await?;
            let is_here = |it: &Holder| match context_of(&it.subject) {
                "" => context == ".",
                own => own.trim_matches(':') == context,
            };
            match holder.filter(is_here) {
                Some(it) if it.name() == wanted.subject => return Ok((schema, Some(it))),
                Some(it) => first = first.or(Some((schema, Some(it)))),
                None => {}
            }
        }
        if let Some(first) = first {
            return Ok(first);
        }
    }
    let holder = found.subject.zip(found.version);
    Ok((found.schema, holder.map(|(subject, version)| Holder { subject, version })))
}
