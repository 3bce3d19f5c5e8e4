//! Decides the type of each column from all its values, and says what that type loses.

use std::collections::HashSet;
use std::fmt;

use super::column::{Column, FIELDS_MAX, Family};
use super::numbers::{DIGITS_MAX, Digits, Numbers, SCALE_MAX, Width};
use super::{Place, identifier};

/// Beyond these, DuckDB takes long to bind a type: the levels, and the fields inside one column.
const DEPTH_MAX: usize = 64;
const PARTS_MAX: usize = 20_000;

const AS_JSON: &str = "so it is JSON, which compares as text with its quotes (->>'$' after a field \
                       gives its text)";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Type {
    /// It has had no value, and binds to whatever a statement does with it.
    Null,
    /// By its name in SQL.
    Simple(&'static str),
    Text,
    Decimal(Digits),
    Json,
    List(Box<Type>),
    Map(Box<Type>),
    Struct(Vec<StructField>),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct StructField {
    /// In the records.
    pub name: String,
    /// It differs if DuckDB cannot use that name.
    pub sql_name: String,
    pub ty: Type,
}

pub(super) struct Decision {
    pub ty: Type,
    pub warnings: Vec<String>,
    /// Whether DuckDB would misread the values as they are; see [`super::rewrite`].
    pub needs_rewrite: bool,
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Type::Null => f.write_str("\"NULL\""),
            Type::Simple(name) => f.write_str(name),
            Type::Text => f.write_str("VARCHAR"),
            Type::Decimal(digits) => write!(f, "DECIMAL({}, {})", digits.precision(), digits.scale),
            Type::Json => f.write_str("JSON"),
            Type::List(items) => write!(f, "{items}[]"),
            Type::Map(values) => write!(f, "MAP(VARCHAR, {values})"),
            Type::Struct(fields) => {
                let field = |it: &StructField| format!("{} {}", identifier(&it.sql_name), it.ty);
                write!(f, "STRUCT({})", fields.iter().map(field).collect::<Vec<_>>().join(", "))
            }
        }
    }
}

/// The type of the values of a topic.
pub(super) fn decide(topic: &str, root: &Column) -> Decision {
    let mut decider =
        Decider { topic, path: Vec::new(), warnings: Vec::new(), needs_rewrite: false };
    let ty = decider.of(root);
    Decision { ty, warnings: decider.warnings, needs_rewrite: decider.needs_rewrite }
}

struct Decider<'a> {
    topic: &'a str,
    /// The steps to the present column, such as `.address` and `[]`.
    path: Vec<String>,
    warnings: Vec<String>,
    needs_rewrite: bool,
}

