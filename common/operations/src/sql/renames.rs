//! Finds the fields that a newer schema has renamed: by alias in Avro, by number in Protobuf.

use std::collections::{HashMap, HashSet};

use super::column::{Column, Member};

/// The newest names of the fields at one place of the values.
#[derive(Default)]
struct Names {
    by_identity: HashMap<String, String>,
    inside: HashMap<String, Names>,
}

#[derive(Default)]
pub(super) struct Renames {
    pub has_any: bool,
    pub warnings: Vec<String>,
}

/// Sets `new_name` in the columns of a topic's schemas, which come newest first.
pub(super) fn rename<'a>(topic: &str, columns: impl Iterator<Item = &'a mut Column>) -> Renames {
    let (mut names, mut renames) = (Names::default(), Renames::default());
    columns.for_each(|column| renames.visit(topic, topic, column, &mut names));
    renames
}

impl Renames {
    fn visit(&mut self, topic: &str, path: &str, column: &mut Column, names: &mut Names) {
        if let Some(items) = &mut column.items {
            self.visit(topic, &format!("{path}[]"), items, names);
        }
        let mut members: Vec<_> =
            column.members.iter_mut().map(|member| (names.wanted(member), member)).collect();
        // Those that still have their names keep them, and one that is gone yields its name.
        members.sort_by_key(|(wanted, member)| (wanted.is_empty(), *wanted != [&*member.name]));
        let mut taken = HashSet::new();
        for (wanted, member) in members {
            let (own, newest) = (&member.name, wanted.first().unwrap_or(&member.name));
            let numbered = (1..=taken.len() + 1).map(|number| format!("{own}_old{number}"));
            let choices = [newest.clone(), own.clone()].into_iter().chain(numbered);
            let mut choices = choices.skip(usize::from(wanted.len() > 1));
            let name = choices.find(|name| taken.insert(name.clone())).unwrap_or_default();
            if wanted.len() > 1 || name != *newest {
                let first = member.column.families.first();
                let at = first.map(|(_, at)| format!(" at {}", at.in_topic(topic)));
                let cause = match wanted.iter().find(|it| *it != own) {
                    Some(other) => format!("only some of them are {other} in a newer schema"),
                    None => "a newer schema gives that name to another field".to_owned(),
                };
                let at = at.unwrap_or_default();
                self.warnings
                    .push(format!("the values of {path}.{own}{at} are in {name}: {cause}"));
            }
            self.has_any |= name != *own;
            member.new_name = Some(name);
        }
        for member in &mut column.members {
            let name = member.newest_name().to_owned();
            for identity in member.identities.iter().flatten() {
                names.by_identity.entry(identity.clone()).or_insert_with(|| name.clone());
            }
            let path = format!("{path}.{name}");
            self.visit(topic, &path, &mut member.column, names.inside.entry(name).or_default());
        }
    }
}

impl Names {
    /// Empty if no newer schema has the field. Several if the records of a union disagree.
    fn wanted(&self, member: &Member) -> Vec<String> {
        let newest =
            |identities: &Vec<String>| identities.iter().find_map(|it| self.by_identity.get(it));
        if !member.identities.iter().any(|identities| newest(identities).is_some()) {
            return Vec::new();
        }
        let all = member.identities.iter().map(|it| newest(it).unwrap_or(&member.name).clone());
        let mut all: Vec<String> = all.collect();
        all.sort();
        all.dedup();
        all
    }
}
