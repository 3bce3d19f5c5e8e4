//! Writes the statement that shows a spool to DuckDB as a table.

use std::collections::HashSet;
use std::path::Path;

use ottla_schemas::Shape;

/// The columns of every table, each with its expression over the fields of a line.
const RECORD_COLUMNS: [(&str, &str); 5] = [
    ("_key", "k"),
    ("_partition", "p"),
    ("_offset", "o"),
    ("_timestamp", "to_timestamp(nullif(ms, -1) / 1000)"),
    ("_headers", "coalesce(h, [])"),
];

const LINE_FIELDS: &str = "p: 'INTEGER', o: 'BIGINT', ms: 'BIGINT', k: 'VARCHAR', h: \
    'STRUCT(\"key\" VARCHAR, \"value\" VARCHAR)[]', t: 'VARCHAR', gone: 'BOOLEAN', skip: 'BOOLEAN'";

/// DuckDB's default. It reads in buffers of about twice this size.
const LINE_BYTES_MIN: usize = 16 << 20;

pub(super) enum Content {
    Text,
    Shaped(Shape),
}

pub(super) struct View<'a> {
    pub topic: &'a str,
    pub path: &'a Path,
    pub content: Content,
    pub is_latest: bool,
    pub line_bytes_max: usize,
}

impl View<'_> {
    pub(super) fn definition(&self) -> String {
        let mut conditions = vec!["skip IS NULL"];
        let (mut columns, value_type) = match &self.content {
            Content::Text => (vec!["t AS _value".to_owned()], "JSON".to_owned()),
            Content::Shaped(shape) => {
                conditions.push("t IS NULL");
                (value_columns(shape), type_of(shape))
            }
        };
        columns.extend(RECORD_COLUMNS.map(|(name, expression)| format!("{expression} AS {name}")));
        let mut source = format!(
            "read_json({}, format = 'newline_delimited', hive_partitioning = false, \
             maximum_object_size = {}, columns = {{{LINE_FIELDS}, v: {}}})",
            literal(&self.path.to_string_lossy()),
            self.line_bytes_max.max(LINE_BYTES_MIN),
            literal(&value_type)
        );
        if self.is_latest {
            // Offsets order a partition. Only time can order a key that has changed its partition.
            for window in ["k, p ORDER BY o DESC", "k ORDER BY ms DESC, p DESC"] {
                source = format!(
                    "(SELECT * FROM {source} QUALIFY row_number() OVER (PARTITION BY {window}) = 1)"
                );
            }
            conditions.push("gone IS NULL");
        }
        // With the name of the source, no field of the value can shadow one of the line.
        let conditions: Vec<String> = conditions.iter().map(|it| format!("line.{it}")).collect();
        format!(
            "CREATE VIEW {} AS SELECT {} FROM {source} AS line WHERE {};",
            identifier(self.topic),
            columns.join(", "),
            conditions.join(" AND ")
        )
    }
}

fn value_columns(shape: &Shape) -> Vec<String> {
    let Some(fields) = fields_of(shape) else { return vec!["v AS _value".to_owned()] };
    let column = |name: &str| {
        let is_taken = RECORD_COLUMNS.iter().any(|(own, _)| own.eq_ignore_ascii_case(name));
        let shown = if is_taken { format!("value.{name}") } else { name.to_owned() };
        format!("line.v.{} AS {}", identifier(name), identifier(&shown))
    };
    fields.iter().map(|(name, _)| column(name)).collect()
}

/// `None` unless DuckDB can make a struct of them: it ignores the case of names.
fn fields_of(shape: &Shape) -> Option<&[(String, Shape)]> {
    let Shape::Record(fields) = shape else { return None };
    let mut names = HashSet::new();
    let is_usable = |name: &str| !name.is_empty() && !name.contains(char::is_control);
    let are_usable =
        fields.iter().all(|(name, _)| is_usable(name) && names.insert(name.to_lowercase()));
    (are_usable && !fields.is_empty()).then_some(fields.as_slice())
}

fn type_of(shape: &Shape) -> String {
    if let Some(fields) = fields_of(shape) {
        let field =
            |field: &(String, Shape)| format!("{} {}", identifier(&field.0), type_of(&field.1));
        return format!("STRUCT({})", fields.iter().map(field).collect::<Vec<_>>().join(", "));
    }
    let name = match shape {
        Shape::Boolean => "BOOLEAN",
        Shape::Integer => "BIGINT",
        // HUGEINT would become a double in Parquet.
        Shape::WideInteger => "DECIMAL(20, 0)",
        Shape::Float => "DOUBLE",
        Shape::Null | Shape::Text => "VARCHAR",
        Shape::Bytes => "BLOB",
        Shape::Date => "DATE",
        Shape::Time => "TIME",
        Shape::Instant => "TIMESTAMPTZ",
        Shape::LocalDateTime => "TIMESTAMP",
        Shape::Record(_) | Shape::Any => "JSON",
        Shape::Decimal { precision, scale } => return format!("DECIMAL({precision}, {scale})"),
        Shape::List(items) => return format!("{}[]", type_of(items)),
        Shape::Map(values) => return format!("MAP(VARCHAR, {})", type_of(values)),
    };
    name.to_owned()
}

/// A string in SQL.
pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(names: &[&str]) -> Shape {
        Shape::Record(names.iter().map(|name| ((*name).to_owned(), Shape::Text)).collect())
    }

    #[test]
    fn names_from_records_stay_names() {
        let content = Content::Shaped(record(&["a'\");--", "_KEY"]));
        let path = Path::new("it's");
        let view = View { topic: "a.b", path, content, is_latest: false, line_bytes_max: 0 };
        let definition = view.definition();
        for part in [
            r#"VIEW "a.b" AS SELECT line.v."a'"");--" AS "a'"");--","#,
            r#"line.v."_KEY" AS "value._KEY","#,
            r#"v: 'STRUCT("a''"");--" VARCHAR, "_KEY" VARCHAR)'"#,
            "read_json('it''s',",
        ] {
            assert!(definition.contains(part), "{definition}");
        }
        for names in [&["id", "ID"][..], &[""], &[], &["a\n.shell"]] {
            assert_eq!(type_of(&record(names)), "JSON", "{names:?}");
        }
    }
}
