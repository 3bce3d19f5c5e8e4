//! ListTransactions (key 66), versions 0 to 2 (KIP-664).
//!
//! Behaviour:
//! - Lists the transactional IDs for which this broker is the coordinator; tools ask all brokers.
//!   While some IDs are loading: COORDINATOR_LOAD_IN_PROGRESS, since the list would be incomplete.
//! - Returns the state filters that it does not know, each once; they match nothing.
//! - A pattern has to match the whole ID. One that cannot be compiled is
//!   INVALID_REGULAR_EXPRESSION.
//!
//! Version notes: 1 how long a transaction has run (KIP-994); 2 patterns for IDs (KIP-1152).
//!
//! Missing: nothing.

use std::collections::BTreeSet;

use ottla_common::name_pattern::compile;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::list_transactions::{
    ListTransactionsRequest, ListTransactionsResponse, response,
};
use regex::Regex;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::dedup::keep_first;
use super::shared::groups::{Pending, reply_when_all};
use crate::network::{Close, Reply};
use crate::transactions::{ListedTransaction, TransactionState};

pub(crate) fn handle(context: Context, request: ListTransactionsRequest) -> Result<Reply, Close> {
    let transactions = &context.parts.transactions;
    let now_ms = transactions.now().wall_time_ms;
    let filter = match TransactionFilter::new(&request, now_ms) {
        Ok(filter) => filter,
        Err(error) => return context.reply(refused(error)),
    };
    let unknown_states = request.state_filters.into_iter();
    let mut unknown_states: Vec<_> =
        unknown_states.filter(|name| TransactionState::from_name(name).is_none()).collect();
    keep_first(&mut unknown_states, Clone::clone);
    let partitions = transactions.partitions().into_iter();
    let looking = partitions.map(|partition| {
        let pending = transactions.read(partition, |shard| {
            let mut listed = shard.list();
            listed.retain(|found| {
                let id = Resource::TransactionalId(&found.transactional_id);
                filter.passes(found) && context.is_authorized_unaudited(Operation::Describe, id)
            });
            listed
        });
        ((), pending)
    });
    let looking: Vec<((), Pending<Vec<ListedTransaction>>)> = looking.collect();
    reply_when_all(&context, looking, move |seen| {
        let mut response = ListTransactionsResponse {
            unknown_state_filters: unknown_states,
            ..ListTransactionsResponse::default()
        };
        for ((), result) in seen {
            match result {
                Ok(listed) => response.transaction_states.extend(listed.into_iter().map(row)),
                // Another broker has become the coordinator; the tool asks it too.
                Err(ErrorCode::NotCoordinator) => {}
                Err(error) => return refused(error),
            }
        }
        response
    })
}

/// The filters of a request. `None` allows everything.
struct TransactionFilter {
    /// Empty if the request names only unknown states; then nothing matches.
    states: Option<BTreeSet<TransactionState>>,
    /// An empty set allows all producers.
    producer_ids: BTreeSet<i64>,
    /// Transactions that began before this time, in milliseconds since 1970. As in Kafka, IDs whose
    /// producer has not begun one since it started pass, too.
    began_before_ms: Option<i64>,
    pattern: Option<Regex>,
}

impl TransactionFilter {
    fn new(request: &ListTransactionsRequest, now_ms: i64) -> Result<Self, ErrorCode> {
        let states = request.state_filters.iter();
        let states = states.filter_map(|name| TransactionState::from_name(name));
        let duration_ms = Some(request.duration_filter).filter(|duration_ms| *duration_ms >= 0);
        let pattern = request.transactional_id_pattern.as_deref().filter(|text| !text.is_empty());
        Ok(Self {
            states: (!request.state_filters.is_empty()).then(|| states.collect()),
            producer_ids: request.producer_id_filters.iter().copied().collect(),
            began_before_ms: duration_ms.map(|duration_ms| now_ms.saturating_sub(duration_ms)),
            pattern: pattern
                .map(compile)
                .transpose()
                .map_err(|_| ErrorCode::InvalidRegularExpression)?,
        })
    }

