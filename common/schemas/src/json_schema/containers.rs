//! Compares the objects and arrays of two JSON Schemas. Whether a property or an item may be added
//! or removed depends on what the other side allows in its place.

use regex::bytes::{Regex, RegexBuilder};

use super::compatibility::{BoundRules, Check};
use super::{Additional, Array, JsonSchema, Kind, Object, Property, Remainder};
use crate::comparison::Policy;

/// The size of a compiled pattern, and what compiling one counts as.
const PATTERN_BYTES_MAX: usize = 256 << 10;
const PATTERN_STEPS: usize = 5000;

const PROPERTIES: BoundRules = BoundRules {
    min: ["minProperties", "MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED"],
    max: ["maxProperties", "MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"],
};
const ITEMS: BoundRules = BoundRules {
    min: ["minItems", "MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"],
    max: ["maxItems", "MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"],
};
const CONTAINS: BoundRules = BoundRules {
    min: ["minContains", "MIN_CONTAINS_ADDED", "MIN_CONTAINS_INCREASED"],
    max: ["maxContains", "MAX_CONTAINS_ADDED", "MAX_CONTAINS_DECREASED"],
};

/// A keyword for the remainder, and the rules for making it `false` and for giving it a schema.
type RemainderRules = [&'static str; 3];

const OF_PROPERTIES: [RemainderRules; 2] = [
    ["additionalProperties", "ADDITIONAL_PROPERTIES_REMOVED", "ADDITIONAL_PROPERTIES_NARROWED"],
    ["unevaluatedProperties", "UNEVALUATED_PROPERTIES_REMOVED", "UNEVALUATED_PROPERTIES_NARROWED"],
];
const OF_ITEMS: [RemainderRules; 2] = [
    ["additionalItems", "ADDITIONAL_ITEMS_REMOVED", "ADDITIONAL_ITEMS_NARROWED"],
    ["unevaluatedItems", "UNEVALUATED_ITEMS_REMOVED", "UNEVALUATED_ITEMS_NARROWED"],
];

impl Remainder {
    /// What applies to a property or an item that is not listed.
    fn unlisted(self, schema: &JsonSchema) -> Additional {
        match self.additional {
            Additional::Allowed => self.unevaluated(schema),
            other => other,
        }
    }

    fn unevaluated(self, schema: &JsonSchema) -> Additional {
        self.unevaluated.map_or(Additional::Allowed, |index| match schema.kind(index) {
            Kind::Anything => Additional::Allowed,
            Kind::Nothing => Additional::Forbidden,
            _ => Additional::Schema(index),
        })
    }
}

impl<'a> Check<'a> {
    pub(super) fn objects(&mut self, reader: &'a Object, writer: &'a Object) {
        for property in &reader.properties {
            if !self.comparison.spend_on(&property.name) {
                return;
            }
            self.comparison.push("/properties/", property.name.as_str());
            match writer.indexes.get(&property.name).map(|index| &writer.properties[*index]) {
                Some(written) => {
                    if !written.is_required {
                        self.not_written(property, "REQUIRED_ATTRIBUTE_ADDED");
                    }
                    self.schemas(property.schema, written.schema);
                }
                None => self.added_property(property, writer),
            }
            self.comparison.pop();
        }
        for property in &writer.properties {
            if !self.comparison.spend_on(&property.name) {
                return;
            }
            if !reader.indexes.contains_key(&property.name) {
                self.comparison.push("/properties/", property.name.as_str());
                let unlisted = self.unlisted(self.reader, reader, &property.name);
                let rule = "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL";
                if self.policy == Policy::Strict || unlisted != Additional::Forbidden {
                    self.removed(unlisted, property.schema, rule);
                }
                self.comparison.pop();
            }
        }
        self.dependencies(reader, writer);
        let may_tighten = self.policy == Policy::Lenient;
        self.remainders(reader.remainder, writer.remainder, OF_PROPERTIES, may_tighten);
        self.bounds(reader.size, writer.size, &PROPERTIES);
    }

    /// The writer may leave the property out.
    fn not_written(&mut self, property: &Property, rule: &'static str) {
        if property.is_required && !property.has_default {
            let message = "the reader requires it without a default, and the writer may omit it";
            self.comparison.fail(rule, format_args!("{message}"));
        }
    }

    fn added_property(&mut self, property: &Property, writer: &'a Object) {
        let unlisted = self.unlisted(self.writer, writer, &property.name);
        if unlisted != Additional::Allowed {
            if let Additional::Schema(written) = unlisted {
                self.schemas(property.schema, written);
            }
            return self.not_written(property, "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL");
        }
        let rule = match (property.is_required, property.has_default) {
            _ if matches!(self.reader.nodes[property.schema].kind, Kind::Anything) => return,
            (true, false) => {
                return self.not_written(property, "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL");
            }
            _ if self.policy == Policy::Lenient => return,
            (true, true) => "REQUIRED_PROPERTY_WITH_DEFAULT_ADDED_TO_OPEN_CONTENT_MODEL",
            (false, _) => "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
        };
        self.comparison.fail(
            rule,
            format_args!(
                "only the reader has this property, and the writer may have put anything there \
                 because it lacks \"additionalProperties\": false"
            ),
        );
    }

    /// Only the writer lists a property or an item. `unlisted` is what the reader has for it.
    fn removed(&mut self, unlisted: Additional, writer: usize, rule: &'static str) {
        match unlisted {
            Additional::Schema(reader) => self.schemas(reader, writer),
            Additional::Forbidden if !matches!(self.writer.kind(writer), Kind::Nothing) => {
                let message = "only the writer has it, and the reader allows no others";
                self.comparison.fail(rule, format_args!("{message}"));
            }
            _ => {}
        }
    }

    /// As for Confluent, an object with patterns is closed for the names that match none of them.
    fn unlisted(&mut self, schema: &JsonSchema, object: &'a Object, name: &str) -> Additional {
        for (pattern, index) in &object.patterns {
            if !self.comparison.spend((1 + name.len() / 8) * (1 + pattern.len() / 8)) {
                break;
            }
            let regex = self.patterns.entry(pattern).or_insert_with(|| {
                self.comparison.spend(PATTERN_STEPS + pattern.len() * 8);
                compile(pattern)
            });
            match regex {
                Some(regex) if regex.is_match(name.as_bytes()) => {
                    return Additional::Schema(*index);
                }
                Some(_) => {}
                None => self.comparison.fail(
                    "PATTERN_NOT_SUPPORTED",
                    format_args!("cannot tell whether {pattern} matches this name"),
                ),
            }
        }
        match object.remainder.unlisted(schema) {
            Additional::Allowed if !object.patterns.is_empty() => Additional::Forbidden,
            other => other,
        }
    }

    fn dependencies(&mut self, reader: &'a Object, writer: &'a Object) {
        for (name, read) in &reader.dependent_names {
            let texts = [name].into_iter().chain(read);
            if !self.comparison.spend(texts.map(|text| 1 + text.len() / 64).sum()) {
                return;
            }
            let rule = match find(&writer.dependent_names, name) {
                None => "DEPENDENCY_ARRAY_ADDED",
                Some(written) if read.is_subset(written) => continue,
                Some(written) if written.is_subset(read) => "DEPENDENCY_ARRAY_EXTENDED",
                Some(_) => "DEPENDENCY_ARRAY_CHANGED",
            };
            self.comparison.push("/dependencies/", name.as_str());
            self.comparison.fail(rule, format_args!("the reader requires more properties with it"));
            self.comparison.pop();
        }
        for (name, read) in &reader.dependent_schemas {
            if !self.comparison.spend_on(name) {
                return;
            }
            self.comparison.push("/dependencies/", name.as_str());
            match find(&writer.dependent_schemas, name) {
                Some(written) => self.schemas(*read, *written),
                None => self.only_reader("DEPENDENCY_SCHEMA_ADDED"),
            }
            self.comparison.pop();
        }
    }

    pub(super) fn arrays(&mut self, reader: &Array, writer: &Array) {
        self.comparison.push("/", "items");
        match (reader.items, writer.items) {
            (Some(reader), Some(writer)) => self.schemas(reader, writer),
            (Some(_), None) => self.only_reader("SCHEMA_ADDED"),
            (None, _) => {}
        }
        for index in 0..reader.tuple.len().max(writer.tuple.len()) {
            if !self.comparison.spend(1) {
                break;
            }
            self.comparison.push("/", index.to_string());
            match (reader.tuple.get(index), writer.tuple.get(index)) {
                (Some(reader), Some(writer)) => self.schemas(*reader, *writer),
                (Some(item), None) => self.added_item(*item, writer),
                (None, Some(item)) => {
                    let unlisted = reader.remainder.unlisted(self.reader);
                    self.removed(unlisted, *item, "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL");
                }
                (None, None) => {}
            }
            self.comparison.pop();
        }
        self.comparison.pop();
        self.remainders(reader.remainder, writer.remainder, OF_ITEMS, false);
        self.bounds(reader.size, writer.size, &ITEMS);
        self.bounds(reader.contains, writer.contains, &CONTAINS);
        if reader.is_unique && !writer.is_unique {
            let rule = "UNIQUE_ITEMS_ADDED";
            self.comparison.fail(rule, format_args!("only the reader wants unique items"));
        }
    }

    fn added_item(&mut self, item: usize, writer: &Array) {
        match writer.remainder.unlisted(self.writer) {
            Additional::Schema(written) => self.schemas(item, written),
            Additional::Allowed if !matches!(self.reader.kind(item), Kind::Anything) => {
                self.only_reader("ITEM_ADDED_TO_OPEN_CONTENT_MODEL");
            }
            _ => {}
        }
    }

    fn remainders(
        &mut self,
        reader: Remainder,
        writer: Remainder,
        rules: [RemainderRules; 2],
        may_tighten: bool,
    ) {
        let unevaluated = [reader.unevaluated(self.reader), writer.unevaluated(self.writer)];
        let pairs = [[reader.additional, writer.additional], unevaluated];
        for (pair, [keyword, closed, narrowed]) in pairs.into_iter().zip(rules) {
            self.comparison.push("/", keyword);
            match pair {
                [Additional::Allowed, _] | [_, Additional::Forbidden] => {}
                [Additional::Schema(reader), Additional::Schema(writer)] => {
                    self.schemas(reader, writer);
                }
                _ if may_tighten => {}
                [Additional::Forbidden, _] => self.only_reader(closed),
                _ => self.only_reader(narrowed),
            }
            self.comparison.pop();
        }
    }

    fn only_reader(&mut self, rule: &'static str) {
        self.comparison.fail(rule, format_args!("only the reader has this restriction"));
    }
}

fn find<'a, T>(sorted: &'a [(String, T)], name: &String) -> Option<&'a T> {
    sorted.binary_search_by(|entry| entry.0.cmp(name)).ok().map(|index| &sorted[index].1)
}

/// Tries ASCII classes first: Java and JavaScript have those, and they are far smaller.
fn compile(pattern: &str) -> Option<Regex> {
    [false, true].into_iter().find_map(|is_unicode| {
        let mut builder = RegexBuilder::new(pattern);
        builder.unicode(is_unicode).size_limit(PATTERN_BYTES_MAX).nest_limit(32).build().ok()
    })
}
