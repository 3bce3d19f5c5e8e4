//! Tests what happens to a client's later writes when one of them is dropped, and to forwarded
//! ones.

use super::*;

const TIMEOUT_MS: u64 = 5_000;

fn own() -> OwnProposals {
    OwnProposals::new(MemberId(1), 0, 200)
}

fn write(number: u64, chain: &WriteChain) -> Proposed {
    let payload = Bytes::from(vec![u8::try_from(number).unwrap()]);
    Proposed { number, payload, only_term: None, chain: chain.clone() }
}

#[test]
fn while_nobody_leads_what_follows_a_write_that_waited_too_long_is_given_up_with_it() {
    let (mut own, one, other) = (own(), WriteChain::new(), WriteChain::new());
    own.add(vec![write(1, &one)], 0);
    own.add(vec![write(2, &other), write(3, &one)], 3_000);
    own.expire(TIMEOUT_MS, TIMEOUT_MS);
    assert_eq!(own.take_failed(), [(1, Failure::NotDone), (3, Failure::NotDone)]);
    // The connection does not know about it yet and keeps writing.
    own.add(vec![write(4, &one), write(5, &other)], TIMEOUT_MS);
    assert_eq!(own.take_for_log(7), [vec![2], vec![5]]);
    assert_eq!(own.take_failed(), [(4, Failure::NotDone)]);
}

#[test]
fn what_was_sent_after_a_write_that_was_given_up_is_not_sent_again() {
    let (mut own, one, other) = (own(), WriteChain::new(), WriteChain::new());
    own.add(vec![write(1, &one)], 0);
    assert_eq!(own.take_to_forward(1, 0).len(), 1);
    own.add(vec![write(2, &one), write(3, &other)], 3_000);
    assert_eq!(own.take_to_forward(1, 3_000).len(), 1);
    own.expire(TIMEOUT_MS, TIMEOUT_MS);
    assert_eq!(own.take_failed(), [(1, Failure::Unknown), (2, Failure::Unknown)]);
    // Another member leads now, and its log has none of them.
    own.committed(2, None);
    assert_eq!(own.take_for_log(2), [vec![3]]);
}

#[test]
fn what_waits_behind_writes_that_a_snapshot_passed_over_is_given_up() {
    let (mut own, one, other) = (own(), WriteChain::new(), WriteChain::new());
    own.add(vec![write(1, &one)], 0);
    assert_eq!(own.take_to_forward(1, 0).len(), 1);
    own.add(vec![write(2, &one), write(3, &other)], 0);
    own.passed_over();
    assert_eq!(own.take_failed(), [(1, Failure::Unknown), (2, Failure::NotDone)]);
    assert_eq!(own.take_for_log(2), [vec![3]]);
}

#[test]
fn a_member_that_starts_often_in_one_term_can_still_write() {
    let (from, mut forwarded) = (MemberId(2), ForwardedProposals::default());
    let mut payload = from.0.to_le_bytes().to_vec();
    payload.extend(7_u64.to_le_bytes());
    for run in 0..2 * RUNS_REMEMBERED_MAX as u64 {
        let payloads = vec![payload.clone().into()];
        let forward = Forward { term: 1, run, previous: None, payloads };
        assert_eq!(forwarded.take(from, forward.clone()), Some(7));
        assert_eq!(forwarded.take(from, forward), Some(7), "sent again");
        assert_eq!(forwarded.take_for_log(usize::MAX), [payload.clone()], "and taken once");
    }
}
