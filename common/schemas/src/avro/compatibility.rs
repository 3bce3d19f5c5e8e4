//! Whether one Avro schema can read the data of another, by the rules of schema resolution.

use std::mem::discriminant;

use super::{Avro, Enum, Field, Kind, Record, Type};
use crate::comparison::{Comparison, Incompatibility, Pair};

pub(crate) fn compare(reader: &Avro, writer: &Avro) -> Vec<Incompatibility> {
    let mut check = Check { reader, writer, comparison: Comparison::default() };
    let root = &reader.types[reader.root];
    check.comparison.push("", root.name().map_or(root.kind.keyword(), |name| name.short()));
    check.types(reader.root, writer.root);
    check.comparison.finish()
}

struct Check<'a> {
    reader: &'a Avro,
    writer: &'a Avro,
    comparison: Comparison<'a>,
}

impl<'a> Check<'a> {
    fn types(&mut self, reader: usize, writer: usize) {
        let Some(visit) = self.comparison.enter(Pair { reader, writer, is_swapped: false }) else {
            return;
        };
        let (read, written) = (&self.reader.types[reader], &self.writer.types[writer]);
        match (&read.kind, &written.kind) {
            (_, Kind::Union(branches)) => {
                branches.iter().for_each(|branch| self.types(reader, *branch));
            }
            (Kind::Union(branches), _) => self.union(branches, writer),
            _ if !self.matches(read, written) => self.mismatch(read, written),
            (Kind::Array(reader), Kind::Array(writer)) => self.below("[]", *reader, *writer),
            (Kind::Map(reader), Kind::Map(writer)) => self.below("{}", *reader, *writer),
            (Kind::Fixed(reader), Kind::Fixed(writer)) if reader != writer => self.comparison.fail(
                "FIXED_SIZE_MISMATCH",
                format_args!("the reader's size is {reader}, the writer's {writer}"),
            ),
            (Kind::Enum(reader), Kind::Enum(writer)) => self.symbols(reader, writer),
            (Kind::Record(reader), Kind::Record(writer)) => {
                for field in &reader.fields {
                    if !self.comparison.spend_on(&field.name) {
                        break;
                    }
                    self.comparison.push(".", field.name.as_str());
                    self.field(field, writer);
                    self.comparison.pop();
                }
            }
            _ => {}
        }
        self.comparison.leave(visit);
    }

    /// Whether kinds and names agree, whatever the types contain.
    fn matches(&mut self, reader: &Type, writer: &Type) -> bool {
        match (&reader.kind, &writer.kind) {
            (Kind::Long, Kind::Int)
            | (Kind::Float, Kind::Int | Kind::Long)
            | (Kind::Double, Kind::Int | Kind::Long | Kind::Float)
            | (Kind::String, Kind::Bytes)
            | (Kind::Bytes, Kind::String) => true,
            (read, written) if discriminant(read) != discriminant(written) => false,
            _ => reader.named.as_ref().zip(writer.name()).is_none_or(|(reader, writer)| {
                reader.name.short() == writer.short()
                    || (self.comparison.spend(reader.aliases.len())
                        && reader.aliases.contains(writer))
            }),
        }
    }

    fn mismatch(&mut self, reader: &Type, writer: &Type) {
        let (read, written) = (reader.label(), writer.label());
        if discriminant(&reader.kind) == discriminant(&writer.kind) {
            self.comparison.fail(
                "NAME_MISMATCH",
                format_args!("the reader's {read} has neither the name nor an alias {written}"),
            );
        } else {
            self.comparison.fail(
                "TYPE_MISMATCH",
                format_args!("the reader's {read} cannot read the writer's {written}"),
            );
        }
    }

    fn union(&mut self, branches: &[usize], writer: usize) {
        let written = &self.writer.types[writer];
        if !self.comparison.spend(branches.len()) {
            return;
        }
        let mut closest = None;
        for branch in branches {
            if self.matches(&self.reader.types[*branch], written) {
                let trial = self.comparison.begin_trial();
                self.types(*branch, writer);
                if self.comparison.end_trial(trial) {
                    return;
                }
                closest = closest.or(Some(*branch));
            }
        }
        match closest {
            // Its reasons name the field, which says more than a missing branch.
            Some(branch) => self.types(branch, writer),
            None => self.comparison.fail(
                "MISSING_UNION_BRANCH",
                format_args!(
                    "the reader's union has no branch for the writer's {}",
                    written.label()
                ),
            ),
        }
    }

    fn below(&mut self, step: &'static str, reader: usize, writer: usize) {
        self.comparison.push("", step);
        self.types(reader, writer);
        self.comparison.pop();
    }

    fn symbols(&mut self, reader: &Enum, writer: &Enum) {
        if reader.default.is_some() {
            return;
        }
        let symbols = writer.symbols.iter().take_while(|symbol| self.comparison.spend_on(symbol));
        let missing = symbols.filter(|symbol| !reader.indexes.contains_key(*symbol));
        let missing: Vec<&str> = missing.map(String::as_str).collect();
        if !missing.is_empty() {
            let missing = missing.join(", ");
            self.comparison.fail(
                "MISSING_ENUM_SYMBOLS",
                format_args!("the reader's enum has no default and lacks the symbols {missing}"),
            );
        }
    }

    fn field(&mut self, field: &'a Field, writer: &Record) {
        let aliases = field.aliases.iter().take_while(|alias| self.comparison.spend_on(alias));
        let names = [&field.name].into_iter().chain(aliases);
        let mut found = names.filter_map(|name| writer.indexes.get(name));
        match (found.next(), found.next()) {
            (Some(index), None) => self.types(field.ty, writer.fields[*index].ty),
            (Some(_), Some(_)) => self.comparison.fail(
                "AMBIGUOUS_FIELD_ALIAS",
                format_args!("the reader's name and aliases match the writer's fields twice"),
            ),
            (None, _) if field.default.is_some() => {}
            (None, _) => self.comparison.fail(
                "READER_FIELD_MISSING_DEFAULT_VALUE",
                format_args!("the writer lacks this field, and the reader has no default for it"),
            ),
        }
    }
}
