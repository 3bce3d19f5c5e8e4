//! Confluent's REST API as a function from a state and a request to a response and records. This
//! file has the routes; the files beside it have one group of them each.
//!
//! Rights are checked before anything is looked up, so that a forbidden subject and a missing one
//! look the same.

mod compatibility;
mod deletion;
mod ids;
mod matching;
mod registration;
mod scopes;
mod session;
mod subjects;

use serde_json::json;

use crate::error::ApiError;
use crate::names::{self, DEFAULT_CONTEXT};
use crate::records::{LastIds, SchemaRecord};
use crate::state::Registry;
use ottla_schemas::Format;
use session::Session;

/// The release of Confluent's registry whose responses ours follow.
const API_VERSION: &str = "8.0.0";

const METHODS: [&str; 4] = ["GET", "POST", "PUT", "DELETE"];

#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    pub method: &'a str,
    /// Split, then decoded.
    pub path: &'a [&'a str],
    pub query: &'a [(String, String)],
    pub body: &'a [u8],
    pub cluster_id: &'a str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// Read schemas, configs and modes, and test compatibility.
    Describe,
    Write,
    Delete,
    /// Change configs and modes.
    Configure,
}

/// How much of the registry a principal may own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Allowance {
    pub owner: String,
    pub bytes_max: usize,
}

/// The rights and the deadline of a request.
pub trait Caller {
    /// Whether the caller has a right on a subject, or with `None` on the whole registry. Reports a
    /// denial.
    fn may(&self, right: Right, subject: Option<&str>) -> bool;

    /// Whether it may describe a subject. For listings: a denial is not reported.
    fn sees(&self, subject: &str) -> bool;

    /// Asked between the steps of parsing and comparing schemas, each of which is bounded itself.
    fn is_out_of_time(&self) -> bool;

    /// `None` without a login: such callers cannot be told apart, so they share the registry.
    fn allowance(&self) -> Option<Allowance>;

    /// Reports that the caller wants to add more, and owns at least half of its allowance already.
    fn note_shortage(&self, _owned_bytes: usize, _is_refused: bool) {}
}

/// A successful response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    pub body: String,
    /// To be committed, directly after the state's last record, before the response is sent.
    pub records: Vec<SchemaRecord>,
    /// The last ids after these records, if they raise one.
    pub last_ids: Option<LastIds>,
    /// The right that the records use, and its subject.
    pub change: Option<(Right, Option<String>)>,
    /// Whether the response is the schema of an id, which newer records cannot replace.
    pub is_settled: bool,
}

impl Call<'_> {
    /// Whether it only asks for the schema of an id or a guid, which takes no parsing.
    pub fn is_lookup_by_id(&self) -> bool {
        let path = self.route();
        let has_format = self.query.iter().any(|(key, value)| key == "format" && !value.is_empty());
        let is_by_id =
            matches!(path, ["schemas", "ids" | "guids", _] | ["schemas", "ids", _, "schema"]);
        self.method == "GET" && is_by_id && !has_format
    }

    /// Whether a state that may be out of date can answer it, if it succeeds without records: it
    /// asks for one schema that serializers need, not for a list or the latest version.
    pub fn takes_old_state(&self) -> bool {
        match (self.method, self.route()) {
            ("GET", ["schemas", "ids" | "guids", _] | ["schemas", "ids", _, "schema"])
            | ("GET", ["associations", ..])
            | ("POST", ["subjects", _] | ["subjects", _, "versions"]) => true,
            ("GET", ["subjects", _, "versions", version]) => version.parse::<u32>().is_ok(),
            _ => false,
        }
    }

    fn route(&self) -> &[&str] {
        match self.path {
            ["contexts", _, rest @ ..] => rest,
            path => path,
        }
    }
}

