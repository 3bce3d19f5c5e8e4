//! Finds the fields that a newer schema has renamed: by an alias in Avro, by the number in Protobuf.

use std::collections::{HashMap, HashSet};

use super::column::Column;

/// Sets `new_name` in the columns of schemas, which come newest first. Returns whether it set any.
pub(super) fn rename<'a>(columns: impl Iterator<Item = &'a mut Column>) -> bool {
    let mut names = HashMap::new();
    columns.fold(false, |has_renamed, column| visit(column, &mut names) | has_renamed)
}

/// `names` has the newest name for each identity.
fn visit(column: &mut Column, names: &mut HashMap<String, String>) -> bool {
    for member in &mut column.members {
        let newest = member.identities.iter().find_map(|identity| names.get(identity));
        member.new_name = newest.filter(|name| **name != member.name).cloned();
    }
    // A field keeps its name if another one of its record has the new one.
    let mut taken: HashSet<String> = HashSet::new();
    taken
        .extend(column.members.iter().filter(|it| it.new_name.is_none()).map(|it| it.name.clone()));
    if !column.members.iter().filter_map(|it| it.new_name.clone()).all(|it| taken.insert(it)) {
        column.members.iter_mut().for_each(|member| member.new_name = None);
    }
    let mut has_renamed = column.items.as_mut().is_some_and(|items| visit(items, names));
    for member in &mut column.members {
        for identity in &member.identities {
            names.entry(identity.clone()).or_insert_with(|| member.newest_name().to_owned());
        }
        has_renamed |= visit(&mut member.column, names) | member.new_name.is_some();
    }
    has_renamed
}