    fn passes(&self, found: &ListedTransaction) -> bool {
        let is_older = |limit_ms| found.started_at_ms.is_none_or(|start_ms| start_ms < limit_ms);
        found.state != TransactionState::Dead
            && self.states.as_ref().is_none_or(|states| states.contains(&found.state))
            && (self.producer_ids.is_empty() || self.producer_ids.contains(&found.producer_id))
            && self.began_before_ms.is_none_or(is_older)
            && self.pattern.as_ref().is_none_or(|regex| regex.is_match(&found.transactional_id))
    }
}

fn row(found: ListedTransaction) -> response::TransactionState {
    response::TransactionState {
        transactional_id: found.transactional_id.into(),
        producer_id: found.producer_id,
        transaction_state: found.state.name().into(),
        ..response::TransactionState::default()
    }
}

fn refused(error: ErrorCode) -> ListTransactionsResponse {
    ListTransactionsResponse { error_code: error.code(), ..ListTransactionsResponse::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_000_000;

    fn listed(id: &str, state: TransactionState, started_at_ms: Option<i64>) -> ListedTransaction {
        ListedTransaction { transactional_id: id.into(), state, producer_id: 7, started_at_ms }
    }

    /// The IDs that a request finds among three.
    fn found(request: &ListTransactionsRequest) -> Vec<String> {
        let filter = TransactionFilter::new(request, NOW_MS).unwrap();
        let all = [
            listed("orders-1", TransactionState::Ongoing, Some(NOW_MS - 500)),
            listed("orders-10", TransactionState::CompleteCommit, Some(NOW_MS - 5000)),
            listed("payments", TransactionState::Empty, None),
        ];
        let passed = all.iter().filter(|each| filter.passes(each));
        passed.map(|each| each.transactional_id.to_string()).collect()
    }

    #[test]
    fn filters_for_states_and_producers() {
        let all = ListTransactionsRequest { duration_filter: -1, ..Default::default() };
        assert_eq!(found(&all).len(), 3);
        let by_state = |states: &[&str]| ListTransactionsRequest {
            state_filters: states.iter().map(|state| (*state).into()).collect(),
            ..all.clone()
        };
        assert_eq!(found(&by_state(&["Ongoing", "Empty"])), ["orders-1", "payments"]);
        assert!(found(&by_state(&["Asleep"])).is_empty(), "an unknown state matches nothing");
        let producer = ListTransactionsRequest { producer_id_filters: vec![8], ..all };
        assert!(found(&producer).is_empty());
    }

    #[test]
    fn a_duration_filters_for_transactions_that_have_run_longer() {
        let longer_than = |duration_filter| {
            found(&ListTransactionsRequest { duration_filter, ..Default::default() })
        };
        assert_eq!(longer_than(499), ["orders-1", "orders-10", "payments"]);
        assert_eq!(longer_than(500), ["orders-10", "payments"]);
        assert_eq!(longer_than(5000), ["payments"], "it has no transaction");
    }

    #[test]
    fn a_pattern_matches_the_whole_id() {
        let matching = |pattern: &str| ListTransactionsRequest {
            duration_filter: -1,
            transactional_id_pattern: Some(pattern.into()),
            ..Default::default()
        };
        assert_eq!(found(&matching("orders-1")), ["orders-1"]);
        assert_eq!(found(&matching("orders-.*|pay")), ["orders-1", "orders-10"]);
        assert_eq!(found(&matching(r"\Qorders-1\E0?")), ["orders-1", "orders-10"]);
        assert_eq!(found(&matching("")).len(), 3);
        for pattern in ["(", "a)|(b"] {
            let invalid = TransactionFilter::new(&matching(pattern), NOW_MS);
            assert_eq!(invalid.err(), Some(ErrorCode::InvalidRegularExpression), "{pattern}");
        }
    }
}
