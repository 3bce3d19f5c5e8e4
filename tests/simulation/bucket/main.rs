//! The simulator of tiered storage. The real archiver, reader, rules and restore run in one thread
//! with simulated time, against three modelled replicas, a pointer and a store that fails, stalls
//! and loses answers. Deposed leaders keep running for a while. A seed decides everything.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod cases;
mod invariants;
mod limits;
mod recoveries;
mod replica;
mod store;
mod world;

use world::Mistake;

fn run(seed: u64, mistake: Option<Mistake>, story: &mut Vec<String>) -> Result<(), String> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(world::run(seed, mistake, story))
}

#[test]
fn no_record_is_lost_and_no_object_leaks() {
    for seed in ottla_testing::seeds(10, 150) {
        let mut story = Vec::new();
        if let Err(violation) = run(seed, None, &mut story) {
            panic!("seed {seed}: {violation}\n{}", story.join("\n"));
        }
    }
}

/// This seed has several unclean elections in a row, whose leaders commit no manifest.
#[test]
fn salvaged_records_outrank_the_log_of_an_earlier_unclean_leader() {
    assert_eq!(run(328, None, &mut Vec::new()), Ok(()), "seed 328");
}

/// With this seed, a salvaged piece overlaps the extent before it, whose object a copy then lacks.
#[test]
fn a_missing_extent_is_read_from_the_piece_of_another() {
    assert_eq!(run(963_589_806, None, &mut Vec::new()), Ok(()), "seed 963589806");
}

/// With this seed, a deposed leader writes manifests after an unclean election, and its successor
/// is deposed after its first uploads.
#[test]
fn a_late_manifest_does_not_outrank_the_uploads_of_an_unclean_leader() {
    assert_eq!(run(679_494_795, None, &mut Vec::new()), Ok(()), "seed 679494795");
}

/// With this seed, many small objects begin between a missing extent and the one that has a copy.
#[test]
fn all_loose_objects_are_searched_before_a_record_counts_as_lost() {
    assert_eq!(run(1363, None, &mut Vec::new()), Ok(()), "seed 1363");
}

#[test]
fn the_simulator_finds_each_seeded_mistake() {
    for mistake in Mistake::ALL {
        let found = (0..200)
            .find_map(|seed| Some((seed, run(seed, Some(mistake), &mut Vec::new()).err()?)));
        println!("{mistake:?}: {found:?}");
        assert!(found.is_some(), "{mistake:?} goes unnoticed");
    }
}
