//! Changes of the schema registry.

use futures_util::FutureExt;
use ottla_common::http_client::encode_segment;
use ottla_operations::registry::{RegistryClient, Schema};

use super::form::{Done, Form, Plan, effect, field};
use crate::failure::{Failure, FailureKind, Outcome};
use crate::links;
use crate::text::{CommandLine, count_of, shell_word};
use crate::visit::Visit;

const FORMATS: [(&str, &str); 3] =
    [("AVRO", "Avro"), ("PROTOBUF", "Protobuf"), ("JSON", "JSON Schema")];

const LEVELS: [(&str, &str); 7] = [
    ("BACKWARD", "BACKWARD: a new schema can read the latest version"),
    ("BACKWARD_TRANSITIVE", "BACKWARD_TRANSITIVE: it can read all versions"),
    ("FORWARD", "FORWARD: the latest version can read a new schema"),
    ("FORWARD_TRANSITIVE", "FORWARD_TRANSITIVE: all versions can read it"),
    ("FULL", "FULL: backward and forward"),
    ("FULL_TRANSITIVE", "FULL_TRANSITIVE: both, for all versions"),
    ("NONE", "NONE: no checks"),
];
/// The choice that removes a subject's own level.
const INHERITED: &str = "default";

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

/// The level of a subject without a config: that of its context, or else the global one.
async fn inherited_level(client: &RegistryClient, subject: &str) -> Option<String> {
    let context = subject.strip_prefix(":.").and_then(|rest| rest.split_once(':'));
    let context = context.map(|(context, _)| format!(":.{context}:"));
    client.compatibility(context.as_deref()).await.ok()
}

pub(super) async fn set_compatibility(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let (client, subject) = (client(visit).await?, visit.parameter("subject").to_owned());
    // A registry also accepts a level for a subject that does not exist.
    client.versions(&subject, false).await?;
    let own_settings = client.own_settings(&subject).await?;
    let in_effect = client.compatibility(Some(&subject)).await?;
    let inherited = inherited_level(&client, &subject).await;
    let default = inherited.as_ref().map_or("Default".to_owned(), |it| format!("Default ({it})"));
    let next = links::subject(&subject);
    form.begin(&format!("Set the compatibility of {subject}"), "Save", &next);
    form.note("The level applies to new versions. Existing versions are not checked again.");
    let current = if own_settings.is_some() { in_effect.as_str() } else { INHERITED };
    let choices: Vec<_> = [(INHERITED, default.as_str())].into_iter().chain(LEVELS).collect();
    let level = form.choice(field("level", "Compatibility level").starting_with(current), &choices);
    if level == current {
        return Err(Failure::new(FailureKind::Incomplete, "choose another level"));
    }
    if choices.iter().all(|(choice, _)| *choice != level) {
        return Err(Failure::invalid(&format!("there is no compatibility level {level}")));
    }
    let label = |level: &str| if level == INHERITED { default.clone() } else { level.to_owned() };
    let mut effects = vec![effect(&subject, &label(current), &label(&level))];
    let is_reset = level == INHERITED;
    let command = if is_reset {
        // The registry deletes the whole config. `ottla schemas` has no command for that.
        effects.extend(own_settings.iter().flatten().map(|name| effect(name, "set", "removed")));
        let url = format!("{}/config/{}", client.url(), encode_segment(&subject));
        CommandLine::new("curl -X DELETE".to_owned()).argument(&url)
    } else {
        visit.command("schemas compatibility").argument(&subject).flag("--set", &level)
    };
    let is_unchecked = level == "NONE" || (is_reset && inherited.as_deref() == Some("NONE"));
    let warning =
        is_unchecked.then(|| "Without checks, a new version can break consumers.".to_owned());
    let run = async move {
        let message = if is_reset {
            client.delete_config(&subject).await?;
            format!("Reset the compatibility of {subject} to the default")
        } else {
            client.set_compatibility(Some(&subject), &level).await?;
            format!("Set the compatibility of {subject} to {level}")
        };
        Ok(Done { message, next })
    };
    Ok(Plan { effects, warning, command: command.text(), run: run.boxed() })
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
