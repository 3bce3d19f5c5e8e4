//! One cluster mirrors another.

mod copying;
mod opening;
mod pair;
mod rights;
mod stops;
mod stored;
