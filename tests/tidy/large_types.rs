//! Every method of a type can reach all of its state and take all of its locks, so there are few
//! of them.

use std::collections::{BTreeMap, BTreeSet};

use super::{Source, report, sources};

/// The limit of every type of the product that has no row in [`LARGE_TYPES`].
const METHODS_MAX: usize = 60;

/// A type's name, the folder of its crate, and the most methods that it may have. Lower a limit
/// when its type shrinks.
const LARGE_TYPES: [(&str, &str, usize); 10] = [
    ("Raft", "coordinator", 130),
    ("Log", "broker/storage", 115),
    ("Partition", "broker", 90),
    ("LogManager", "broker/storage", 75),
    ("ClassicGroup", "broker/groups", 75),
    ("GroupShard", "broker/groups", 70),
    ("Segment", "broker/storage", 65),
    ("Service", "coordinator", 65),
    // These two are lists of requests, so their limits may rise with a new request.
    ("Admin", "common/client", 80),
    ("ClusterAdmin", "broker", 80),
];

/// The order of a `Partition`'s locks has to be checked in each of these files.
const PARTITION_FILES_MAX: usize = 6;

#[derive(Default)]
struct Methods {
    count: usize,
    files: BTreeSet<&'static str>,
}

/// The name of the type of each inherent `impl` block, and the number of its functions.
fn impl_blocks(code: &str) -> Vec<(&str, usize)> {
    let mut blocks = Vec::new();
    for block in code.split("\nimpl").skip(1) {
        let Some((head, rest)) = block.split_once('{') else { continue };
        let Some(name) = type_of(head) else { continue };
        let lines = rest.lines().take_while(|line| *line != "}");
        // The formatter ends each function with this line.
        blocks.push((name, lines.filter(|line| *line == "    }").count()));
    }
    blocks
}

/// `head` is what follows `impl`. `None` if the block implements a trait.
fn type_of(head: &str) -> Option<&str> {
    let (mut depth, mut previous) = (0, ' ');
    let start = head.find(|letter: char| {
        depth += i32::from(letter == '<') - i32::from(letter == '>' && previous != '-');
        previous = letter;
        depth == 0 && letter.is_alphabetic()
    })?;
    if head.split_whitespace().any(|word| word == "for") {
        return None;
    }
    let path =
        head[start..].split(|letter: char| letter == '<' || letter.is_whitespace()).next()?;
    path.rsplit("::").next()
}

/// By the name of the type and the folder of its crate.
fn product_methods() -> BTreeMap<(&'static str, &'static str), Methods> {
    let mut all = BTreeMap::<_, Methods>::new();
    for Source { path, product, is_test, .. } in sources() {
        let Some((folder, _)) = path.split_once("/src/") else { continue };
        if *is_test || folder.starts_with("tests") {
            continue;
        }
        for (name, count) in impl_blocks(product) {
            let methods = all.entry((name, folder)).or_default();
            methods.count += count;
            methods.files.insert(path);
        }
    }
    all
}

#[test]
fn a_type_has_few_methods() {
    let all = product_methods();
    let mut problems = Vec::new();
    for (&(name, folder), Methods { count, .. }) in &all {
        let row = LARGE_TYPES.iter().find(|row| (row.0, row.1) == (name, folder));
        let limit = row.map_or(METHODS_MAX, |row| row.2);
        if *count > limit {
            problems.push(format!(
                "{folder}: {name} has {count} methods, {limit} at most: give the new feature a \
                 type of its own (docs/internals/architecture.md)"
            ));
        }
    }
    for (name, folder, _) in LARGE_TYPES {
        if all.get(&(name, folder)).is_none_or(|methods| methods.count <= METHODS_MAX) {
            problems.push(format!("{folder}: {name} is not a large type: remove its row"));
        }
    }
    report(problems);
}

#[test]
fn a_partition_has_its_methods_in_few_files() {
    let files = &product_methods()[&("Partition", "broker")].files;
    assert!(
        files.len() <= PARTITION_FILES_MAX,
        "Partition may have methods in {PARTITION_FILES_MAX} files. Put new ones on a part or a \
         guard (docs/internals/architecture.md): {files:#?}"
    );
}

#[test]
fn methods_are_counted_for_generic_types_and_not_for_traits() {
    let methods = "{\n    fn a() {\n    }\n\n    fn b() {\n        {\n        }\n    }\n}\n";
    let heads = [
        "impl Plain ",
        "impl<'a, F: Fn() -> Vec<u8>> Generic<'a, F> ",
        "impl<T> super::Bound<T>\nwhere\n    T: Clone,\n",
        "impl<T> From<T> for Plain ",
    ];
    let code: String = heads.iter().flat_map(|head| ["\n", head, methods]).collect();
    assert_eq!(impl_blocks(&code), [("Plain", 2), ("Generic", 2), ("Bound", 2)]);
}
