//! Changes of topics, deleted topics and configs.

use futures_util::FutureExt;
use ottla_client::admin::{ConfigChange, ConfigResource, ElectionType, NewTopic};
use ottla_client::units::config_value;
use ottla_common::trash_requests::{RestoreOptions, TopicInTrash};
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_operations::size_limit::{RETENTION_BYTES, SizeLimit};
use ottla_operations::{configs, ineffective, topics};
use ottla_protocol::error_code::ErrorCode;

use super::form::{Done, Form, Plan, effect, field, number, pairs};
use crate::failure::{Failure, Outcome};
use crate::links;
use crate::text::{count_of, records_at_most, size};
use crate::visit::Visit;

pub(super) async fn create(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    const DEFAULT: &str = "Empty for the brokers’ default.";
    form.begin("Create topic", "Create topic", "/topics");
    let name = form.text(field("name", "Name").required());
    let partitions = form.text(field("partitions", "Partitions").hint(DEFAULT));
    let replicas = form.text(field("replicas", "Replication factor").hint(DEFAULT));
    let hint = "One on each line, such as retention.ms=7d or cleanup.policy=compact.";
    let configs = form.area(field("configs", "Configs").hint(hint), 3);
    form.complete()?;
    let factor = number("replication factor", &replicas, 1)?.unwrap_or(-1);
    let factor = i16::try_from(factor).map_err(|_| Failure::invalid("too many replicas"))?;
    let mut topic =
        NewTopic::new(&name, number("partitions", &partitions, 1)?.unwrap_or(-1), factor);
    let command = visit.command("topics create").argument(&name).flag("--partitions", &partitions);
    let mut command = command.flag("--replication-factor", &replicas);
    for (key, value) in pairs(&configs)? {
        let (key, value) = (key.trim(), config_value(key.trim(), value.trim())?);
        command = command.flag("--config", &format!("{key}={value}"));
        topic.configs.insert(key.to_owned(), value);
    }
    let admin = visit.admin().await?;
    let mut effects = vec![effect("Topic", "", &name)];
    for (_, checked) in admin.create_topics(std::slice::from_ref(&topic), true).await? {
        let checked = checked?;
        let shown =
            |number: i32| if number < 0 { "default".to_owned() } else { number.to_string() };
        effects.push(effect("Partitions", "", &shown(checked.partitions)));
        effects.push(effect("Replication factor", "", &shown(checked.replication_factor.into())));
    }
    effects.extend(topic.configs.iter().map(|(key, value)| effect(key, "", value)));
    let run = async move {
        admin.create_topic(&topic).await?;
        // Waits for its leaders. It exists even if that takes too long.
        let _ = topics::ensure(admin.cluster(), &topic).await;
        let set = topic.configs.iter().map(|(key, value)| ConfigChange::set(key, value));
        let (resource, set) = (ConfigResource::topic(&name), Vec::from_iter(set));
        let warnings = ineffective::after_change(&admin, &resource, &set).await;
        let message = with_warnings(format!("Created topic {name}"), &warnings);
        Ok(Done { message, next: links::topic(&name) })
    };
    Ok(Plan { effects, warning: None, command: command.text(), run: run.boxed() })
}

fn with_warnings(message: String, warnings: &[String]) -> String {
    warnings.iter().fold(message, |message, warning| format!("{message}. Warning: {warning}"))
}

pub(super) async fn delete(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let name = visit.parameter("topic").to_owned();
    let topic = visit.topic(&name)?;
    if topic.is_guarded() {
        return Err(Failure::invalid("the console does not delete the brokers’ own topics"));
    }
    form.begin(&format!("Delete topic {name}"), "Delete topic", &links::topic(&name));
    let admin = visit.admin().await?;
    form.note(match admin.deleted_topics(Some(&name)).await {
        Ok(_) => "Unless the brokers’ trash is turned off, the topic can be restored for a while.",
        Err(_) => "This cluster has no trash: the records are gone for good.",
    });
    form.confirm(&name);
    let held =
        format!("{}, {}", count_of(topic.logs.len(), "partition"), records_at_most(topic.offsets));
    let (effects, groups) = (vec![effect(&name, &held, "deleted")], topic.groups.len());
    let warning = (groups > 0).then(|| format!("It is read by {}.", count_of(groups, "group")));
    let command = visit.command("topics delete").argument(&name).text();
    let run = async move {
        let results = admin.delete_topics(&[&name]).await?;
        results.into_iter().try_for_each(|(_, result)| result)?;
        Ok(Done { message: format!("Deleted topic {name}"), next: "/topics".to_owned() })
    };
    Ok(Plan { effects, warning, command, run: run.boxed() })
}

