//! The control port: each operation is `POST /NAME` with its arguments as a JSON object, and
//! answers with a JSON object.
//!
//! It listens on loopback. Web pages cannot use it: the server refuses a foreign `Origin` or
//! `Host`, and a browser sends an `Origin` with every POST.

use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::Context as _;
use futures_util::future::BoxFuture;
use ottla_common::http::{
    self, Handler, HttpRequest, HttpResponse, Method, ServerOptions, StatusCode,
};
use ottla_common::net::{ConnectionLimits, LimitKeys, Listener, ListeningSockets, SocketOptions};
use ottla_common::shutdown::Shutdown;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::brokers::Change;
use crate::error::ControlError;
use crate::faults::Faults;
use crate::faults::chaos::Chaos;
use crate::faults::rule_spec::NewRule;
use crate::faults::rules::Ending;
use crate::operations::Operations;
use crate::operations::records::RECORDS_BYTES_MAX;
use crate::operations::waiting::{TimeoutMs, Wait};

const OPERATIONS: &str = "status, create_topics, produce, records, wait_assigned, wait_consumed, \
    evict, move_leader, stop_broker, kill_broker, start_broker, freeze_broker, thaw_broker, \
    add_fault, wait_fault, release_fault, discard_fault, remove_fault, check_faults";

const CONNECTIONS_MAX: usize = 256;

pub(crate) struct ControlPort(ListeningSockets);

struct Control {
    operations: Operations,
    faults: Arc<Faults>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NoArguments {}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OneBroker {
    broker: i32,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OneRule {
    id: usize,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WaitFault {
    id: usize,
    hits: Option<u32>,
    #[serde(default)]
    timeout_ms: TimeoutMs,
}

impl ControlPort {
    pub(crate) async fn bind(port: u16) -> anyhow::Result<Self> {
        let listener =
            SocketOptions::default().listen(&Ipv4Addr::LOCALHOST.to_string(), port).await;
        Ok(Self(listener.with_context(|| {
            format!("cannot listen on 127.0.0.1:{port} (--control-port chooses another port)")
        })?))
    }

    /// Returns its URL.
    pub(crate) fn serve(
        self,
        operations: Operations,
        faults: Arc<Faults>,
        shutdown: &Shutdown,
    ) -> anyhow::Result<String> {
        let url = format!("http://{}", self.0.address());
        let limits =
            ConnectionLimits { connections_max: CONNECTIONS_MAX, ..ConnectionLimits::NONE };
        let listener = Listener::new(self.0, limits, LimitKeys::NONE);
        let options =
            ServerOptions { body_size_max: RECORDS_BYTES_MAX, ..ServerOptions::default() };
        let control = Arc::new(Control { operations, faults });
        shutdown.spawn(http::serve(listener, control, options, shutdown.clone()));
        Ok(url)
    }
}

impl Handler for Control {
    fn handle(self: Arc<Self>, request: HttpRequest) -> BoxFuture<'static, HttpResponse> {
        Box::pin(async move {
            if request.method != Method::POST {
                let reason = format!("send POST /OPERATION with JSON; choose {OPERATIONS}");
                let refusal = self.refuse(StatusCode::METHOD_NOT_ALLOWED, &reason);
                return refusal.with_header("allow", "POST");
            }
            if !request.query.pairs().is_empty() {
                let reason = "arguments belong in the body, as JSON";
                return self.refuse(StatusCode::BAD_REQUEST, reason);
            }
            let name = request.segments.join("/");
            match self.call(&name, &request.body).await {
                Ok(Some(result)) => respond(StatusCode::OK, &result),
                Ok(None) => {
                    let reason = format!("there is no operation {name:?}; choose {OPERATIONS}");
                    self.refuse(StatusCode::NOT_FOUND, &reason)
                }
                Err(ControlError::Invalid(text)) => self.refuse(StatusCode::BAD_REQUEST, &text),
                Err(ControlError::Failed(text)) => self.refuse(StatusCode::CONFLICT, &text),
                Err(ControlError::TimedOut(text)) => {
                    self.refuse(StatusCode::GATEWAY_TIMEOUT, &text)
                }
            }
        })
    }

    fn refuse(&self, status: StatusCode, reason: &str) -> HttpResponse {
        respond(status, &json!({ "error": reason }))
    }
}

fn respond(status: StatusCode, body: &Value) -> HttpResponse {
    HttpResponse::new(status, "application/json", format!("{body}\n"))
}

/// An empty body has no arguments.
fn arguments<T: DeserializeOwned>(body: &[u8]) -> Result<T, ControlError> {
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body).trim_ascii_start();
    let parsed = match body.first() {
        None => serde_json::from_slice(b"{}"),
        Some(b'{') => serde_json::from_slice(body),
        Some(_) => return Err(ControlError::Invalid("the body must be a JSON object".to_owned())),
    };
    parsed.map_err(|error| ControlError::Invalid(format!("invalid arguments: {error}")))
}

impl Control {
    /// `None` if there is no such operation.
    async fn call(&self, name: &str, body: &[u8]) -> Result<Option<Value>, ControlError> {
        let (operations, done) = (&self.operations, |()| json!({}));
        Ok(Some(match name {
            "status" => arguments(body).map(|NoArguments {}| self.status())?,
            "create_topics" => done(operations.create_topics(arguments(body)?).await?),
            "produce" => json!({ "records": operations.produce(arguments(body)?).await? }),
            "records" => json!({ "records": operations.records(arguments(body)?).await? }),
            "wait_assigned" => done(operations.wait_assigned(arguments(body)?).await?),
            "wait_consumed" => done(operations.wait_consumed(arguments(body)?).await?),
            "evict" => json!({ "evicted": operations.evict(arguments(body)?).await? }),
            "move_leader" => json!({ "leader": operations.move_leader(arguments(body)?).await?.0 }),
            "stop_broker" => done(self.change(arguments(body)?, Change::Stop).await?),
            "kill_broker" => done(self.change(arguments(body)?, Change::Kill).await?),
            "start_broker" => done(self.change(arguments(body)?, Change::Start).await?),
            "freeze_broker" => done(self.change(arguments(body)?, Change::Freeze).await?),
            "thaw_broker" => done(self.change(arguments(body)?, Change::Thaw).await?),
            "add_fault" => self.add_fault(arguments(body)?)?,
            "wait_fault" => self.wait_fault(arguments(body)?).await?,
            "release_fault" => self.end_fault(arguments(body)?, Some(Ending::Release))?,
            "discard_fault" => self.end_fault(arguments(body)?, Some(Ending::Discard))?,
            "remove_fault" => self.end_fault(arguments(body)?, None)?,
            "check_faults" => done(arguments(body).and_then(|NoArguments {}| self.check_faults())?),
            _ => return Ok(None),
        }))
    }

