//! Writes the statement that shows a spool to DuckDB as a table.

use std::path::Path;

use ottla_schemas::Field;

use super::types::Type;
use super::{identifier, literal};

/// The columns of every table, each with its expression over the fields of a line.
const RECORD_COLUMNS: [(&str, &str); 5] = [
    ("_key", "line.k"),
    ("_partition", "line.p"),
    ("_offset", "line.o"),
    ("_timestamp", "to_timestamp(nullif(line.ms, -1) / 1000)"),
    ("_headers", "coalesce(line.h, [])"),
];

const LINE_FIELDS: &str = "p: 'INTEGER', o: 'BIGINT', ms: 'BIGINT', k: 'VARCHAR', d: 'VARCHAR', \
    h: 'STRUCT(\"key\" VARCHAR, \"value\" VARCHAR)[]', s: 'INTEGER', t: 'VARCHAR', \
    gone: 'BOOLEAN', skip: 'BOOLEAN'";

/// DuckDB's default. It reads in buffers of about twice this size.
const LINE_BYTES_MIN: usize = 16 << 20;

pub(super) struct View<'a> {
    pub topic: &'a str,
    pub path: &'a Path,
    /// `None` if the values are plain text.
    pub ty: Option<&'a Type>,
    /// The type of plain texts that are all numbers.
    pub text_type: Option<&'a Type>,
    /// The record's name for each variant of the values. Empty for a table without `_type`.
    pub type_names: Vec<Option<&'a str>>,
    /// Whether keys that may be longs have a schema.
    pub has_framed_keys: bool,
    pub is_latest: bool,
    pub line_bytes_max: usize,
}

impl View<'_> {
    pub(super) fn definition(&self) -> String {
        let mut conditions = vec!["skip IS NULL"];
        conditions.extend(self.ty.map(|_| "t IS NULL"));
        let mut source = format!(
            "read_json({}, format = 'newline_delimited', hive_partitioning = false, \
             maximum_object_size = {}, columns = {{{LINE_FIELDS}, v: {}}})",
            literal(&self.path.to_string_lossy()),
            self.line_bytes_max.max(LINE_BYTES_MIN),
            literal(&self.ty.unwrap_or(&Type::Json).to_string())
        );
        if self.has_framed_keys {
            source = format!("(SELECT * REPLACE (coalesce(d, k) AS k) FROM {source})");
        }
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
            self.columns().join(", "),
            conditions.join(" AND ")
        )
    }

    fn columns(&self) -> Vec<String> {
        let names: Vec<&str> = match self.ty {
            Some(Type::Struct(fields)) => fields.iter().map(|it| it.sql_name.as_str()).collect(),
            _ => Vec::new(),
        };
        let column = |name: &&str| {
            let is_taken = RECORD_COLUMNS.iter().any(|(own, _)| own.eq_ignore_ascii_case(name));
            let shown = if is_taken { format!("value.{name}") } else { (*name).to_owned() };
            format!("line.v.{} AS {}", identifier(name), identifier(&shown))
        };
        let mut columns: Vec<String> = names.iter().map(column).collect();
        if columns.is_empty() {
            columns.push(match (self.ty, self.text_type) {
                (Some(_), _) => "line.v AS _value".to_owned(),
                (None, Some(ty)) => format!("CAST(line.t AS {ty}) AS _value"),
                (None, None) => "line.t AS _value".to_owned(),
            });
        }
        let has_own = names.iter().any(|name| name.eq_ignore_ascii_case(Field::TYPE));
        if !self.type_names.is_empty() && !has_own {
            let name = |it: &Option<&str>| {
                it.map_or_else(
                    || "NULL".to_owned(),
                    |it| literal(&it.replace(char::is_control, " ")),
                )
            };
            let all = self.type_names.iter().map(name).collect::<Vec<_>>().join(", ");
            columns.push(format!("([{all}]::VARCHAR[])[line.s + 1] AS {}", Field::TYPE));
        }
        columns.extend(RECORD_COLUMNS.map(|(name, expression)| format!("{expression} AS {name}")));
        columns
    }
}

#[cfg(test)]
mod tests {
    use super::super::types::StructField;
    use super::*;

    #[test]
    fn names_from_records_stay_names() {
        let field =
            |name: &str| StructField { name: name.into(), sql_name: name.into(), ty: Type::Text };
        let view = View {
            topic: "a.b",
            path: Path::new("it's"),
            ty: Some(&Type::Struct(["a'\");--", "_KEY"].map(field).into())),
            text_type: None,
            type_names: vec![None, Some("';\n.shell")],
            has_framed_keys: false,
            is_latest: false,
            line_bytes_max: 0,
        };
        let definition = view.definition();
        for part in [
            r#"VIEW "a.b" AS SELECT line.v."a'"");--" AS "a'"");--","#,
            r#"line.v."_KEY" AS "value._KEY","#,
            "([NULL, '''; .shell']::",
            r#"v: 'STRUCT("a''"");--" VARCHAR, "_KEY" VARCHAR)'"#,
            "read_json('it''s',",
        ] {
            assert!(definition.contains(part), "{definition}");
        }
    }
}
