//! Every method of the broker's `Partition` can take all of its locks, so there are few of them.

use super::{read, repository_files};

const METHODS_MAX: usize = 90;
const FILES_MAX: usize = 6;

fn methods_in(text: &str) -> usize {
    let blocks = text.split("\nimpl Partition {\n").skip(1);
    let lines = blocks.flat_map(|block| block.lines().take_while(|line| *line != "}"));
    // The formatter ends each method with this line.
    lines.filter(|line| *line == "    }").count()
}

#[test]
fn a_partition_has_few_methods_in_few_files() {
    let counts: Vec<_> = repository_files()
        .iter()
        .filter(|path| path.starts_with("broker/src/") && !path.contains("/tests"))
        .map(|path| (path.clone(), methods_in(&read(path))))
        .filter(|(_, methods)| *methods > 0)
        .collect();
    let methods: usize = counts.iter().map(|(_, methods)| methods).sum();
    assert!(methods > 0, "the rule finds no Partition");
    assert!(
        methods <= METHODS_MAX && counts.len() <= FILES_MAX,
        "Partition may have {METHODS_MAX} methods in {FILES_MAX} files. Put new ones on a part or \
         a guard (docs/internals/architecture.md): {counts:#?}"
    );
}
