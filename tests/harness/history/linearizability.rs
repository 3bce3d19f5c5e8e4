//! Checks linearizability: whether concurrent operations can be put into an order in which each
//! takes effect at one moment between its request and its response.
//!
//! The search is the algorithm of Wing and Gong with Lowe's cache. It goes through the requests in
//! the order of time and applies any operation that may be next, up to the first response whose
//! operation was not applied; there it backtracks. A set of applied operations that led to the same
//! state before is not tried again.

use std::collections::HashSet;
use std::hash::Hash;

/// The search gives up after this many attempts.
const ATTEMPTS_MAX: u64 = 20_000_000;

/// The sequential behaviour of the checked object.
pub trait Model {
    type Operation;
    type State: Clone + Eq + Hash;

    fn initial(&self) -> Self::State;

    /// The state after an operation, or `None` if the operation cannot have its outcome in this
    /// state.
    fn step(&self, state: &Self::State, operation: &Self::Operation) -> Option<Self::State>;
}

/// An operation with the times of its request and response.
#[derive(Clone, Debug)]
pub struct Timed<O> {
    pub start_ns: u64,
    /// `None` without a response: the operation may have taken effect at any later time, or never.
    pub end_ns: Option<u64>,
    pub operation: O,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// There is a valid order.
    Linearizable,
    /// There is no valid order. The number is the operation whose outcome no order explains, in the
    /// attempt that got furthest.
    Impossible(usize),
    /// The search reached its limit.
    GivenUp,
}

/// Searches for a valid order.
pub fn check<M: Model>(model: &M, operations: &[Timed<M::Operation>]) -> Verdict {
    Search::new(model, operations).run()
}

/// The search state: a linked list of all requests and responses in the order of time, without
/// those of applied operations.
struct Search<'a, M: Model> {
    model: &'a M,
    operations: &'a [Timed<M::Operation>],
    /// Links of the list, whose elements are called moments. Operation `n` has its request at `2 *
    /// n` and its response at `2 * n + 1`. The last two indexes are the sentinels: head and tail.
    next: Vec<usize>,
    previous: Vec<usize>,
    head: usize,
    /// A bit for each applied operation.
    done: Vec<u64>,
    done_count: usize,
    /// Lowe's cache: every `done` that was reached, with the state that it led to.
    seen: HashSet<(Vec<u64>, M::State)>,
    /// The applied operations in their order, each with the state before it.
    stack: Vec<(usize, M::State)>,
    /// For the report: the highest `done_count` at a dead end, and the operation that blocked it.
    furthest: (usize, usize),
}

impl<'a, M: Model> Search<'a, M> {
    fn new(model: &'a M, operations: &'a [Timed<M::Operation>]) -> Self {
        let count = operations.len();
        let (head, tail) = (2 * count, 2 * count + 1);
        let mut moments: Vec<(u64, bool, usize)> = Vec::with_capacity(2 * count);
        for (number, operation) in operations.iter().enumerate() {
            // At equal times, requests come before responses, so that the operations overlap.
            moments.push((operation.start_ns, false, 2 * number));
            let end_ns = operation.end_ns.unwrap_or(u64::MAX);
            moments.push((end_ns, true, 2 * number + 1));
        }
        moments.sort_unstable();
        let mut next = vec![tail; 2 * count + 2];
        let mut previous = vec![head; 2 * count + 2];
        let mut last = head;
        for (_, _, moment) in moments {
            next[last] = moment;
            previous[moment] = last;
            last = moment;
        }
        next[last] = tail;
        previous[tail] = last;
        let done = vec![0; count.div_ceil(64)];
        let (seen, stack) = (HashSet::new(), Vec::new());
        Self {
            model,
            operations,
            next,
            previous,
            head,
            done,
            done_count: 0,
            seen,
            stack,
            furthest: (0, 0),
        }
    }

    fn run(mut self) -> Verdict {
        let answered = self.operations.iter().filter(|operation| operation.end_ns.is_some());
        let answered = answered.count();
        let mut answered_done = 0;
        let mut state = self.model.initial();
        let mut moment = self.next[self.head];
        for _ in 0..ATTEMPTS_MAX {
            // Operations without a response need not be applied.
            if answered_done == answered {
                return Verdict::Linearizable;
            }
            let number = moment / 2;
            // The tail counts as a response: there is nothing more to try.
            let is_answer = moment % 2 == 1 || number >= self.operations.len();
            if !is_answer {
                let operation = &self.operations[number];
                if let Some(after) = self.model.step(&state, &operation.operation)
                    && self.is_new(number, &after)
                {
                    self.stack.push((number, std::mem::replace(&mut state, after)));
                    self.take(number);
                    answered_done += usize::from(operation.end_ns.is_some());
                    moment = self.next[self.head];
                    continue;
                }
                moment = self.next[moment];
                continue;
            }
            // This response needs its operation to be applied by now: backtrack.
            if self.done_count >= self.furthest.0 && number < self.operations.len() {
                self.furthest = (self.done_count, number);
            }
            let Some((number, before)) = self.stack.pop() else {
                return Verdict::Impossible(self.furthest.1);
            };
            state = before;
            self.put_back(number);
            answered_done -= usize::from(self.operations[number].end_ns.is_some());
            moment = self.next[2 * number];
        }
        Verdict::GivenUp
    }

    /// Whether the applied operations and `number` lead to this state for the first time. Adds them
    /// to the cache.
    fn is_new(&mut self, number: usize, after: &M::State) -> bool {
        let mut done = self.done.clone();
        done[number / 64] |= 1 << (number % 64);
        self.seen.insert((done, after.clone()))
    }

    /// Marks an operation as applied and unlinks its moments. They keep their own links, for
    /// `put_back`.
    fn take(&mut self, number: usize) {
        for moment in [2 * number, 2 * number + 1] {
            let (before, after) = (self.previous[moment], self.next[moment]);
            self.next[before] = after;
            self.previous[after] = before;
        }
        self.done[number / 64] |= 1 << (number % 64);
        self.done_count += 1;
    }

    /// Undoes the last `take`. The kept links are only valid in exactly the reverse order.
    fn put_back(&mut self, number: usize) {
        for moment in [2 * number + 1, 2 * number] {
            let (before, after) = (self.previous[moment], self.next[moment]);
            self.next[before] = moment;
            self.previous[after] = moment;
        }
        self.done[number / 64] &= !(1 << (number % 64));
        self.done_count -= 1;
    }
}