fn partitions_page(name: &str) -> String {
    format!("{}/partitions", links::topic(name))
}

pub(super) async fn add_partitions(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let name = visit.parameter("topic").to_owned();
    let before = visit.topic(&name)?.metadata.partitions_count();
    form.begin(&format!("Add partitions to {name}"), "Add partitions", &partitions_page(&name));
    let next = (before + 1).to_string();
    let typed = form.text(field("partitions", "New total").starting_with(&next).required());
    form.complete()?;
    let total = number("partitions", &typed, before + 1)?.unwrap_or(before);
    let effects = vec![effect("Partitions", &before.to_string(), &typed)];
    let warning = "This cannot be undone, and keys will go to other partitions than before.";
    let command = visit.command("topics alter").argument(&name).flag("--partitions", &typed).text();
    let admin = visit.admin().await?;
    let run = async move {
        topics::add_partitions(&admin, &name, total, None).await?;
        let message = format!("Topic {name} now has {total} partitions");
        Ok(Done { message, next: partitions_page(&name) })
    };
    Ok(Plan { effects, warning: Some(warning.to_owned()), command, run: run.boxed() })
}

pub(super) async fn elect_leaders(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let name = visit.parameter("topic").to_owned();
    let topic = visit.topic(&name)?;
    form.begin(&format!("Elect preferred leaders of {name}"), "Elect", &partitions_page(&name));
    form.note("Each partition goes back to its first replica, if that is in sync.");
    let (mut effects, mut displaced) = (Vec::new(), Vec::new());
    let broker = |id: Option<BrokerId>| id.map(|id| format!("Broker {id}")).unwrap_or_default();
    for partition in &topic.metadata.partitions {
        let preferred = partition.replicas.first().copied();
        if partition.leader != preferred {
            let at = TopicPartition::new(name.as_str(), partition.partition);
            effects.push([at.to_string(), broker(partition.leader), broker(preferred)]);
            displaced.push(at);
        }
    }
    if displaced.is_empty() {
        return Err(Failure::invalid("all partitions have their preferred leaders"));
    }
    let command = visit.command("topics elect").argument(&name).text();
    let admin = visit.admin().await?;
    let run = async move {
        for (_, result) in admin.elect_leaders(ElectionType::Preferred, Some(&displaced)).await? {
            match result {
                Err(error) if error.code() == Some(ErrorCode::ElectionNotNeeded) => {}
                result => result?,
            }
        }
        let message = format!("Elected the preferred leaders of {name}");
        Ok(Done { message, next: partitions_page(&name) })
    };
    Ok(Plan { effects, warning: None, command, run: run.boxed() })
}

async fn in_trash(visit: &Visit) -> Outcome<Vec<TopicInTrash>> {
    let all = visit.admin().await?.deleted_topics(None).await?;
    let found = all.iter().find(|topic| topic.id.to_string() == visit.parameter("id"));
    let found = found.ok_or_else(|| Failure::not_found("the topic is no longer in the trash"))?;
    let namesakes = all.iter().filter(|topic| topic.name == found.name && topic.id != found.id);
    Ok(std::iter::once(found).chain(namesakes).cloned().collect())
}

fn held(topic: &TopicInTrash) -> String {
    format!("{}, {}", count_of(topic.partitions, "partition"), size(topic.size_bytes as f64))
}

pub(super) async fn restore(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let topic = in_trash(visit).await?.swap_remove(0);
    let name = topic.name.clone();
    form.begin(&format!("Restore topic {name}"), "Restore topic", "/deleted-topics");
    form.note("The topic comes back with its records and configs.");
    let (mut options, mut effects) = (RestoreOptions::default(), Vec::new());
    if visit.snapshot().topic(&name).is_some() {
        options.replace = form.check(field("replace", "Delete the topic that has this name now"));
        form.confirm(&name);
        effects.extend(options.replace.then(|| effect(&name, "the present topic", "deleted")));
    }
    if !topic.incomplete.is_empty() {
        options.allow_loss =
            form.check(field("loss", "Restore it although records may be missing"));
    }
    effects.push(effect(&name, "deleted", &held(&topic)));
    let command =
        visit.command("topics restore").argument(&name).flag("--id", &topic.id.to_string());
    let command =
        command.switch("--replace", options.replace).switch("--allow-loss", options.allow_loss);
    let admin = visit.admin().await?;
    let run = async move {
        admin.restore_topic(&topic, options).await?;
        Ok(Done { message: format!("Restored topic {name}"), next: links::topic(&name) })
    };
    Ok(Plan { effects, warning: None, command: command.text(), run: run.boxed() })
}

