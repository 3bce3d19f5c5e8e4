//! The cluster as one identity sees it: its connections, the latest snapshot, and the history. A
//! console without logins has one viewer. With passwords each user has one, for all their sessions;
//! with single sign-on each session has one.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ottla_client::admin::Admin;
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_common::clock::{monotonic_ms, wall_time_ms};
use ottla_common::kafka_client::{ClientError, SaslLogin};
use ottla_common::oidc::SignOn;
use ottla_common::tasks;
use ottla_operations::registry::{Decoder, RegistryClient};
use ottla_operations::why::{self, Answer, Subject, WhyOptions};
use ottla_protocol::error_code::ErrorCode;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{sleep, timeout};

use crate::failure::{Failure, Outcome};
use crate::history::History;
use crate::limits::{
    EXPLAIN_EVERY_MS, EXPLAINED_MAX, HISTORY_MS, PASSWORD_CHECK_MS, POLL_PAUSE_FACTOR,
    POLL_UNWATCHED, POLL_WATCHED, STREAMS_MAX, STREAMS_PER_USER_MAX, WATCHED_FOR_MS,
};
use crate::options::ConsoleOptions;
use crate::problems::{self, Problem};
use crate::snapshot::{Snapshot, SnapshotReader};

/// How long a page waits for a snapshot that it has asked for. Then it shows the old one.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(3);
/// Likewise for a page that the old one would show wrongly, such as that of a new topic.
const REFRESH_WAIT: Duration = Duration::from_secs(15);
/// For how long requests are retried: someone waits for a page, and the next poll comes soon.
const PAGE_RETRIES_MS: u64 = 10_000;
const POLL_RETRIES_MS: u64 = 500;
const POLL_REQUEST_TIMEOUT_MS: u64 = 10_000;
/// Rates need a second snapshot.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const NOTICES_MAX: usize = 16;

#[derive(Clone, Default)]
pub(crate) struct Observed {
    /// The last one that could be read.
    pub snapshot: Arc<Snapshot>,
    /// Why the last attempt failed.
    pub outage: Option<String>,
    pub problems: Arc<Vec<Problem>>,
    /// The number of attempts that have ended.
    attempts: u64,
}

#[derive(Clone)]
pub(crate) struct Registry {
    pub client: RegistryClient,
    pub decoder: Decoder,
}

pub(crate) struct Viewer {
    options: Arc<ConsoleOptions>,
    /// Polls on threads of its own, so that a large snapshot delays no page.
    poll_runtime: Handle,
    pub login: Option<SaslLogin>,
    pub history: Mutex<History>,
    pub streams: Arc<Semaphore>,
    admin: Mutex<Option<Admin>>,
    registry: Mutex<Option<Registry>>,
    observed: watch::Sender<Observed>,
    attempts_begun: AtomicU64,
    wake: Arc<Notify>,
    /// When a page was last requested, on the monotonic clock; `None` while nothing polls.
    visited_ms: Mutex<Option<u64>>,
    is_revoked: AtomicBool,
    /// When to try the password again, on the monotonic clock. Locked during the attempt.
    password_due_ms: tokio::sync::Mutex<u64>,
    answers: Mutex<Vec<Answer>>,
    /// When to ask `why` again, on the monotonic clock.
    explain_due_ms: AtomicU64,
    /// The results of recent changes, by number, for the page that follows each.
    notices: Mutex<VecDeque<(u64, String)>>,
}

impl Viewer {
    pub(crate) fn new(
        options: &Arc<ConsoleOptions>,
        poll_runtime: &Handle,
        login: Option<SaslLogin>,
    ) -> Arc<Self> {
        let streams = if login.is_some() { STREAMS_PER_USER_MAX } else { STREAMS_MAX };
        Arc::new(Self {
            options: Arc::clone(options),
            poll_runtime: poll_runtime.clone(),
            login,
            history: Mutex::default(),
            streams: Arc::new(Semaphore::new(streams)),
            admin: Mutex::default(),
            registry: Mutex::default(),
            observed: watch::Sender::new(Observed::default()),
            attempts_begun: AtomicU64::new(0),
            wake: Arc::default(),
            visited_ms: Mutex::default(),
            is_revoked: AtomicBool::new(false),
            password_due_ms: (monotonic_ms() + PASSWORD_CHECK_MS).into(),
            answers: Mutex::default(),
            explain_due_ms: AtomicU64::new(0),
            notices: Mutex::default(),
        })
    }