impl Decider<'_> {
    fn warn(&mut self, problem: &str) {
        let path = if self.path.is_empty() { "._value".to_owned() } else { self.path.concat() };
        self.warnings.push(format!("{}{path} {problem}", self.topic));
    }

    fn at(&self, place: Place) -> String {
        format!("at {}", place.in_topic(self.topic))
    }

    fn inside(&mut self, step: String, column: Option<&Column>) -> Type {
        self.path.push(step);
        let ty = column.map_or(Type::Null, |column| self.of(column));
        self.path.pop();
        ty
    }

    fn of(&mut self, column: &Column) -> Type {
        let (family, place) = match column.families[..] {
            [] => return Type::Null,
            [only] => only,
            [first, second, ..] => return self.mixed(column, [first, second]),
        };
        let is_huge = self.path.len() == 1 && parts(column) > PARTS_MAX;
        if is_huge || self.path.len() == DEPTH_MAX && parts(column) > 1 {
            self.warn(&format!(
                "has too many fields or levels from {} on, {AS_JSON}",
                place.in_topic(self.topic)
            ));
            return Type::Json;
        }
        if let Some(place) = column.nanoseconds {
            self.warn(&format!(
                "has nanoseconds {}, which are cut to microseconds",
                self.at(place)
            ));
        }
        if let Some(place) = column.endless {
            let at = self.at(place);
            self.warn(&format!("is beyond the years 1 to 9999 {at}, which reads as infinity"));
        }
        match family {
            Family::Boolean => Type::Simple("BOOLEAN"),
            Family::Number => self.number(&column.numbers),
            Family::Text => Type::Text,
            Family::Bytes => Type::Simple("BLOB"),
            Family::Date => Type::Simple("DATE"),
            Family::Time => Type::Simple("TIME"),
            // Many of DuckDB's functions do not take its types with nanoseconds.
            Family::Instant => Type::Simple("TIMESTAMPTZ"),
            Family::LocalDateTime => Type::Simple("TIMESTAMP"),
            Family::List => Type::List(self.inside("[]".into(), column.items.as_deref()).into()),
            Family::Map => Type::Map(self.inside("[]".into(), column.items.as_deref()).into()),
            Family::Record => self.record(column),
            Family::Any => Type::Json,
        }
    }

    fn mixed(&mut self, column: &Column, first_two: [(Family, Place); 2]) -> Type {
        let [(one, one_at), (other, other_at)] = first_two.map(|(it, at)| (noun(it), self.at(at)));
        let mix = match one_at == other_at {
            true => format!("may be {one} or {other} {one_at}"),
            false => format!("is {one} {one_at} and {other} {other_at}"),
        };
        let is_nested = |(family, _): &(Family, Place)| {
            matches!(family, Family::List | Family::Map | Family::Record | Family::Any)
        };
        if column.families.iter().any(is_nested) {
            self.warn(&format!("{mix}, {AS_JSON}"));
            return Type::Json;
        }
        self.warn(&format!("{mix}, so it is text, in which 9 is more than 10 (try_cast converts)"));
        self.needs_rewrite |= column.numbers.has_float;
        Type::Text
    }

    fn number(&mut self, numbers: &Numbers) -> Type {
        match (numbers.declared, numbers.has_float, numbers.width) {
            (None, false, Width::Signed64) => return Type::Simple("BIGINT"),
            // HUGEINT would become a double in Parquet.
            (None, false, Width::Unsigned64) => {
                return Type::Decimal(Digits { whole: 20, scale: 0 });
            }
            (None, ..) if numbers.long.is_none() => return Type::Simple("DOUBLE"),
            _ => {}
        }
        let is_too_fine = numbers.declared.is_none() && numbers.digits.scale > SCALE_MAX;
        if let Some(digits) = decimal(numbers).filter(|_| !is_too_fine) {
            self.needs_rewrite |= numbers.has_float;
            return Type::Decimal(digits);
        }
        let cause = match numbers.has_not_finite {
            true => "holds NaN or an infinity".to_owned(),
            false if is_too_fine => format!("has more than {SCALE_MAX} digits after the point"),
            false => format!("needs more than {DIGITS_MAX} digits {}", self.at(numbers.widest)),
        };
        if let (None, Some(place)) = (numbers.declared, numbers.long) {
            let at = self.at(place);
            self.warn(&format!("{cause}, so it is a DOUBLE, which rounds the number {at}"));
            return Type::Simple("DOUBLE");
        }
        self.warn(&format!(
            "{cause}, so it is text, in which 9 is more than 10 (::DOUBLE rounds it)"
        ));
        self.needs_rewrite |= numbers.has_float;
        Type::Text
    }

    fn record(&mut self, column: &Column) -> Type {
        if let Some(place) = column.crowded {
            let at = self.at(place);
            self.warn(&format!("exceeds {FIELDS_MAX} different fields {at}, {AS_JSON}"));
            return Type::Json;
        }
        let names: Vec<&str> = column.members.iter().map(|member| member.name.as_str()).collect();
        let mut fields = Vec::new();
        for (member, sql_name) in column.members.iter().zip(sql_names(&names)) {
            if sql_name != member.name {
                let first = member.column.families.first();
                let at = first.map_or_else(String::new, |(_, at)| format!(" {}", self.at(*at)));
                let problem = format!(
                    "has the field {:?}{at}, whose name SQL cannot use or tell from another",
                    member.name
                );
                if !self.path.is_empty() {
                    self.warn(&format!("{problem}, {AS_JSON}"));
                    return Type::Json;
                }
                self.warnings.push(format!("{} {problem}; its column is {sql_name}", self.topic));
                self.needs_rewrite = true;
            }
            let ty = self.inside(format!(".{sql_name}"), Some(&member.column));
            fields.push(StructField { name: member.name.clone(), sql_name, ty });
        }
        if fields.is_empty() { Type::Json } else { Type::Struct(fields) }
    }
}

/// The declared decimal if it holds all values, or else the widest one that does.
fn decimal(numbers: &Numbers) -> Option<Digits> {
    let (needed, declared) = (numbers.digits, numbers.declared.unwrap_or_default());
    let is_enough = numbers.declared.is_some() && declared.max(needed) == declared;
    if numbers.has_not_finite {
        return None;
    } else if is_enough && declared.precision() <= DIGITS_MAX {
        return Some(declared);
    }
    let mut scales = [declared.scale.max(needed.scale), needed.scale].into_iter();
    let scale = scales.find(|scale| needed.whole + scale <= DIGITS_MAX)?;
    Some(Digits { whole: DIGITS_MAX - scale, scale })
}

/// DuckDB ignores the case of names, and takes none that is empty. The first twin keeps its name.
fn sql_names(names: &[&str]) -> Vec<String> {
    let all: HashSet<String> = names.iter().map(|name| name.to_lowercase()).collect();
    let mut taken = HashSet::new();
    let sql_name = |name: &&str| {
        let is_usable = !name.is_empty() && !name.contains(char::is_control);
        if is_usable && taken.insert(name.to_lowercase()) {
            return (*name).to_owned();
        }
        let stem = name.replace(char::is_control, "_");
        let mut numbered = (1..=2 * names.len()).map(|number| format!("{stem}_{number}"));
        let free = numbered
            .find(|it| !all.contains(&it.to_lowercase()) && taken.insert(it.to_lowercase()));
        free.unwrap_or(stem)
    };
    names.iter().map(sql_name).collect()
}

