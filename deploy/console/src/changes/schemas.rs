//! Changes of the schema registry.

use futures_util::FutureExt;
use ottla_operations::registry::{RegistryClient, Schema};

use super::form::{Done, Form, Plan, effect, field};
use crate::failure::{Failure, Outcome};
use crate::links;
use crate::text::{count_of, shell_word};
use crate::visit::Visit;

const FORMATS: [(&str, &str); 3] =
    [("AVRO", "Avro"), ("PROTOBUF", "Protobuf"), ("JSON", "JSON Schema")];

async fn client(visit: &Visit) -> Outcome<RegistryClient> {
    let missing = || Failure::unavailable("the cluster has no schema registry");
    Ok(visit.registry().await?.ok_or_else(missing)?.client)
}

/// A new version begins as a copy of the latest, and keeps its references.
pub(super) async fn register(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let (client, given) = (client(visit).await?, visit.parameter("subject"));
    let (draft, back) = match given {
        "" => (Schema::default(), "/schemas".to_owned()),
        _ => (client.version(given, None).await?.schema, links::subject(given)),
    };
    form.begin("Register a schema", "Register", &back);
    let hint = "Serializers look for TOPIC-value and TOPIC-key.";
    let subject = form.text(field("subject", "Subject").required().hint(hint));
    let schema_type =
        form.choice(field("format", "Format").starting_with(&draft.schema_type), &FORMATS);
    let text = if given.is_empty() { String::new() } else { draft.pretty() };
    let text = form.area(field("schema", "Schema").starting_with(&text).required(), 18);
    form.complete()?;
    let schema = Schema { schema_type, text, references: draft.references, ..Schema::default() };
    let before = match client.version(&subject, None).await {
        Err(error) if error.is_not_found() => String::new(),
        latest => {
            let (version, checked) = (latest?.version, client.check(&subject, &schema).await?);
            if !checked.is_compatible {
                let reasons = checked.messages.join("; ");
                return Err(Failure::invalid(&format!("the schema is not compatible: {reasons}")));
            }
            format!("version {version}")
        }
    };
    let effects = vec![effect(&subject, &before, "this schema")];
    let command = visit.command("schemas register").argument(&subject).argument("-");
    let mut command = command.flag("--type", &schema.schema_type.to_lowercase());
    for to in &schema.references {
        command =
            command.flag("--reference", &format!("{}={}:{}", to.name, to.subject, to.version));
    }
    let command = format!("printf %s {} | {}", shell_word(&schema.text), command.text());
    let run = async move {
        let version = client.register(&subject, &schema, false).await?.version;
        let message = format!("The schema is version {version} of {subject}");
        Ok(Done { message, next: links::subject(&subject) })
    };
    Ok(Plan { effects, warning: None, command, run: run.boxed() })
}

pub(super) async fn delete(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let (client, subject) = (client(visit).await?, visit.parameter("subject").to_owned());
    let versions = client.versions(&subject, false).await?;
    form.begin(&format!("Delete subject {subject}"), "Delete subject", &links::subject(&subject));
    form.note("Its schemas stay available by their IDs, so records that use them remain readable.");
    form.confirm(&subject);
    let effects = vec![effect(&subject, &count_of(versions.len(), "version"), "deleted")];
    let command = visit.command("schemas delete").argument(&subject).text();
    let run = async move {
        client.delete(&subject, None, false).await?;
        Ok(Done { message: format!("Deleted subject {subject}"), next: "/schemas".to_owned() })
    };
    Ok(Plan { effects, warning: None, command, run: run.boxed() })
}
