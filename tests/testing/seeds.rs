//! The seeds and lengths of random tests. Without these variables, every run is the same and short.
//!
//! | variable | effect |
//! |---|---|
//! | `OTTLA_SEED=N` | repeats the run with this seed, and no other |
//! | `OTTLA_FIRST_SEED=N` | counts seeds from N instead of 1 |
//! | `OTTLA_FULL=1` | runs searches and matrices in full, and the long cluster tests |
//! | `OTTLA_SEEDS=N` | runs this many seeds in each search |

/// The seed of a test that makes one run. Prints it.
pub fn seed() -> u64 {
    announced(number("OTTLA_SEED").or_else(|| number("OTTLA_FIRST_SEED")).unwrap_or(1))
}

/// The seeds of a search, `short` or `full` many. Prints each when its run begins.
pub fn seeds(short: u64, full: u64) -> impl Iterator<Item = u64> {
    let count = number("OTTLA_SEEDS").unwrap_or(short_or_full(short, full));
    let (first, count) = match number("OTTLA_SEED") {
        Some(seed) => (seed, 1),
        None => (number("OTTLA_FIRST_SEED").unwrap_or(1), count),
    };
    (0..count).map(move |run| announced(first.wrapping_add(run)))
}

/// The cases of a matrix: all in the full form, and in the short form the first and every
/// `stride`th after it. A prime stride visits all columns.
pub fn sample<T>(cases: impl IntoIterator<Item = T>, stride: usize) -> impl Iterator<Item = T> {
    cases.into_iter().step_by(short_or_full(stride, 1))
}

/// Chooses the size of a test.
pub fn short_or_full<T>(short: T, full: T) -> T {
    if number("OTTLA_FULL") == Some(1) { full } else { short }
}

fn announced(seed: u64) -> u64 {
    println!("{}OTTLA_SEED={seed}", short_or_full("", "OTTLA_FULL=1 "));
    seed
}

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} must be a number, not {text:?}")))
}