/// Like the command, it purges all deleted topics of the name.
pub(super) async fn purge(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let all = in_trash(visit).await?;
    let name = all[0].name.clone();
    form.begin(&format!("Purge topic {name}"), "Purge topic", "/deleted-topics");
    form.note("Its records are gone for good.");
    form.confirm(&name);
    let effects = all.iter().map(|topic| effect(&name, &held(topic), "gone")).collect();
    let warning = visit.snapshot().topic(&name).map(|_| {
        "A new topic has this name. The button leaves it alone, but the command deletes it too."
    });
    let command = visit.command("topics delete").argument(&name).switch("--purge", true).text();
    let admin = visit.admin().await?;
    let run = async move {
        for topic in all {
            admin.purge_deleted_topic(topic.id).await?;
        }
        Ok(Done { message: format!("Purged topic {name}"), next: "/deleted-topics".to_owned() })
    };
    Ok(Plan { effects, warning: warning.map(str::to_owned), command, run: run.boxed() })
}

pub(super) async fn set_config(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let group = visit.parameter("group");
    let (kind, resource, page) = match (visit.parameter("topic"), visit.parameter("broker").parse())
    {
        ("", _) if !group.is_empty() => {
            ("group", ConfigResource::group(group), links::group(group))
        }
        ("", Ok(id)) => ("broker", ConfigResource::broker(BrokerId(id)), links::broker(id)),
        (name, _) => ("topic", ConfigResource::topic(name), links::topic(name)),
    };
    let (key, admin) = (visit.parameter("key").to_owned(), visit.admin().await?);
    let entries = configs::describe(&admin, resource.clone()).await?;
    let entry = entries.iter().find(|entry| entry.name == key && !entry.is_sensitive);
    let entry =
        entry.ok_or_else(|| Failure::not_found(&format!("there is no config {key} to edit")))?;
    let (before, next) = (entry.value.clone().unwrap_or_default(), format!("{page}/configs"));
    form.begin(&format!("Set {key} of {kind} {}", resource.name), "Save", &next);
    let hint = "Times and sizes may have units, such as 7d or 512MiB.";
    let typed = form.text(field("value", "Value").starting_with(&before).hint(hint));
    let is_unset = form.check(field("unset", "Return to the default instead"));
    let value = if is_unset { "the default".to_owned() } else { config_value(&key, &typed)? };
    let (verb, word, change) = match is_unset {
        true => ("unset", key.clone(), ConfigChange::delete(&key)),
        false => ("set", format!("{key}={value}"), ConfigChange::set(&key, &value)),
    };
    let asked = [(resource.clone(), vec![change.clone()])];
    let checked = admin.incremental_alter_configs(&asked, true).await?;
    checked.into_iter().try_for_each(|(_, result)| result)?;
    let command =
        visit.command(&format!("configs {verb} {kind}")).argument(&resource.name).argument(&word);
    let effects = vec![effect(&key, &before, &value)];
    let is_destructive = key.contains("retention.") || key.ends_with("cleanup.policy");
    let mut warning =
        is_destructive.then(|| "Records that the new value does not keep are deleted.".to_owned());
    if key == RETENTION_BYTES
        && let (Some(warning), Ok(bytes)) = (&mut warning, value.parse())
        && let Ok(Some(limit)) = SizeLimit::read(&admin, &[&resource.name], Some(bytes)).await
    {
        let excess = limit.warning().map(|text| format!("; {text}")).unwrap_or_default();
        *warning = format!("{warning} Note that {}{excess}.", limit.summary());
    }
    let run = async move {
        configs::alter(&admin, resource.clone(), vec![change.clone()]).await?;
        let warnings = ineffective::after_change(&admin, &resource, &[change]).await;
        Ok(Done { message: with_warnings(format!("Set {key} to {value}"), &warnings), next })
    };
    Ok(Plan { effects, warning, command: command.text(), run: run.boxed() })
}
