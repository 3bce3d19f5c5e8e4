//! The API on a registry in memory, whose log is a list of records.

mod log;
mod owners;
mod pitfalls;
mod rules;

use serde_json::{Value, json};

use super::{Allowance, Call, Caller, Right, answer};
use crate::records::SchemaRecord;
use crate::state::Registry;

#[derive(Default)]
struct Server {
    registry: Registry,
    log: Vec<SchemaRecord>,
    /// The subjects on which the caller has no right, and `""` for the whole registry.
    forbidden: Vec<&'static str>,
    is_out_of_time: bool,
    allowance: Option<Allowance>,
}

impl Caller for Server {
    fn may(&self, _: Right, subject: Option<&str>) -> bool {
        self.sees(subject.unwrap_or_default())
    }

    fn sees(&self, subject: &str) -> bool {
        !self.forbidden.contains(&subject)
    }

    fn is_out_of_time(&self) -> bool {
        self.is_out_of_time
    }

    fn allowance(&self) -> Option<Allowance> {
        self.allowance.clone()
    }
}

impl Server {
    fn of(log: Vec<SchemaRecord>) -> Self {
        let mut server = Self::default();
        log.into_iter().for_each(|record| _ = server.append(record));
        server
    }

    /// Whether the record was applied.
    fn append(&mut self, record: SchemaRecord) -> bool {
        let (value, offset) = (record.value.as_ref().map(String::as_bytes), self.log.len() as i64);
        let replayed = self.registry.replay(record.key.as_bytes(), value, offset, 0);
        self.log.push(record);
        replayed.is_ok()
    }

    /// A server that starts on the log after its compaction, tombstones removed.
    fn compacted(&self) -> Self {
        let is_last =
            |index: usize| self.log[index + 1..].iter().all(|it| it.key != self.log[index].key);
        let kept =
            self.log.iter().enumerate().filter(|(index, it)| is_last(*index) && it.value.is_some());
        Self::of(kept.map(|(_, record)| record.clone()).collect())
    }

    /// Takes a line such as `GET /subjects?deleted=true`. Returns the body, also that of an error.
    fn send(&mut self, line: &str, body: &Value) -> Value {
        let (method, target) = line.split_once(' ').unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let path: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let query: Vec<_> = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let body = body.to_string().into_bytes();
        let call = Call { method, path: &path, query: &query, body: &body, cluster_id: "c" };
        let text = match answer(&self.registry, call, self) {
            Ok(decision) => {
                decision.records.into_iter().for_each(|record| assert!(self.append(record)));
                decision.body
            }
            Err(error) => error.body(),
        };
        serde_json::from_str(&text).unwrap_or(Value::String(text))
    }

    fn ask(&mut self, line: &str) -> Value {
        self.send(line, &Value::Null)
    }

    /// The error code, or 0.
    fn code(&mut self, line: &str, body: &Value) -> u64 {
        self.send(line, body)["error_code"].as_u64().unwrap_or(0)
    }

    fn fails(&mut self, line: &str) -> u64 {
        self.code(line, &Value::Null)
    }

    /// Returns the id.
    fn register(&mut self, subject: &str, body: &Value) -> i64 {
        let response = self.send(&format!("POST /subjects/{subject}/versions"), body);
        response["id"].as_i64().unwrap_or_else(|| panic!("{response}"))
    }

    fn set_level(&mut self, subject: &str, level: &str) {
        let body = json!({"compatibility": level});
        assert_eq!(self.send(&format!("PUT /config/{subject}"), &body), body);
    }

    fn purge(&mut self, subject: &str) {
        assert_eq!(self.fails(&format!("DELETE /subjects/{subject}")), 0);
        assert_eq!(self.fails(&format!("DELETE /subjects/{subject}?permanent=true")), 0);
    }
}

fn avro(text: &str) -> Value {
    json!({"schema": text})
}

fn protobuf(text: &str) -> Value {
    json!({"schemaType": "PROTOBUF", "schema": text})
}

/// An Avro record with fields of type int. A name that ends with `?` has a default.
fn record(fields: &[&str]) -> Value {
    let field = |name: &&str| match name.strip_suffix('?') {
        Some(name) => json!({"name": name, "type": "int", "default": 0}),
        None => json!({"name": name, "type": "int"}),
    };
    let fields: Vec<Value> = fields.iter().map(field).collect();
    avro(&json!({"type": "record", "name": "R", "fields": fields}).to_string())
}

/// `body` with the fields of `more`.
fn with(mut body: Value, more: Value) -> Value {
    body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    body
}

fn referring(body: Value, name: &str, subject: &str, version: i32) -> Value {
    with(body, json!({"references": [{"name": name, "subject": subject, "version": version}]}))
}
