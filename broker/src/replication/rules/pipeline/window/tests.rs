//! Tests of the depth, the limits and the intervals of one connection.

use super::*;

const NOW_MS: u64 = 5 * PERIOD_MS;

fn fetch(unanswered: usize) -> Arrival {
    Arrival { unanswered: Some(unanswered), may_wait: true }
}

fn filled(round_trip_ms: u64) -> Window {
    let mut window = Window::default();
    window.note_echo(NOW_MS - round_trip_ms, NOW_MS);
    window.arrive(fetch(0), NOW_MS);
    (1..window.depth().unwrap()).for_each(|unanswered| window.arrive(fetch(unanswered), NOW_MS));
    window
}

fn answer_surplus(window: &mut Window) -> usize {
    std::iter::from_fn(|| window.has_surplus().then(|| window.answer(0, NOW_MS))).count()
}

#[test]
fn the_depth_follows_the_link_and_not_a_single_late_fetch() {
    let mut window = filled(0);
    assert_eq!(window.depth(), Some(DEPTH_MIN));
    window.note_echo(NOW_MS, NOW_MS + 3 * PERIOD_MS);
    assert_eq!(window.depth(), Some(DEPTH_MIN));
    window.note_echo(NOW_MS + 4 * PERIOD_MS, NOW_MS + 4 * PERIOD_MS + 80);
    assert_eq!((window.depth(), window.round_trip_ms()), (Some(DEPTH_MAX), 80));
}

#[test]
fn a_report_frees_one_fetch_and_a_fetch_that_must_not_wait_frees_all() {
    let mut window = filled(80);
    assert_eq!(answer_surplus(&mut window), 0);
    window.arrive(fetch(DEPTH_MAX), NOW_MS);
    assert_eq!(answer_surplus(&mut window), 1);
    window.arrive(Arrival { may_wait: false, ..fetch(DEPTH_MAX) }, NOW_MS);
    assert_eq!(answer_surplus(&mut window), DEPTH_MAX);
}

#[test]
fn an_older_follower_has_one_fetch_held() {
    let mut window = Window::default();
    window.note_echo(0, 80);
    for surplus in [0, 1, 1] {
        window.arrive(Arrival { unanswered: None, may_wait: true }, NOW_MS);
        assert_eq!((answer_surplus(&mut window), window.depth()), (surplus, None));
    }
}

#[test]
fn records_wait_until_the_follower_has_confirmed_enough() {
    let mut window = filled(80);
    assert_eq!(window.room(0), Some(0), "one batch is always allowed");
    for (sent, room) in [(100, Some(100)), (70, Some(30)), (50, None)] {
        window.answer(sent, NOW_MS);
        assert_eq!(window.room(100), room);
    }
    window.arrive(fetch(DEPTH_MAX), NOW_MS);
    assert_eq!(window.room(100), None, "a report that crossed all three");
    window.arrive(fetch(DEPTH_MAX), NOW_MS);
    assert_eq!(window.room(100), Some(80));
}

#[test]
fn a_lasting_transfer_fills_the_link_without_a_long_queue() {
    for (megabytes, round_trip_ms) in [(12, 1), (125, 1), (125, 20), (125, 80)] {
        let mut window = filled(round_trip_ms);
        let mut free_at_micros = 0;
        let mut on_their_way = VecDeque::new();
        let mut total = 0;
        for now_ms in NOW_MS..NOW_MS + 100_000 {
            while let Some(&(sent_ms, back_ms)) = on_their_way.front()
                && back_ms <= now_ms
            {
                on_their_way.pop_front();
                window.note_echo(sent_ms, now_ms);
                window.arrive(fetch(window.held + on_their_way.len()), now_ms);
            }
            while let Some(room) = window.room(10 << 20) {
                let bytes = room.clamp(1 << 14, 1 << 20);
                window.answer(bytes, now_ms);
                total += bytes as u64;
                free_at_micros = (now_ms * 1000).max(free_at_micros) + bytes as u64 / megabytes;
                on_their_way.push_back((now_ms, free_at_micros / 1000 + round_trip_ms));
            }
        }
        assert!(total / 100 >= 950_000 * megabytes, "{total} at {megabytes} MB/s");
        let needed = megabytes * 1000 * (2 * round_trip_ms + QUEUE_MS);
        let most = needed + 3 * LIMIT_MIN_BYTES as u64;
        assert!(window.unconfirmed_bytes() as u64 <= most, "{window:?} at {megabytes} MB/s");
    }
}

#[test]
fn only_small_responses_on_a_long_link_are_spread_out() {
    let waits = |round_trip_ms, record_bytes| {
        let mut window = filled(round_trip_ms);
        [(); 4].map(|()| {
            window.answer(record_bytes, NOW_MS);
            window.opens_at_ms().saturating_sub(NOW_MS)
        })
    };
    assert_eq!(waits(80, 1), [0, 0, 8, 16]);
    assert_eq!(waits(80, LARGE_RESPONSE_BYTES), [0; 4]);
    assert_eq!(waits(3, 1), [0; 4]);
}
