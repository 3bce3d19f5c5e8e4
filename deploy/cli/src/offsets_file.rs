//! Reads the files with which groups are reset: CSV as Kafka's tool exports it and as spreadsheets
//! save it, and the tables and JSON that commands print. Every error names the file and the line.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context as _;
use ottla_client::admin::Admin;
use ottla_common::text::lines;
use ottla_common::types::TopicPartition;
use ottla_operations::lag::Offsets;
use serde_json::{Map, Value};

use crate::files;
use crate::output::{misuse, printable};

const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];
const FORM: &str = "expected topic,partition,offset or group,topic,partition,offset";

/// Begins the line that may follow the table of `ottla groups reset`.
pub(crate) const NO_CHANGE: &str = "Nothing was changed";

pub(crate) struct OffsetsFile {
    name: String,
    rows: Vec<Row>,
}

#[derive(Debug, PartialEq, Eq)]
struct Row {
    line: usize,
    group: Option<String>,
    partition: TopicPartition,
    /// `None` if the group had no offset when the file was written.
    offset: Option<i64>,
}

/// The positions of the fields in a row.
#[derive(Clone, Copy)]
struct Columns {
    group: Option<usize>,
    topic: usize,
    partition: usize,
    offset: usize,
    count: usize,
}

impl OffsetsFile {
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        let name = path.display().to_string();
        let rows =
            parse(&files::text(path)?).map_err(|problem| misuse(format!("{name} {problem}")))?;
        Ok(Self { name, rows })
    }

    /// Whether its rows name their groups.
    pub(crate) fn has_groups(&self) -> bool {
        self.rows.iter().all(|row| row.group.is_some())
    }

    /// The offsets of a group, in `only` these partitions if given. Fails if the cluster lacks one.
    pub(crate) async fn offsets(
        &self,
        admin: &Admin,
        group: &str,
        only: Option<&[TopicPartition]>,
    ) -> anyhow::Result<Offsets> {
        let mut offsets = Offsets::new();
        for Row { line, group: named, partition: name, offset } in &self.rows {
            let is_meant = named.as_deref().is_none_or(|named| named == group);
            if is_meant && only.is_none_or(|only| only.contains(name)) {
                let Some(offset) = offset else {
                    let place = format!("{} line {line}", self.name);
                    eprintln!(
                        "Warning: {place} has no offset, so {} stays as it is",
                        printable(&name.to_string())
                    );
                    continue;
                };
                let topic = admin.cluster().topic(&name.topic).await;
                let found = topic.and_then(|topic| topic.partition(name.partition).map(drop));
                found.with_context(|| format!("{} line {line}", self.name))?;
                offsets.insert(name.clone(), *offset);
            }
        }
        Ok(offsets)
    }

    /// Names the first row of a group that is not among `groups`.
    pub(crate) fn warn_of_other_groups(&self, groups: &[String]) {
        let mut named = self.rows.iter().filter_map(|row| Some((row.line, row.group.as_ref()?)));
        if let Some((line, group)) = named.find(|(_, group)| !groups.contains(group)) {
            let place = format!("{} line {line}", self.name);
            eprintln!("Warning: rows of other groups are left out ({place}: {group:?})");
        }
    }
}

fn parse(text: &str) -> Result<Vec<Row>, String> {
    let filled = || (1..).zip(lines(text)).filter(|(_, line)| !line.trim().is_empty());
    let first = filled().next().map_or("", |(_, line)| line);
    let is_table = !first.contains(SEPARATORS) && header(&words(first)).is_some();
    let all = match serde_json::from_str::<Map<String, Value>>(first) {
        Ok(_) => filled().map(|(line, text)| placed(line, json_row(line, text))).collect(),
        Err(_) if is_table => table_rows(filled()),
        Err(_) => csv_rows(text),
    };
    let (mut rows, mut seen) = (Vec::new(), BTreeMap::new());
    for row in all? {
        match seen.insert((row.group.clone(), row.partition.clone()), (row.line, row.offset)) {
            Some((first, offset)) if offset != row.offset => {
                let Row { line, partition: name, .. } = row;
                return Err(format!("line {line}: {name} has another offset in line {first}"));
            }
            Some(_) => {}
            None => rows.push(row),
        }
    }
    Ok(rows)
}