fn parts(column: &Column) -> usize {
    let members = column.members.iter().map(|member| &member.column);
    1 + members.chain(column.items.as_deref()).map(parts).sum::<usize>()
}

fn noun(family: Family) -> &'static str {
    match family {
        Family::Boolean => "a boolean",
        Family::Number => "a number",
        Family::Text => "text",
        Family::Bytes => "bytes",
        Family::Date => "a date",
        Family::Time => "a time",
        Family::Instant => "a timestamp",
        Family::LocalDateTime => "a local timestamp",
        Family::List => "a list",
        Family::Map => "a map",
        Family::Record => "an object",
        Family::Any => "any JSON",
    }
}

#[cfg(test)]
mod tests {
    use ottla_schemas::Shape;

    use super::super::scanner::Scanner;
    use super::*;

    fn decided(shape: Shape, documents: &str) -> (String, String) {
        let (mut column, mut scanner) = (Column::default(), Scanner::default());
        column.declare(shape, Place::default());
        for (offset, json) in (0..).zip(documents.split(' ')) {
            column.observe(scanner.scan(json).unwrap(), Place { partition: 0, offset });
        }
        let decision = decide("t", &column);
        (decision.ty.to_string(), decision.warnings.join("\n"))
    }

    #[test]
    fn a_type_holds_all_values() {
        let decimal = |precision, scale| Shape::Decimal { precision, scale };
        for (shape, documents, ty) in [
            (Shape::Null, "1 -0 9223372036854775807", "BIGINT"),
            (Shape::Null, "-1 18446744073709551615", "DECIMAL(20, 0)"),
            (Shape::Null, "1 0.30000000000000004 1e300 NaN", "DOUBLE"),
            (Shape::Null, "1234567890123456789 1.0", "DECIMAL(38, 0)"),
            (Shape::Null, "9007199254740993.0", "DECIMAL(38, 0)"),
            (Shape::Null, "25000000000000000001 1.25", "DECIMAL(38, 2)"),
            (Shape::Null, "123456789012.345678", "DECIMAL(38, 6)"),
            (Shape::Null, "0.29999999999999998890 19.99", "DOUBLE"),
            (Shape::Float, r#"1 "NaN""#, "DOUBLE"),
            (decimal(6, 2), r#""9.50""#, "DECIMAL(6, 2)"),
            (decimal(3, 2), r#""100.00""#, "DECIMAL(38, 2)"),
            (decimal(64, 2), r#""9.50""#, "DECIMAL(38, 2)"),
            (decimal(76, 38), r#""9.5000""#, "DECIMAL(38, 1)"),
            (Shape::Null, r#"{"a":null} {"b":[]}"#, r#"STRUCT("a" "NULL", "b" "NULL"[])"#),
        ] {
            assert_eq!(decided(shape, documents), (ty.to_owned(), String::new()), "{documents}");
        }
    }

    #[test]
    fn a_loss_is_named_with_its_column_and_offset() {
        let wide = format!(r#""1" "{}""#, "9".repeat(39));
        let crowd = (0..=FIELDS_MAX).map(|id| format!(r#"{{"{id}":1}}"#)).collect::<Vec<_>>();
        for (shape, documents, ty, warning) in [
            (Shape::Null, r#"9 "20""#, "VARCHAR", "offset 0 of t-0 and text at offset 1 of t-0"),
            (Shape::Null, r#"{"a":{"b":1}} {"a":[]}"#, r#"STRUCT("a" JSON)"#, "t.a is an object"),
            (Shape::Null, "0.333333333333333333333", "DOUBLE", "rounds the number at offset 0"),
            (Shape::Null, "1e-30 1234567890123456789", "DOUBLE", "rounds the number at offset 1"),
            (Shape::Decimal { precision: 64, scale: 0 }, &wide, "VARCHAR", "38 digits at offset 1"),
            (Shape::Instant, r#""2026-01-01T00:00:00.000000001Z""#, "TIMESTAMPTZ", "nanoseconds"),
            (Shape::Date, r#""infinity""#, "DATE", "beyond the years"),
            (Shape::Null, &crowd.join(" "), "JSON", "different fields at offset 1000"),
            (
                Shape::Null,
                r#"{"id":1,"id_1":2} {"ID":"x"}"#,
                r#"STRUCT("id" BIGINT, "id_1" BIGINT, "ID_2" VARCHAR)"#,
                "its column is ID_2",
            ),
            (Shape::Null, r#"{"a":{"\n.shell":1}}"#, r#"STRUCT("a" JSON)"#, "SQL cannot use"),
        ] {
            let (found, warnings) = decided(shape, documents);
            assert!(found == ty && warnings.contains(warning), "{documents}: {found}, {warnings}");
        }
    }
}