/// Decides a request. Can take long, up to the caller's limit: it may parse and compare schemas.
pub fn answer(
    registry: &Registry,
    call: Call<'_>,
    caller: &dyn Caller,
) -> Result<Decision, ApiError> {
    let (context, path) = match call.path {
        ["contexts", name, rest @ ..] if !rest.is_empty() => (Some(context_named(name)), rest),
        path => (None, path),
    };
    let method = if call.method == "HEAD" { "GET" } else { call.method };
    let Some(route) = route(method, path) else {
        return Err(match METHODS.iter().any(|other| route(other, path).is_some()) {
            true => ApiError::new(405, "HTTP 405 Method Not Allowed"),
            false => ApiError::new(404, "HTTP 404 Not Found"),
        });
    };
    let mut session = Session::new(registry, Call { path, ..call }, caller, context);
    let body = route(&mut session)?;
    Ok(session.finish(body))
}

type Route = fn(&mut Session<'_>) -> Result<String, ApiError>;

fn route(method: &str, path: &[&str]) -> Option<Route> {
    let route: Route = match (method, path) {
        ("GET" | "POST", []) => |_| Ok("{}".to_owned()),
        ("GET", ["subjects"]) => subjects::list,
        ("POST", ["subjects", _]) => registration::look_up,
        ("DELETE", ["subjects", _]) => deletion::delete_subject,
        ("GET", ["subjects", _, "metadata"]) => subjects::by_metadata,
        ("GET", ["subjects", _, "versions"]) => subjects::versions,
        ("POST", ["subjects", _, "versions"]) => registration::register,
        ("GET", ["subjects", _, "versions", _]) => subjects::version,
        ("DELETE", ["subjects", _, "versions", _]) => deletion::delete_version,
        ("GET", ["subjects", _, "versions", _, "schema"]) => subjects::text,
        ("GET", ["subjects", _, "versions", _, "referencedby"]) => subjects::referrers,
        ("GET", ["schemas"]) => subjects::schemas,
        ("GET", ["schemas", "types"]) => |_| Ok(json!(Format::ALL.map(Format::name)).to_string()),
        ("GET", ["schemas", "ids", _]) => ids::schema,
        ("GET", ["schemas", "ids", _, "schema"]) => ids::text,
        ("GET", ["schemas", "ids", _, "subjects"]) => ids::subjects,
        ("GET", ["schemas", "ids", _, "versions"]) => ids::versions,
        ("GET", ["schemas", "guids", _]) => ids::by_guid,
        ("GET", ["schemas", "guids", _, "ids"]) => ids::of_guid,
        ("POST", ["compatibility", "subjects", _, "versions"])
        | ("POST", ["compatibility", "subjects", _, "versions", _]) => compatibility::test,
        ("GET", ["config"] | ["config", _]) => scopes::config,
        ("PUT", ["config"] | ["config", _]) => scopes::set_config,
        ("DELETE", ["config"] | ["config", _]) => scopes::delete_config,
        ("GET", ["mode"] | ["mode", _]) => scopes::mode,
        ("PUT", ["mode"] | ["mode", _]) => scopes::set_mode,
        ("DELETE", ["mode"] | ["mode", _]) => scopes::delete_mode,
        ("GET", ["contexts"]) => scopes::contexts,
        ("DELETE", ["contexts", _]) => scopes::delete_context,
        // Serializers ask for these first, and then fall back to `{topic}-key` and `-value`.
        ("GET", ["associations", "resources", ..]) => |_| Ok("[]".to_owned()),
        ("GET", ["v1", "metadata", "id"]) => |session| {
            let id = session.call.cluster_id;
            let clusters =
                json!({"kafka-cluster": id, "schema-registry-cluster": "schema-registry"});
            Ok(json!({"id": id, "scope": {"path": [], "clusters": clusters}}).to_string())
        },
        ("GET", ["v1", "metadata", "version"]) => |_| {
            let build = concat!("ottla-", env!("CARGO_PKG_VERSION"));
            Ok(json!({"version": API_VERSION, "commitId": build}).to_string())
        },
        _ => return None,
    };
    Some(route)
}

/// The context that a segment of a path names: `.name`, `name` or `:.name:`.
fn context_named(segment: &str) -> String {
    match segment {
        _ if segment.starts_with(":.") => names::context_of(segment).to_owned(),
        _ if segment.starts_with(DEFAULT_CONTEXT) => segment.to_owned(),
        _ => format!(".{segment}"),
    }
}

#[cfg(test)]
mod tests;