fn placed(line: usize, row: Result<Row, String>) -> Result<Row, String> {
    row.map_err(|why| format!("line {line}: {why}"))
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

fn json_row(line: usize, text: &str) -> Result<Row, String> {
    let expected = || "expected an object with topic, partition and offset".to_owned();
    let object: Map<String, Value> = serde_json::from_str(text).map_err(|_| expected())?;
    let field = |value: Value| match value {
        Value::String(text) => text,
        Value::Null => "-".to_owned(),
        other => other.to_string(),
    };
    let (names, fields): (Vec<String>, Vec<String>) =
        object.into_iter().map(|(name, value)| (name, field(value))).unzip();
    row(line, &fields, header(&names).ok_or_else(expected)?)
}

/// Columns with spaces between them. Kafka's tool repeats the header for each group.
fn table_rows<'a>(lines: impl Iterator<Item = (usize, &'a str)>) -> Result<Vec<Row>, String> {
    let (mut rows, mut columns) = (Vec::new(), None);
    for (line, text) in lines.filter(|(_, text)| !text.starts_with(NO_CHANGE)) {
        let mut fields = words(text);
        let (None, Some(columns)) = (header(&fields), columns) else {
            columns = header(&fields);
            continue;
        };
        // Only the names of groups and clients can have spaces, and clients come last.
        if fields.len() > columns.count && columns.group.is_some() {
            let why =
                "the columns are ambiguous, since a name has spaces; use the output of --json";
            return Err(format!("line {line}: {why}"));
        }
        fields.truncate(columns.count);
        rows.push(placed(line, row(line, &fields, columns))?);
    }
    Ok(rows)
}

fn csv_rows(text: &str) -> Result<Vec<Row>, String> {
    let (mut rows, mut columns, mut separator) = (Vec::new(), None, None);
    for (line, text) in (1..).zip(lines(text)) {
        let content = text.trim_matches(|c: char| c.is_whitespace() || SEPARATORS.contains(&c));
        // Excel names its separator in a line of its own.
        if content.trim_matches(['"', ',', ';']).is_empty() || content == "sep=" {
            continue;
        }
        let most = || SEPARATORS.into_iter().rev().max_by_key(|c| fields(text, *c).len());
        let used = separator.or_else(most).unwrap_or(',');
        let fields = fields(text, used);
        // The name of a group may begin like a comment.
        let is_row = fields.len() == 4 && number(&fields[2]).and(number(&fields[3])).is_some();
        if content.starts_with('#') && !is_row {
            continue;
        }
        separator = Some(used);
        if columns.is_none()
            && let Some(header) = header(&fields)
        {
            columns = Some(header);
            continue;
        }
        let columns = *columns.get_or_insert_with(|| {
            let margin = fields.iter().take_while(|field| field.is_empty()).count();
            let group = (fields.len() > margin + 3).then_some(margin);
            let topic = margin + usize::from(group.is_some());
            Columns { group, topic, partition: topic + 1, offset: topic + 2, count: topic + 3 }
        });
        rows.push(placed(line, row(line, &fields, columns))?);
    }
    Ok(rows)
}

/// Splits a line, and drops empty fields at its end. Quotes protect separators and spaces.
fn fields(line: &str, separator: char) -> Vec<String> {
    let mut is_quoted = false;
    let parts = line.split(|c| {
        is_quoted ^= c == '"';
        c == separator && !is_quoted
    });
    let unquoted = |field: &str| match field.strip_prefix('"').and_then(|it| it.strip_suffix('"')) {
        Some(inner) => inner.replace("\"\"", "\""),
        None => field.to_owned(),
    };
    let mut fields: Vec<String> = parts.map(str::trim).map(unquoted).collect();
    while fields.pop_if(|field| field.is_empty()).is_some() {}
    fields
}

/// The columns that a header names, in any order and among others.
fn header(fields: &[String]) -> Option<Columns> {
    let letters = |field: &String| field.to_lowercase().replace(|c: char| !c.is_alphabetic(), "");
    let names: Vec<String> = fields.iter().map(letters).collect();
    let find =
        |wanted: &[&str]| wanted.iter().find_map(|it| names.iter().position(|name| name == it));
    Some(Columns {
        group: find(&["group", "groupid", "consumergroup"]),
        topic: find(&["topic"])?,
        partition: find(&["partition"])?,
        offset: find(&["newoffset", "to", "offset", "currentoffset"])?,
        count: fields.len(),
    })
}

