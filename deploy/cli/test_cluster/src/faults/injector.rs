//! One broker's interceptor. It carries out what a rule or chaos has chosen for a request, and
//! keeps a frozen or killed broker from answering.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_broker::handlers::interception::{
    ClientRequest, Close, Forced, ForcedOutcome, Interceptor, Reply,
};
use ottla_operations::why::CONSOLE_CLIENT_ID;
use ottla_protocol::request::RequestHeader;
use ottla_protocol::{ApiKey, ErrorCode};

use super::Faults;
use super::chaos::Chaos;
use super::errors::{is_per_topic, outcome_of};
use super::facts::RequestFacts;
use super::rule_spec::Action;
use super::rules::{Claim, Ending};
use super::strikes::Strike;
use crate::brokers::{BrokerState, Change, TestBroker};
use crate::operations::leaders::MoveLeader;
use crate::operations::{CONTROL_CLIENT_ID, Operations};

/// So that a test, or a person who debugs it, can always see what the cluster has.
const OWN_CLIENTS: [&str; 3] = [CONTROL_CLIENT_ID, CONSOLE_CLIENT_ID, "ottla-cli"];

/// With fewer, a restart would leave the internal topics without enough in-sync replicas.
const BROKERS_FOR_RESTART_MIN: usize = 3;

/// kafka-python asks for its topics 100 ms after it starts, and joins again if it has joined before
/// that. If a `poll` times out during that second join, it never takes up its partitions. Real
/// clusters hide this behind their initial rebalance delay.
const KAFKA_PYTHON_JOIN_DELAY: Duration = Duration::from_millis(200);

type Served = Result<Reply, Close>;

pub(crate) struct Injector {
    broker: Arc<TestBroker>,
    operations: Operations,
    faults: Arc<Faults>,
}

impl Interceptor for Injector {
    fn intercept<'a>(&'a self, request: ClientRequest<'a>) -> BoxFuture<'a, Served> {
        if is_exempt(&request.header) {
            return request.serve(None);
        }
        Box::pin(async move {
            until_thawed(&self.broker).await?;
            let reply = self.inject(request).await?;
            until_thawed(&self.broker).await?;
            let broker = self.broker.clone();
            Ok(match reply {
                Reply::Later(waiting) => Reply::Later(gated(broker, waiting)),
                Reply::Parked(waiting) => Reply::Parked(gated(broker, waiting)),
                reply => reply,
            })
        })
    }
}

impl Injector {
    pub(crate) fn boxed(
        broker: Arc<TestBroker>,
        operations: Operations,
        faults: Arc<Faults>,
    ) -> Arc<dyn Interceptor> {
        Arc::new(Self { broker, operations, faults })
    }

    async fn inject(&self, request: ClientRequest<'_>) -> Served {
        let facts = RequestFacts::of(&request);
        for name in facts.led.iter().filter(|_| facts.api == ApiKey::Fetch) {
            self.operations.readers.lock().note_fetch(&facts.client_id, request.peer(), name);
        }
        // After a rebalance, a classic member looks up its positions again.
        let starts_over = facts.joins_group || facts.api == ApiKey::SyncGroup;
        for group in facts.groups.iter().filter(|_| starts_over) {
            self.operations.readers.lock().note_join(&facts.client_id, group);
        }
        if facts.joins_group && request.software() == Some("kafka-python") {
            tokio::time::sleep(KAFKA_PYTHON_JOIN_DELAY).await;
        }
        if let Some(claim) = self.faults.rules.claim(&facts) {
            return self.follow(claim, request, &facts).await;
        }
        if let Some(chaos) = &self.faults.chaos
            && let Some(strike) = chaos.choose(&facts)
        {
            return self.strike(chaos, strike, request, &facts).await;
        }
        request.serve(None).await
    }

    async fn follow(
        &self,
        claim: Claim,
        request: ClientRequest<'_>,
        facts: &RequestFacts,
    ) -> Served {
        let rule = claim.rule.clone();
        let closed = || Err(Close::Injected(format!("a test's rule: {}", rule.spec)));
        match rule.spec.action {
            Action::Error(error) => {
                claim.hit();
                let topic = rule.spec.topic.clone().filter(|_| is_per_topic(facts.api, error));
                request.serve(Some(Forced { outcome: outcome_of(error), topic })).await
            }
            Action::Delay(delay) => {
                let reply = self.complete(request).await?;
                claim.hit();
                tokio::select! {
                    () = tokio::time::sleep(delay) => Ok(reply),
                    close = self.until_leaving() => Err(close),
                }
            }
            Action::Disconnect => {
                claim.hit();
                closed()
            }
            Action::LoseResponse => {
                self.complete(request).await?;
                claim.hit();
                closed()
            }
            Action::Hold => {
                claim.hit();
                let ending = tokio::select! {
                    ending = rule.ended() => ending,
                    close = self.until_leaving() => return Err(close),
                };
                if ending == Ending::Release { request.serve(None).await } else { closed() }
            }
            Action::Evict => {
                if self.evict(facts).await {
                    claim.hit();
                }
                request.serve(None).await
            }
        }
    }

