//! Selects the features of the whole workspace.

fn main() {}