fn row(line: usize, fields: &[String], columns: Columns) -> Result<Row, String> {
    let Columns { group, topic, partition, offset, count } = columns;
    let needed = topic.max(partition).max(offset).max(group.unwrap_or(0)) + 1;
    if !(needed..=count).contains(&fields.len()) {
        return Err(format!("{FORM}, the same in every row, but found {:?}", fields.join(",")));
    }
    let invalid = |name: &str, at: usize| format!("the {name} {:?} is no whole number", fields[at]);
    let index = number(&fields[partition]).and_then(|number| i32::try_from(number).ok());
    let index = index.ok_or_else(|| format!("{} ({FORM})", invalid("partition", partition)))?;
    Ok(Row {
        line,
        group: group.map(|at| fields[at].clone()),
        partition: TopicPartition::new(fields[topic].trim(), index),
        offset: match fields[offset].as_str() {
            "-" => None,
            text => Some(number(text).ok_or_else(|| invalid("offset", offset))?),
        },
    })
}

/// Also with the decimals that a spreadsheet adds. `1.000` could be a thousand, so it is refused.
fn number(field: &str) -> Option<i64> {
    let field = field.trim();
    let whole = [".0", ".00", ",0", ",00"].iter().find_map(|zeros| field.strip_suffix(zeros));
    whole.unwrap_or(field).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Vec<String> {
        let shown =
            |row: Row| format!("{:?} {} {}", row.group, row.partition, row.offset.unwrap_or(-1));
        parse(text).unwrap().into_iter().map(shown).collect()
    }

    #[test]
    fn files_are_read_as_spreadsheets_save_them() {
        for text in [
            "t,0,5\n\n\"u\",1,7\n",
            "sep=;\r\nt;0;5\r\n;;\r\nu;1;7,0\r\n",
            ",t,0,5\n,u,1,7\n",
            "t\t0\t5\ru\t1\t7",
            "# after the outage\nt, 0, 5,\nu,1,7.0,\nu,1,7\n",
            "Offset,Topic,Partition,Note\n5,t,0\n7,u,1,late\n",
        ] {
            assert_eq!(read(text), ["None t-0 5", "None u-1 7"], "{text:?}");
        }
    }

    #[test]
    fn the_output_of_commands_is_read() {
        for text in [
            "TOPIC  PARTITION  OFFSET  END  LAG  CLIENT\nt  0  5  9  4  a, b\nu  1  -  9  -  -\n",
            "TOPIC PARTITION FROM TO\nt 0 1 5\nu 1 1 -\nNothing was changed; run it again\n",
            "{\"topic\":\"t\",\"partition\":0,\"offset\":5,\"client\":\"a,b\"}\r\n\n\
             {\"topic\":\"u\",\"partition\":1,\"offset\":null}",
        ] {
            assert_eq!(read(text), ["None t-0 5", "None u-1 -1"], "{text:?}");
        }
        let head = "GROUP TOPIC PARTITION CURRENT-OFFSET LOG-END-OFFSET LAG";
        let of_kafka = format!("\n{head}\na t 0 5 9 4\n\n{head}\nb t 0 6 9 3\n");
        assert_eq!(read(&of_kafka), ["Some(\"a\") t-0 5", "Some(\"b\") t-0 6"]);
    }

    #[test]
    fn a_group_may_have_any_name() {
        let text = "\"a,b;c\",t,1,5\n\"say \"\"so\"\"\",t,1,5\n\" spaced \",t,1,5\n#1,t,1,5";
        let groups = parse(text).unwrap().into_iter().filter_map(|row| row.group);
        assert_eq!(groups.collect::<Vec<_>>(), ["a,b;c", "say \"so\"", " spaced ", "#1"]);
    }

    #[test]
    fn a_refusal_names_the_line_and_the_cause() {
        for (text, cause) in [
            ("t,0\n", "line 1: expected topic,partition,offset"),
            ("t,0,5\nt,1,1,234\n", "line 2: expected topic,partition,offset"),
            ("t,0,5\n\nt,x,0\n", "line 3: the partition \"x\" is no whole number"),
            ("t;0;1.000\n", "line 1: the offset \"1.000\" is no whole number"),
            ("{\"topic\":\"t\",\"partition\":0}", "line 1: expected an object with topic"),
            ("GROUP TOPIC PARTITION OFFSET\nmy app 7 0 5", "line 2: the columns are ambiguous"),
            ("t,0,5\nt,0,6\n", "line 2: t-0 has another offset in line 1"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.starts_with(cause), "{text:?}: {error}");
        }
    }
}