    fn status(&self) -> Value {
        let brokers = self.operations.brokers.all().map(|broker| {
            let (id, state) = (broker.id.0, broker.state());
            json!({ "id": id, "address": broker.address, "state": state })
        });
        json!({
            "brokers": brokers.collect::<Vec<_>>(),
            "rules": self.faults.rules.statuses(),
            "chaos": self.faults.chaos.as_ref().map(Chaos::status),
        })
    }

    /// Returns once the other brokers have adapted to the change.
    async fn change(&self, wanted: OneBroker, change: Change) -> Result<(), ControlError> {
        let Operations { brokers, .. } = &self.operations;
        let id = brokers.find(wanted.broker)?;
        // Chaos leaves the brokers alone meanwhile.
        let _turn = self.faults.disturbing.lock().await;
        brokers.change(id, change).await?;
        match change {
            Change::Stop | Change::Kill => self.operations.until_replaced(id).await,
            Change::Start | Change::Restart => self.operations.until_in_sync(id).await,
            Change::Freeze | Change::Thaw => Ok(()),
        }
    }

    fn add_fault(&self, rule: NewRule) -> Result<Value, ControlError> {
        rule.broker.map(|id| self.operations.brokers.find(id)).transpose()?;
        let rule = self.faults.rules.add(rule.check().map_err(ControlError::Invalid)?)?;
        Ok(json!(rule.status()))
    }

    async fn wait_fault(&self, wanted: WaitFault) -> Result<Value, ControlError> {
        let (rule, hits) = (self.faults.rules.find(wanted.id)?, wanted.hits.unwrap_or(1));
        if let Some(times) = rule.spec.times.filter(|times| *times < hits) {
            return Err(ControlError::Invalid(format!(
                "the rule ends after {times} of {hits} hits"
            )));
        }
        let wait = Wait::new(wanted.timeout_ms);
        loop {
            let status = rule.status();
            if status.hits >= hits {
                return Ok(json!(status));
            }
            let (rule, found) = (status.rule, status.hits);
            if status.ended {
                let text = format!("the rule ({rule}) has ended after {found} of {hits} hits");
                return Err(ControlError::Failed(text));
            }
            wait.pause(format!("the rule ({rule}) has hit {found} of {hits} requests")).await?;
        }
    }

    /// Without an `ending`, any rule ends, and releases what it holds.
    fn end_fault(&self, wanted: OneRule, ending: Option<Ending>) -> Result<Value, ControlError> {
        let rule = self.faults.rules.find(wanted.id)?;
        if ending.is_some() {
            rule.require_hold()?;
        }
        rule.end(ending.unwrap_or(Ending::Release));
        Ok(json!(rule.status()))
    }

    /// Ends a test: one whose rule never fired has not tested what it says.
    fn check_faults(&self) -> Result<(), ControlError> {
        self.faults.chaos.iter().for_each(Chaos::start_over);
        let idle = self.faults.rules.end_all().into_iter().filter(|status| status.hits == 0);
        let idle: Vec<_> =
            idle.map(|status| format!("the rule ({}) never fired", status.rule)).collect();
        if idle.is_empty() { Ok(()) } else { Err(ControlError::Failed(idle.join("\n"))) }
    }
}
