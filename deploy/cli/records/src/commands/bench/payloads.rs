//! The values that `kafka-producer-perf-test` sends in place of random letters.

use std::io::Write;

use parking_lot::Mutex;

/// All connections draw from one.
#[derive(Debug)]
pub(crate) struct Payloads {
    /// Empty if the values count up.
    choices: Vec<String>,
    drawn: Mutex<Drawn>,
}

#[derive(Debug)]
struct Drawn {
    random: fastrand::Rng,
    count: u64,
    bytes: u64,
}

impl Payloads {
    pub(crate) fn among(choices: Vec<String>, seed: u64) -> Self {
        let drawn = Drawn { random: fastrand::Rng::with_seed(seed), count: 0, bytes: 0 };
        Self { choices, drawn: Mutex::new(drawn) }
    }

    pub(crate) fn counting() -> Self {
        Self::among(Vec::new(), 0)
    }

    /// Of those that were drawn.
    pub(crate) fn mean_bytes(&self) -> f64 {
        let drawn = self.drawn.lock();
        drawn.bytes as f64 / drawn.count.max(1) as f64
    }

    /// About the size of a value, to fill batches.
    pub(super) fn usual_bytes(&self) -> usize {
        let bytes: usize = self.choices.iter().map(String::len).sum();
        bytes.checked_div(self.choices.len()).unwrap_or(size_of::<u64>())
    }

    pub(super) fn draw(&self, value: &mut Vec<u8>) {
        let mut drawn = self.drawn.lock();
        value.clear();
        match drawn.random.choice(&self.choices) {
            Some(choice) => value.extend(choice.as_bytes()),
            // A vector takes every write.
            None => _ = write!(value, "{}", drawn.count),
        }
        drawn.count += 1;
        drawn.bytes += value.len() as u64;
    }
}