    pub(crate) fn sign_on(&self) -> Option<&Arc<SignOn>> {
        self.login.as_ref()?.sign_on()
    }

    /// Whether the cluster or the identity provider no longer accepts the login.
    pub(crate) fn is_revoked(&self) -> bool {
        self.is_revoked.load(Relaxed) || self.sign_on().is_some_and(|it| it.has_ended())
    }

    /// Refreshes the token or tries the password, if that is due. Only a refusal revokes the login,
    /// never an outage.
    pub(crate) async fn confirm_login(self: &Arc<Self>) {
        if let Some(sign_on) = self.sign_on() {
            let _ = sign_on.access_token().await;
            return;
        }
        let is_down = self.observed.borrow().outage.is_some();
        match self.password_due_ms.try_lock().map(|due_ms| monotonic_ms() >= *due_ms) {
            _ if self.login.is_none() => return,
            Ok(false) => return,
            Err(_) if is_down => return,
            _ => {}
        }
        let viewer = Arc::clone(self);
        // A task, so that the answer counts even if the request is gone by then.
        let checked = tasks::spawn(async move {
            let mut due_ms = viewer.password_due_ms.lock().await;
            if monotonic_ms() >= *due_ms {
                if let Err(error) = viewer.connect(viewer.cluster_options(0)).await {
                    viewer.note_failure(&error);
                }
                *due_ms = monotonic_ms() + PASSWORD_CHECK_MS;
            }
        });
        if !is_down {
            let _ = timeout(SNAPSHOT_WAIT, checked).await;
        }
    }

    fn note_failure(&self, error: &ClientError) {
        if self.login.is_some() && error.code() == Some(ErrorCode::SaslAuthenticationFailed) {
            self.is_revoked.store(true, Relaxed);
        }
    }

    fn cluster_options(&self, api_timeout_ms: u64) -> ClusterOptions {
        let mut options = self.options.cluster.clone();
        options.api_timeout_ms = options.api_timeout_ms.min(api_timeout_ms);
        if self.options.requires_login {
            options.client.security.sasl.clone_from(&self.login);
        }
        options
    }

    async fn connect(&self, options: ClusterOptions) -> Result<Admin, ClientError> {
        Ok(Admin::new(Cluster::connect(&self.options.bootstrap_servers, options).await?))
    }

    /// The connections for pages and changes.
    pub(crate) async fn admin(&self) -> Result<Admin, ClientError> {
        if let Some(admin) = self.admin.lock().clone() {
            return Ok(admin);
        }
        let admin = self.connect(self.cluster_options(PAGE_RETRIES_MS)).await?;
        Ok(self.admin.lock().get_or_insert(admin).clone())
    }

    /// `None` if there is no schema registry.
    pub(crate) async fn registry(&self) -> Outcome<Option<Registry>> {
        if let Some(registry) = self.registry.lock().clone() {
            return Ok(Some(registry));
        }
        let client = match &self.options.registry {
            Some(make) => Some(make(self.login.as_ref()).map_err(|it| Failure::unavailable(&it))?),
            None => RegistryClient::discover(self.admin().await?.cluster()).await?,
        };
        let found = client.map(|client| Registry { decoder: Decoder::new(client.clone()), client });
        self.registry.lock().clone_from(&found);
        Ok(found)
    }

    /// Starts polling if need be. Returns whether the snapshot may be older than a page expects.
    pub(crate) fn note_visit(self: &Arc<Self>) -> bool {
        let now_ms = monotonic_ms();
        let before_ms = self.visited_ms.lock().replace(now_ms);
        if before_ms.is_none() {
            self.poll_runtime.spawn(poll(Arc::downgrade(self)));
        }
        before_ms.is_none_or(|before_ms| now_ms.saturating_sub(before_ms) > WATCHED_FOR_MS)
    }

