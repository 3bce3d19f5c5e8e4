//! The schema registry of a broker: a copy of the state in the topic `_schemas`, and the way to
//! change it. [`http`] serves it, and Produce validates records with it.
//!
//! Unlike a shard of `internal_topics`, the state is needed on every broker, and clients may write
//! to its log: a tool that copies it, or another registry. So each broker replays what the leader
//! has committed ([`view`]), decides requests on its own copy, and has the leader append the
//! records only if the log still ends where that copy does ([`leader`]). If it does not, the broker
//! catches up and decides again. No two decisions follow from the same state, so no id is issued
//! twice.
//!
//! Nothing is read, and no task runs, before the first request needs a schema.

pub(crate) mod http;
pub(crate) mod leader;
pub(crate) mod view;

mod other_writers;

use std::net::SocketAddr;
use std::num::NonZero;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use ottla_common::log_throttle::KeyedLogThrottle;
use ottla_common::net::{host_of, host_port};
use ottla_common::tasks;
use ottla_machine::Record;
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::records::BatchOptions;
use ottla_registry::api::{self, Call, Caller, Decision};
use ottla_registry::validation::ParsedSchemas;
use ottla_registry::{ApiError, LastIds, Registry, SchemaRecord};
use tokio::sync::{Mutex, MutexGuard, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::warn;

use crate::admin::ClusterAdmin;
use crate::groups::Groups;
use crate::internal_topics::batches;
use crate::peers::{Peers, Purpose};
use crate::replication::replica_manager::ReplicaManager;
use leader::{Leader, LogRequest, Origin};
use view::{View, Views};

/// How long a request may wait for a leader and for its turn. Clients give up after 15 s or more.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a request waits for the leader before it makes do with an older view, if it can.
pub(crate) const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a registration waits for the coordinators to read or store the last ids.
const TREE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the attempt to store them continues in the background.
const NOTING_TIMEOUT: Duration = Duration::from_secs(60);

const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The attempts after which a request claims the next append.
const ATTEMPTS_UNCLAIMED: usize = 3;

/// Requests that parse, compare or list schemas at the same time, each on a thread.
const DECISIONS_MAX: usize = 4;

/// Requests that are being answered, those of clients that have left included.
const REQUESTS_MAX: usize = 1024;

/// A request counts once more for each this many bytes of its body.
const BODY_BYTES_PER_PERMIT: usize = 128 << 10;

const MISFIT_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A request of the API that owns its parts, so that another thread can decide it.
pub(crate) trait RegistryRequest: Caller + Send + Sync {
    fn with_call(&self, work: &mut dyn FnMut(Call<'_>));
}

pub struct Schemas {
    pub(crate) views: Arc<Views>,
    pub(crate) leader: Arc<Leader>,
    pub(crate) parsed: ParsedSchemas,
    /// One permit for each thread that checks records. A check can need far more memory than its
    /// batch.
    pub(crate) checks: Arc<Semaphore>,
    /// For the log lines about records that fail validation, by topic.
    pub(crate) misfits: KeyedLogThrottle<Arc<str>>,
    /// For those about principals near their allowance, by name and by whether they are refused.
    pub(crate) shortages: KeyedLogThrottle<(String, bool)>,
    /// Set once this broker serves the registry.
    pub(crate) address: OnceLock<SocketAddr>,
    topic: String,
    image: ImageHandle,
    admin: Arc<ClusterAdmin>,
    groups: Groups,
    catch_up: Peers,
    requests: Arc<Semaphore>,
    decisions: Semaphore,
    /// Held by the one request of this broker that is writing.
    writer: Mutex<Writer>,
    /// The last ids that this broker has given to the coordinators.
    noted_ids: Mutex<LastIds>,
    /// Set if storing them has failed, so that the next request tries again.
    is_noting_due: Arc<AtomicBool>,
}

#[derive(Default)]
struct Writer {
    /// The coordinators' last ids, as read during a leadership. Only a new leader can lack
    /// records.
    floor: Option<(Origin, LastIds)>,
}

/// How far a request has come.
struct Progress<'a> {
    deadline: Instant,
    attempts: usize,
    /// Taken when the request turns out to write.
    writer: Option<MutexGuard<'a, Writer>>,
}

/// Why one attempt at a request has no answer.
enum Setback {
    /// The state has changed: decide again at once.
    Overtaken,
    /// Try again after a pause, or give this error when the time is up.
    Passing(ApiError),
    Final(ApiError),
}

pub(crate) struct SchemasParts {
    pub topic: String,
    pub image: ImageHandle,
    pub replicas: Arc<ReplicaManager>,
    pub admin: Arc<ClusterAdmin>,
    pub groups: Groups,
    pub peers: Peers,
}

impl Schemas {
    pub(crate) fn new(parts: SchemasParts) -> Arc<Self> {
        let SchemasParts { topic, image, replicas, admin, groups, peers } = parts;
        let leader =
            Arc::new(Leader::new(image.clone(), replicas, peers.for_purpose(Purpose::Schemas)));
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        Arc::new(Self {
            views: Views::new(topic.clone(), image.clone(), leader.clone()),
            leader,
            parsed: ParsedSchemas::default(),
            checks: Arc::new(Semaphore::new(processors + 1)),
            misfits: KeyedLogThrottle::new(MISFIT_LOG_INTERVAL),
            shortages: KeyedLogThrottle::new(MISFIT_LOG_INTERVAL),
            address: OnceLock::new(),
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
            topic,
            image,
            admin,
            groups,
            catch_up: peers.for_purpose(Purpose::SchemasCatchUp),
            decisions: Semaphore::new(DECISIONS_MAX),
            writer: Mutex::default(),
            noted_ids: Mutex::default(),
            is_noting_due: Arc::default(),
        })
    }

    /// The URL of this broker's registry, if it serves one. `known_as` is the host for a registry
    /// that listens on all addresses.
    pub(crate) fn url(&self, config: &BrokerConfig, known_as: &str) -> Option<String> {
        let (address, registry) = (self.address.get()?, &config.registry);
        let scheme = if registry.protocol.has_tls() { "https" } else { "http" };
        let is_any = address.ip().is_unspecified();
        let (host, port) = (host_of(registry.listen.as_ref()?), address.port());
        let url = format!("{scheme}://{}", host_port(if is_any { known_as } else { host }, port));
        Some(registry.advertised_url.clone().unwrap_or(url))
    }

    /// The permit for one call of [`Schemas::answer`].
    pub(crate) fn admit(&self, body_bytes: usize) -> Result<OwnedSemaphorePermit, ApiError> {
        let full = |_| ApiError::new(503, "Too many requests are waiting. Try again.");
        let permits = u32::try_from(1 + body_bytes / BODY_BYTES_PER_PERMIT).unwrap_or(u32::MAX);
        self.requests.clone().try_acquire_many_owned(permits).map_err(full)
    }

    /// Answers a look-up by id from memory, if the view is recent and has it.
    pub(crate) fn answer_at_once(&self, call: Call<'_>, caller: &dyn Caller) -> Option<String> {
        let view = self.views.latest().filter(|view| call.is_lookup_by_id() && view.is_recent())?;
        let decision = api::answer(&view.registry, call, caller).ok()?;
        decision.is_settled.then_some(decision.body)
    }

    /// Answers a request. Its records are committed when this returns.
    pub(crate) async fn answer(
        &self,
        request: Arc<dyn RegistryRequest>,
    ) -> Result<Decision, ApiError> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let mut progress = Progress { deadline, attempts: 0, writer: None };
        loop {
            progress.attempts += 1;
            let error = match self.attempt(&request, &mut progress).await {
                Ok((decision, issued)) => {
                    drop(progress);
                    self.note_ids(issued).await;
                    return Ok(decision);
                }
                Err(Setback::Final(error)) => return Err(error),
                Err(Setback::Overtaken) => too_busy(),
                Err(Setback::Passing(error)) => {
                    sleep(RETRY_PAUSE).await;
                    error
                }
            };
            if Instant::now() >= deadline {
                return Err(error);
            }
        }
    }

    /// Catches up, decides and writes. Also returns the last ids, if the answer may name a new one.
    async fn attempt<'a>(
        &'a self,
        request: &Arc<dyn RegistryRequest>,
        progress: &mut Progress<'a>,
    ) -> Result<(Decision, Option<LastIds>), Setback> {
        let (mut is_post, mut is_delete, mut takes_old) = (false, false, false);
        request.with_call(&mut |call| {
            (is_post, is_delete) = (call.method == "POST", call.method == "DELETE");
            takes_old = call.takes_old_state();
        });
        let view = match self.views.current(CATCH_UP_TIMEOUT).await {
            Ok(view) => view,
            Err(error) => {
                let old = self.views.latest().filter(|_| takes_old);
                let old = old.ok_or_else(|| Setback::Passing(error.clone()))?;
                let decided = self.decide(request, old.registry.clone()).await.ok();
                let found = decided.filter(|decision| decision.records.is_empty());
                return found.map(|decision| (decision, None)).ok_or(Setback::Passing(error));
            }
        };
        let mut registry = view.registry.clone();
        let Some(writer) = &mut progress.writer else {
            // Most requests write nothing, and do not wait for those that do.
            let decision = self.decide(request, registry).await.map_err(Setback::Final)?;
            if decision.records.is_empty() {
                return Ok((decision, is_post.then(|| view.registry.last_ids().clone())));
            }
            let turn = timeout_at(progress.deadline, self.writer.lock()).await;
            progress.writer = Some(turn.map_err(|_| Setback::Final(too_busy()))?);
            return Err(Setback::Overtaken);
        };
        let origin = self.prepare(&view).await?;
        registry.raise_last_ids(self.floor(writer, origin).await?);
        let decision = self.decide(request, registry).await.map_err(Setback::Final)?;
        if !decision.records.is_empty() {
            let claimant = (progress.attempts > ATTEMPTS_UNCLAIMED).then(|| self.leader.own_id());
            let (offset, batch) = (view.end_offset, self.batch_of(&decision.records)?);
            self.append(LogRequest { origin, offset, claimant, batch }, is_delete).await?;
            // This broker's next look-up by id then shows the change.
            let _ = self.views.current(CATCH_UP_TIMEOUT).await;
        }
        let issued = decision.last_ids.as_ref().unwrap_or(view.registry.last_ids()).clone();
        Ok((decision, Some(issued)))
    }

    async fn decide(
        &self,
        request: &Arc<dyn RegistryRequest>,
        registry: Registry,
    ) -> Result<Decision, ApiError> {
        // The semaphore is never closed.
        let _permit = self.decisions.acquire().await;
        let request = request.clone();
        let deciding = tasks::spawn_blocking(move || {
            let mut decided = None;
            request.with_call(&mut |call| decided = Some(api::answer(&registry, call, &*request)));
            decided
        });
        let failed = || ApiError::new(500, "The broker failed on this request; see its log.");
        deciding.await.ok().flatten().unwrap_or_else(|| Err(failed()))
    }

    /// Makes sure that the topic exists, and that it is ours to write.
    async fn prepare(&self, view: &View) -> Result<Origin, Setback> {
        let store = |error| Setback::Passing(store_error(&self.topic, &error));
        let mirror = self.image.load().mirrors.topic(&self.topic).cloned();
        if let Some(mirror) = mirror.filter(|mirror| mirror.state.is_copying()) {
            let (topic, link) = (&self.topic, &mirror.link);
            let text = format!(
                "This registry only reads, since mirror '{link}' copies the topic {topic}. \
                 Register the schema at the source, or stop the registry there and run \
                 \"ottla mirror promote {link} {topic}\"."
            );
            return Err(Setback::Final(ApiError::new(42205, text)));
        }
        let is_ours = view.registry.is_sealed() == Some(true);
        if !is_ours {
            other_writers::check(self, view.registry.is_sealed().is_none()).await?;
        }
        let Some(origin) = view.origin else {
            self.admin.create_schema_topic().await.map_err(store)?;
            return Err(Setback::Overtaken);
        };
        if !is_ours {
            self.admin.compact_schema_topic().await.map_err(store)?;
            // A broker that does not know the topic yet would take the registry for empty.
            self.catch_up.catch_up_with(&self.image.load()).await;
        }
        Ok(origin)
    }

    async fn floor<'a>(
        &self,
        writer: &'a mut Writer,
        origin: Origin,
    ) -> Result<&'a LastIds, Setback> {
        let floor = match writer.floor.take().filter(|(read_in, _)| *read_in == origin) {
            Some(known) => known,
            None => match timeout(TREE_TIMEOUT, self.admin.last_schema_ids()).await {
                Ok(Ok(last_ids)) => (origin, last_ids),
                _ => {
                    let text = "Cannot read the last schema IDs from the coordinators.";
                    return Err(Setback::Passing(ApiError::new(50001, text)));
                }
            },
        };
        Ok(&writer.floor.insert(floor).1)
    }

    /// One batch, so that a new leader has all of the records or none.
    fn batch_of(&self, records: &[SchemaRecord]) -> Result<Bytes, Setback> {
        let record =
            |it: SchemaRecord| Record { key: it.key.into(), value: it.value.map(Into::into) };
        let records: Vec<Record> = records.iter().cloned().map(record).collect();
        let batch =
            batches::encode(&records, BatchOptions::default(), self.admin.time_ms(), usize::MAX);
        batch.map_err(|error| Setback::Final(store_error(&self.topic, &error)))
    }

    async fn append(&self, request: LogRequest, is_delete: bool) -> Result<(), Setback> {
        let Err(code) = self.leader.send(request).await else { return Ok(()) };
        let unknown = || ApiError::new(50002, "The write timed out; it may have taken effect.");
        Err(match code {
            ErrorCode::OffsetOutOfRange => Setback::Overtaken,
            ErrorCode::ThrottlingQuotaExceeded => Setback::Passing(too_busy()),
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => {
                let topic = &self.topic;
                let text = format!("The change is larger than max.message.bytes of {topic}.");
                Setback::Final(ApiError::too_large(text))
            }
            // If the delete took effect, a retry would report that there is nothing to delete.
            ErrorCode::RequestTimedOut if is_delete => Setback::Final(unknown()),
            ErrorCode::RequestTimedOut => Setback::Passing(unknown()),
            code => Setback::Passing(view::unavailable(&self.topic, code)),
        })
    }

    /// Stores the last ids on the coordinators before a client learns of a new one. The log has
    /// them in any case, so the registry keeps working while the coordinators are unavailable.
    async fn note_ids(&self, issued: Option<LastIds>) {
        let Some(issued) = issued else { return };
        let mut noted = self.noted_ids.lock().await;
        let is_due = self.is_noting_due.swap(false, Ordering::Relaxed);
        if !is_due && issued.iter().all(|(name, id)| noted.get(name).is_some_and(|it| it >= id)) {
            return;
        }
        noted.clone_from(&issued);
        let (admin, is_due) = (self.admin.clone(), self.is_noting_due.clone());
        // In a task, so that slow coordinators get the ids although the client does not wait.
        let noting = tasks::spawn(async move {
            let raised = timeout(NOTING_TIMEOUT, admin.raise_last_schema_ids(&issued)).await;
            if let Err(error) = raised.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                warn!(%error, "cannot store the last schema IDs on the coordinators");
                is_due.store(true, Ordering::Relaxed);
            }
        });
        let _ = timeout(TREE_TIMEOUT, noting).await;
    }
}

fn too_busy() -> ApiError {
    ApiError::new(50002, "The request timed out behind other changes. Try again.")
}

fn store_error(topic: &str, error: &dyn std::fmt::Display) -> ApiError {
    ApiError::new(50001, format!("Cannot write to the topic {topic}: {error}"))
}