    async fn strike(
        &self,
        chaos: &Chaos,
        strike: Strike,
        request: ClientRequest<'_>,
        facts: &RequestFacts,
    ) -> Served {
        let note = || chaos.note(strike, facts);
        let closed = || {
            note();
            Err(Close::Injected("chaos".to_owned()))
        };
        let outcome = match strike {
            Strike::Disconnect => return closed(),
            Strike::LoseResponse => return self.complete(request).await.and_then(|_| closed()),
            Strike::EvictAfterCommit => {
                let reply = self.complete(request.clone()).await?;
                if !self.evict(facts).await {
                    return Ok(reply);
                }
                None
            }
            Strike::TimeOut => Some(outcome_of(ErrorCode::RequestTimedOut)),
            Strike::Discard => Some(ForcedOutcome::Discard),
            Strike::Evict if self.evict(facts).await => None,
            Strike::MoveLeader if self.move_leader(facts).await => {
                // Otherwise the old leader serves it as a follower, which hides the move.
                if facts.api == ApiKey::Fetch {
                    return closed();
                }
                None
            }
            Strike::Restart if self.restart() => None,
            Strike::Evict | Strike::MoveLeader | Strike::Restart => {
                return request.serve(None).await;
            }
        };
        note();
        request.serve(outcome.map(|outcome| Forced { outcome, topic: None })).await
    }

    /// Serves a request up to its response. The connection reads no further request meanwhile, so
    /// that closing it loses this response alone.
    async fn complete(&self, request: ClientRequest<'_>) -> Served {
        match request.serve(None).await? {
            Reply::Later(waiting) | Reply::Parked(waiting) => {
                gated(self.broker.clone(), waiting).await.map(Reply::Now)
            }
            reply => Ok(reply),
        }
    }

    async fn until_leaving(&self) -> Close {
        self.broker.until(|state| matches!(state, BrokerState::Stopping | BrokerState::Down)).await;
        Close::Stopping
    }

    /// Returns whether the committing member was in its group, and is no longer.
    async fn evict(&self, facts: &RequestFacts) -> bool {
        let (Some(group), Some(member)) = (facts.groups.first(), &facts.member) else {
            return false;
        };
        let evicted = self.operations.evict_member(group, member).await;
        evicted.inspect_err(|error| tracing::warn!(%error, "cannot evict a member")) == Ok(true)
    }

    /// Returns whether a leader has moved. A partition may have no other replica.
    async fn move_leader(&self, facts: &RequestFacts) -> bool {
        let Some(name) = facts.led.first() else { return false };
        let Some(_turn) = self.disturb() else { return false };
        let topic = name.topic.to_string();
        let wanted = MoveLeader { topic, partition: name.partition, to: None };
        tokio::select! {
            moved = self.operations.move_leader(wanted) => moved.is_ok(),
            _ = self.until_leaving() => false,
        }
    }

    /// Returns whether a restart of this broker has begun.
    fn restart(&self) -> bool {
        let (operations, id) = (self.operations.clone(), self.broker.id);
        let is_large = operations.brokers.all().count() >= BROKERS_FOR_RESTART_MIN;
        // Applications know only one address of the registry.
        let may_restart = is_large && !self.broker.serves_registry;
        let Some(turn) = self.disturb().filter(|_| may_restart) else { return false };
        ottla_common::tasks::spawn(async move {
            let _turn = turn;
            let restart = async {
                operations.brokers.change(id, Change::Restart).await?;
                operations.until_in_sync(id).await
            };
            if let Err(error) = restart.await {
                tracing::warn!(%error, "chaos cannot restart a broker");
            }
        });
        true
    }

    /// The right to disturb a healthy cluster, which only one strike has at a time.
    fn disturb(&self) -> Option<tokio::sync::OwnedMutexGuard<()>> {
        let turn = self.faults.disturbing.clone().try_lock_owned().ok()?;
        self.operations.brokers.are_whole().then_some(turn)
    }
}

fn is_exempt(header: &RequestHeader) -> bool {
    let client_id = header.client_id.as_deref().unwrap_or_default();
    // Brokers reach the interceptor only until they have authenticated.
    let handshake = [ApiKey::ApiVersions, ApiKey::SaslHandshake, ApiKey::SaslAuthenticate];
    OWN_CLIENTS.contains(&client_id)
        || (client_id.starts_with("broker-") && handshake.contains(&header.api_key))
}

/// Fails if the broker is down by then.
async fn until_thawed(broker: &TestBroker) -> Result<(), Close> {
    match broker.until(|state| state != BrokerState::Frozen).await {
        BrokerState::Down => Err(Close::Stopping),
        _ => Ok(()),
    }
}

/// Withholds a response while the broker is frozen, and drops it when the broker is killed.
fn gated<T: Send + 'static>(
    broker: Arc<TestBroker>,
    response: BoxFuture<'static, Result<T, Close>>,
) -> BoxFuture<'static, Result<T, Close>> {
    Box::pin(async move {
        let response = tokio::select! {
            response = response => response?,
            _ = broker.until(|state| state == BrokerState::Down) => return Err(Close::Stopping),
        };
        until_thawed(&broker).await.map(|()| response)
    })
}