    pub(crate) async fn observe(self: &Arc<Self>) -> Observed {
        let was_unwatched = self.note_visit();
        let observed = self.observed.borrow().clone();
        let age_ms = wall_time_ms() - observed.snapshot.at_ms;
        if observed.attempts == 0
            || (was_unwatched && age_ms > 2 * POLL_UNWATCHED.as_millis() as i64)
        {
            return self.after_attempt(observed.attempts + 1, SNAPSHOT_WAIT).await;
        }
        if was_unwatched {
            self.wake.notify_one();
        }
        observed
    }

    /// Waits for a snapshot that was begun after this call.
    pub(crate) async fn refresh(&self) -> Observed {
        self.after_attempt(self.attempts_begun.load(Relaxed) + 1, REFRESH_WAIT).await
    }

    async fn after_attempt(&self, attempt: u64, wait: Duration) -> Observed {
        self.wake.notify_one();
        let mut observed = self.observed.subscribe();
        let _ = timeout(wait, observed.wait_for(|it| it.attempts >= attempt)).await;
        self.observed.borrow().clone()
    }

    pub(crate) fn add_notice(&self, text: String) -> u64 {
        let mut notices = self.notices.lock();
        let number = notices.back().map_or(1, |(last, _)| last + 1);
        notices.push_back((number, text));
        if notices.len() > NOTICES_MAX {
            notices.pop_front();
        }
        number
    }

    pub(crate) fn notice(&self, number: u64) -> Option<String> {
        self.notices.lock().iter().find(|it| it.0 == number).map(|(_, text)| text.clone())
    }

    async fn read(&self, reader: &mut Option<SnapshotReader>) -> Result<Snapshot, ClientError> {
        let read = self.read_from(reader).await;
        // The bootstrap servers decide which cluster is shown, and may lead to a new one by now.
        if matches!(read, Err(ClientError::OtherCluster { .. })) {
            *reader = None;
        }
        read
    }

    /// Drops all that belongs to another cluster than `cluster_id`.
    fn forget_other_cluster(&self, cluster_id: &str) {
        let is_other = |admin: &mut Admin| {
            admin.cluster().metadata().cluster_id.as_deref().is_some_and(|id| id != cluster_id)
        };
        if self.admin.lock().take_if(is_other).is_some() {
            self.registry.lock().take();
        }
        let shown = self.observed.borrow().snapshot.cluster_id.clone();
        if !shown.is_empty() && shown != cluster_id {
            tracing::warn!(
                "the bootstrap servers now lead to cluster {cluster_id:?}, not {shown:?}"
            );
            *self.history.lock() = History::default();
            self.answers.lock().clear();
            self.observed.send_modify(|observed| observed.snapshot = Arc::default());
        }
    }

    async fn read_from(
        &self,
        reader: &mut Option<SnapshotReader>,
    ) -> Result<Snapshot, ClientError> {
        let reader = match reader {
            Some(reader) => reader,
            None => {
                let mut options = self.cluster_options(POLL_RETRIES_MS);
                let timeout_ms = &mut options.client.request_timeout_ms;
                *timeout_ms = POLL_REQUEST_TIMEOUT_MS.min(*timeout_ms);
                let admin = self.connect(options).await?;
                if let Some(cluster_id) = &admin.cluster().metadata().cluster_id {
                    self.forget_other_cluster(cluster_id);
                }
                reader.insert(SnapshotReader::new(admin, self.options.connect.clone()))
            }
        };
        let previous = Arc::clone(&self.observed.borrow().snapshot);
        reader.read(&previous).await
    }

