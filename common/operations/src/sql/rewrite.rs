//! Writes a value so that DuckDB reads it as its type means it: fields get their final names, and
//! fractions that must stay exact become strings, since DuckDB reads others as doubles. Few tables
//! need this, and which do is known only after the last record.

use super::column::Column;
use super::scanner::{Kind, Value};
use super::types::Type;

/// `column` is that of the value's schema. `None` if it has not observed the value.
pub(super) fn rewrite(
    to: &mut Vec<u8>,
    value: Value<'_>,
    column: &Column,
    ty: &Type,
) -> Option<()> {
    match (value.kind(), ty, column.items.as_deref()) {
        (Kind::Fraction | Kind::NotFinite, Type::Decimal(_) | Type::Text, _) => {
            write_string(to, value.json());
        }
        (Kind::Array, Type::List(ty), Some(items)) => {
            to.push(b'[');
            for item in value.items() {
                separate(to);
                rewrite(to, item, items, ty)?;
            }
            to.push(b']');
        }
        (Kind::Object, Type::Map(ty), Some(items)) => {
            to.push(b'{');
            for (name, item) in value.entries() {
                write_name(to, &name.text());
                rewrite(to, item, items, ty)?;
            }
            to.push(b'}');
        }
        (Kind::Object, Type::Struct(fields), _) => {
            to.push(b'{');
            let (mut member_at, mut field_at) = (0, 0);
            for (name, item) in value.entries() {
                member_at = column.position(&name.text(), member_at)?;
                let member = column.members.get(member_at)?;
                let all = || fields.iter().enumerate();
                let field;
                (field_at, field) = all()
                    .skip(field_at)
                    .chain(all())
                    .find(|it| it.1.name == member.newest_name())?;
                write_name(to, &field.sql_name);
                rewrite(to, item, &member.column, &field.ty)?;
            }
            to.push(b'}');
        }
        _ => to.extend(value.json().as_bytes()),
    }
    Some(())
}

pub(super) fn write_string(to: &mut Vec<u8>, text: &str) {
    // A vector takes every write.
    let _ = serde_json::to_writer(to, text);
}

fn write_name(to: &mut Vec<u8>, name: &str) {
    separate(to);
    write_string(to, name);
    to.push(b':');
}

fn separate(to: &mut Vec<u8>) {
    if !matches!(to.last(), Some(b'[' | b'{')) {
        to.push(b',');
    }
}
