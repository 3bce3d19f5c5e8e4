//! One cluster mirrors another.

mod copying;
mod gaps;
mod guards;
mod opening;
mod ownership;
mod pair;
mod queues;
mod rights;
mod stops;
mod stored;
mod tiered;
mod trash;
mod verdicts;