    fn publish(self: &Arc<Self>, read: Result<Snapshot, ClientError>, is_watched: bool) {
        let mut observed = self.observed.borrow().clone();
        observed.attempts = self.attempts_begun.load(Relaxed);
        match read {
            Ok(snapshot) => {
                // The first has no rates, and those of the second are too brief to plot.
                if observed.snapshot.at_ms > 0 && observed.attempts > 2 {
                    self.history.lock().add(&snapshot);
                }
                let suspects = problems::suspects(&snapshot);
                self.explain(&suspects, is_watched);
                observed.problems = Arc::new(problems::judge(suspects, &self.answers.lock()));
                (observed.snapshot, observed.outage) = (Arc::new(snapshot), None);
            }
            Err(error) => {
                self.note_failure(&error);
                self.history.lock().add_failure(wall_time_ms().max(observed.snapshot.at_ms));
                observed.outage = Some(error.to_string());
            }
        }
        self.observed.send_replace(observed);
    }

    /// Asks `why` about the groups among the suspects in the background, if that is due.
    fn explain(self: &Arc<Self>, suspects: &[Problem], is_watched: bool) {
        let unexplained = suspects.iter().filter(|suspect| suspect.page.is_none());
        let subjects = unexplained.map(|suspect| &suspect.subject);
        let groups = subjects.filter(|subject| matches!(subject, Subject::Group(_)));
        let groups: Vec<Subject> = groups.take(EXPLAINED_MAX).cloned().collect();
        self.answers.lock().retain(|answer| groups.contains(&answer.subject));
        if groups.is_empty() || monotonic_ms() < self.explain_due_ms.load(Relaxed) {
            return;
        }
        self.explain_due_ms.store(u64::MAX, Relaxed);
        let viewer = Arc::clone(self);
        tasks::spawn(async move {
            if let Ok(admin) = viewer.admin().await {
                let (options, mut asked) = (WhyOptions::default(), Vec::new());
                for group in &groups {
                    asked.push(why::explain(&admin, group, &options));
                }
                let answers = join_all(asked).await;
                *viewer.answers.lock() = answers;
            }
            let pause_ms = if is_watched { EXPLAIN_EVERY_MS } else { 3 * EXPLAIN_EVERY_MS };
            viewer.explain_due_ms.store(monotonic_ms() + pause_ms, Relaxed);
        });
    }

    /// The time since the last visit; `None` if polling ends because that is too long ago.
    fn unvisited_ms(&self) -> Option<u64> {
        let mut visited_ms = self.visited_ms.lock();
        let unvisited_ms = monotonic_ms().saturating_sub((*visited_ms)?);
        let is_endless = self.options.polls_always && self.login.is_none();
        if unvisited_ms > HISTORY_MS.unsigned_abs() && !is_endless {
            *visited_ms = None;
            return None;
        }
        Some(unvisited_ms)
    }
}

async fn poll(viewer: Weak<Viewer>) {
    let mut reader = None;
    loop {
        let Some(viewer) = viewer.upgrade().filter(|viewer| !viewer.is_revoked()) else { return };
        let Some(unvisited_ms) = viewer.unvisited_ms() else { return };
        let (began, is_watched) = (Instant::now(), unvisited_ms <= WATCHED_FOR_MS);
        let is_first = viewer.attempts_begun.fetch_add(1, Relaxed) == 0;
        let read = viewer.read(&mut reader).await;
        // Waiting for a broker that hangs is no work for the cluster.
        let took = if read.is_ok() { began.elapsed().min(POLL_UNWATCHED) } else { Duration::ZERO };
        viewer.publish(read, is_watched);
        let wake = Arc::clone(&viewer.wake);
        drop(viewer);
        let pause = if is_watched { POLL_WATCHED } else { POLL_UNWATCHED };
        let pause = if is_first { FIRST_PAUSE } else { pause.max(took * POLL_PAUSE_FACTOR) };
        // Even pages that ask for snapshots all the time leave a pause, long enough for rates.
        let least = if is_first { FIRST_PAUSE } else { FIRST_PAUSE / 2 };
        sleep(least).await;
        let _ = timeout(pause.saturating_sub(least), wake.notified()).await;
    }
}
