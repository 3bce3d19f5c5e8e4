//! House rules that the compiler does not check: sizes, dependencies between modules and crates,
//! names of types, one file per API, banned words. They apply to all files without exceptions.
//!
//! A violation is reported as `file:line: what is wrong`.

#[path = "tidy/faults.rs"]
mod faults;
#[path = "tidy/large_types.rs"]
mod large_types;
#[path = "tidy/orders.rs"]
mod orders;
#[path = "tidy/three_ways.rs"]
mod three_ways;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use orders::{MODULES, Order};

/// The maximum length of a file, in lines without its tests.
const FILE_LINES_MAX: usize = 800;
/// The maximum length of a function body, in lines without comments and blank lines.
const FUNCTION_LINES_MAX: usize = 100;
/// The maximum width of a line of Rust, in characters.
const COLUMNS_MAX: usize = 100;

/// What may be at the top of the repository, besides files whose names begin with a dot.
const TOP_LEVEL: [&str; 11] = [
    "broker",
    "common",
    "coordinator",
    "deploy",
    "docs",
    "tests",
    "CHANGELOG.md",
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE",
    "README.md",
];

/// Crates that a crate must not use, although the compiler would allow it.
const FORBIDDEN_CRATES: [(&str, &[&str]); 7] = [
    ("broker", &["ottla-coordinator"]),
    ("broker/groups", &["ottla-coordinator", "ottla-storage"]),
    ("broker/metadata", &["ottla-coordinator", "ottla-storage"]),
    ("broker/share", &["ottla-coordinator", "ottla-storage"]),
    ("broker/storage", &["ottla-coordinator", "ottla-metadata"]),
    ("coordinator", &["ottla-broker", "ottla-groups", "ottla-metadata", "ottla-storage"]),
    ("deploy/cli/records", &["ottla-broker", "ottla-coordinator", "ottla-metadata"]),
];

/// The folders in which the name of a public type stands once: those of the crates, and the two of
/// the tests that have many types.
const TYPE_FOLDERS: &[&str] = &[
    "common/client/src/",
    "common/protocol/codegen/",
    "common/protocol/src/",
    "common/schemas/src/",
    "common/src/",
    "coordinator/src/",
    "broker/adopt/src/",
    "broker/bucket/src/",
    "broker/groups/src/",
    "broker/metadata/src/",
    "broker/registry/src/",
    "broker/retention/src/",
    "broker/share/src/",
    "broker/storage/src/",
    "broker/src/",
    "deploy/cli/records/src/",
    "deploy/cli/src/",
    "deploy/cli/test_cluster/src/",
    "deploy/console/src/",
    "tests/harness/",
    "tests/simulation/",
];

/// Words that must not be in a file, each with advice. They are split here, so that this file does
/// not contain them.
const BANNED: [(&str, &str); 13] = [
    (concat!("todo", "!("), "finish it, or make it an error that says so"),
    (concat!("unimplemented", "!("), "finish it, or make it an error that says so"),
    (concat!("dbg", "!("), "use tracing"),
    (concat!("FIX", "ME"), "fix it"),
    (concat!("XX", "X:"), "fix it"),
    (concat!("allow(clippy::too_many", "_lines)"), "split the function"),
    (concat!("allow(clippy::too_many", "_arguments)"), "make it a struct"),
    (concat!("#[ig", "nore"), "run the test or delete it"),
    (concat!("mod ut", "ils"), "name it after its subject"),
    (concat!("../sha", "red"), "copy the relevant part: readers do not have that folder"),
    (concat!("/wor", "k/"), "no paths of one machine"),
    (concat!("/ho", "me/"), "no paths of one machine"),
    (concat!("/ro", "ot/"), "no paths of one machine"),
];

/// The extensions of files that are searched for banned words.
const WORDY: [&str; 6] = ["rs", "md", "toml", "sh", "py", "properties"];

#[test]
fn the_top_level_has_only_the_usual_entries() {
    let mut problems = Vec::new();
    for path in repository_files() {
        let first = path.split('/').next().unwrap_or_default();
        if !first.starts_with('.') && !TOP_LEVEL.contains(&first) {
            problems.push(format!("{path}: move it into one of the five folders"));
        }
    }
    report(problems);
}

#[test]
fn files_functions_and_lines_are_short() {
    let mut problems = Vec::new();
    for source in sources() {
        let Source { path, text, code, product, is_test } = source;
        let lines = product.lines().zip(text.lines()).filter(|(line, _)| *line != CUT).count();
        if !is_test && lines > FILE_LINES_MAX {
            problems.push(format!("{path}: {lines} lines without tests, {FILE_LINES_MAX} at most"));
        }
        for (line, name, length) in functions(code) {
            if length > FUNCTION_LINES_MAX {
                let at_most = FUNCTION_LINES_MAX;
                problems.push(format!(
                    "{path}:{line}: fn {name} has {length} lines, {at_most} at most"
                ));
            }
        }
        for (number, line) in (1..).zip(text.lines()) {
            let columns = line.chars().count();
            if columns > COLUMNS_MAX {
                problems.push(format!("{path}:{number}: {columns} columns, {COLUMNS_MAX} at most"));
            }
        }
    }
    report(problems);
}

#[test]
fn no_function_takes_a_tuple_in_place_of_parameters() {
    let mut problems = Vec::new();
    for Source { path, code, .. } in sources() {
        for (line, name) in functions_with_tuples(code) {
            problems.push(format!(
                "{path}:{line}: fn {name} takes a tuple: make it parameters or a named struct"
            ));
        }
    }
    report(problems);
}

#[test]
fn every_file_begins_with_its_purpose() {
    let mut problems = Vec::new();
    for path in repository_files() {
        let opening = match extension(&path) {
            "rs" => "//! ",
            "md" => "# ",
            _ => continue,
        };
        let text = read(&path);
        let says = text.strip_prefix(opening).is_some_and(|rest| !rest.starts_with(['\n', ' ']));
        if !says {
            problems.push(format!("{path}:1: begin with {opening:?} and the purpose of the file"));
        }
    }
    report(problems);
}

#[test]
fn no_banned_words() {
    let mut problems = Vec::new();
    for path in repository_files().iter().filter(|path| WORDY.contains(&extension(path))) {
        for (number, line) in (1..).zip(read(path).lines()) {
            for (word, instead) in BANNED.iter().filter(|(word, _)| line.contains(word)) {
                problems.push(format!("{path}:{number}: {word:?}: {instead}"));
            }
            if line.contains(concat!(", ig", "nore = ")) && !path.starts_with("tests/cluster/") {
                problems.push(format!("{path}:{number}: the gate runs only long cluster tests"));
            }
        }
    }
    report(problems);
}

#[test]
fn crates_use_only_those_below_them() {
    let mut problems = Vec::new();
    for (folder, forbidden) in FORBIDDEN_CRATES {
        let path = format!("{folder}/Cargo.toml");
        for (number, line) in (1..).zip(read(&path).lines()) {
            let name: String = line.chars().take_while(|c| !" .=".contains(*c)).collect();
            if forbidden.contains(&name.as_str()) {
                problems.push(format!("{path}:{number}: {folder} must not use {name}"));
            }
        }
    }
    report(problems);
}

/// See `tests/features/lib.rs`.
#[test]
fn the_tests_reuse_what_a_plain_build_compiles() {
    let crates_with_features = |arguments: &[&str]| {
        let mut tree = Command::new(env!("CARGO"));
        tree.args(["tree", "--offline", "--prefix", "none", "--format", "{p} {f}"]).args(arguments);
        let output = tree.current_dir(root()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().replace(" (*)", "")
    };
    let plain = crates_with_features(&["--edges", "normal,no-proc-macro"]);
    let tested = crates_with_features(&["--edges", "normal,dev,no-proc-macro", "--workspace"]);
    let differing = plain.lines().filter(|line| !tested.lines().any(|other| other == *line));
    let problem = |line| format!("the tests add features to {line}: list them in tests/features/");
    report(differing.map(problem).collect());
}

#[test]
fn modules_use_only_those_below_them() {
    let mut problems = Vec::new();
    for source in sources().iter().filter(|source| !source.is_test) {
        let Some((prefix, order)) = MODULES.iter().find(|(p, _)| source.path.starts_with(p)) else {
            continue;
        };
        let inside = &source.path[prefix.len()..];
        let module = inside.split(['/', '.']).next().unwrap_or_default();
        if module == "lib" || module == "main" {
            continue;
        }
        let Some(below) = reachable(order, module) else {
            problems.push(format!("{}: add {module} to tests/tidy/orders.rs", source.path));
            continue;
        };
        // The number of `super::` that lead from this file to the root of its crate.
        let depth = inside.matches('/').count() + 1;
        for (line, used) in used_modules(&source.product, depth) {
            let known = order.iter().any(|(name, _)| *name == used);
            if known && used != module && !below.contains(used.as_str()) {
                problems.push(format!("{}:{line}: {module} must not use {used}", source.path));
            }
        }
    }
    report(problems);
}

#[test]
fn public_types_of_a_crate_have_different_names() {
    let mut problems = Vec::new();
    let sources = sources();
    let mut places: BTreeMap<(&str, &str), String> = BTreeMap::new();
    for source in sources.iter().filter(|source| !source.is_test) {
        let Some(folder) = TYPE_FOLDERS.iter().find(|folder| source.path.starts_with(**folder))
        else {
            continue;
        };
        for (line, name) in public_types(&source.product) {
            let place = format!("{}:{line}", source.path);
            if let Some(other) = places.insert((*folder, name), place.clone()) {
                problems.push(format!("{place}: {name} is also in {other}: rename one of them"));
            }
        }
    }
    report(problems);
}

#[test]
fn every_handler_is_in_the_table_and_has_the_name_of_its_api() {
    let folder = "broker/src/handlers/";
    let files = repository_files();
    let handlers: BTreeSet<String> = files
        .iter()
        .filter_map(|path| path.strip_prefix(folder)?.strip_suffix(".rs"))
        .filter(|name| !name.contains('/'))
        .filter(|name| code_of(&format!("{folder}{name}.rs")).contains("fn handle("))
        .map(str::to_owned)
        .collect();
    let table = "broker/src/handlers.rs";
    let apis: BTreeSet<&str> = files
        .iter()
        .filter_map(|path| path.strip_prefix("common/protocol/schema/api/")?.strip_suffix(".api"))
        .filter_map(|name| Some(name.split_once('_')?.1))
        .collect();
    let code = code_of(table);
    // A `mod` declaration alone does not put a handler in the table.
    let listed: BTreeSet<String> =
        words(&code).filter(|(_, before, _)| !before.ends_with("mod")).map(|(w, ..)| w).collect();
    let mut problems = Vec::new();
    for name in &handlers {
        if !listed.contains(name) {
            problems.push(format!("{folder}{name}.rs: add it to the table in {table}"));
        }
        if !apis.contains(name.as_str()) {
            problems.push(format!(
                "{folder}{name}.rs: no API in common/protocol/schema/api has this name"
            ));
        }
    }
    for name in listed.iter().filter(|name| apis.contains(name.as_str())) {
        if !handlers.contains(name) {
            problems.push(format!("{table}: {name} needs its own file"));
        }
    }
    report(problems);
}

#[test]
fn the_scanner_ignores_comments_and_literals() {
    let text = "fn a() { // {\n let s = \"}\\\"{\"; let c = '{'; let l: &'static str = r#\"}\"#;\n\
        }\n/* fn b() { /* } */ */ fn c<'a>(x: &'a str) -> &'a str;\n\
        #[cfg(test)]\nmod tests {\n fn d() {\n\n  let x = 1;\n }\n}\nfn e() {}\n";
    let code = blank(text);
    let names: Vec<_> = functions(&code).into_iter().map(|(line, name, _)| (line, name)).collect();
    let expect = [(1, "a"), (7, "d"), (12, "e")].map(|(line, name)| (line, name.to_owned()));
    assert_eq!(names, expect);
    let product = cut_tests(&code);
    assert_eq!(product.lines().filter(|line| *line == CUT).count(), 7);
    assert!(product.contains("fn e()") && !product.contains("fn d()"));
    let used = used_modules("use crate::{a, b::{c, d}, e as f};\nx(crate::g::h); super::i();", 1);
    let used: Vec<&str> = used.iter().map(|(_, name)| name.as_str()).collect();
    assert_eq!(used, ["a", "b", "e", "g", "i"]);
    let types = "pub struct A;\npub(super) enum B {}\n pub type C<T> = D<T>;\npub fn e() {}\n";
    let types: Vec<(usize, &str)> = public_types(types).collect();
    assert_eq!(types, [(1, "A"), (3, "C")]);
}

#[test]
fn tuples_are_found_as_patterns_and_as_types() {
    let code = "fn a((b, c): D) {}\nfn e<F: Fn(G) -> H>(&self, f: F, i: &'a mut (J, K)) {}\n\
        fn l(m: &[(N, O)], p: &(dyn Q + R), s: fn(T, U) -> V, w: Option<(X, Y)>) -> (A, B);\n\
        trait C {\n fn d(\n  e: F,\n  (g, h): (I, J),\n );\n}\n";
    let expect = [(1, "a"), (2, "e"), (5, "d")].map(|(line, name)| (line, name.to_owned()));
    assert_eq!(functions_with_tuples(code), expect);
}

/// A Rust file.
struct Source {
    path: String,
    text: String,
    /// The text without comments and without the contents of literals, on the same lines.
    code: String,
    /// The code without test modules, whose lines are [`CUT`].
    product: String,
    /// Whether the whole file is a test.
    is_test: bool,
}

/// Replaces each line of a test module.
const CUT: &str = "\u{0}";

fn sources() -> &'static [Source] {
    static SOURCES: LazyLock<Vec<Source>> = LazyLock::new(read_sources);
    &SOURCES
}

fn read_sources() -> Vec<Source> {
    let paths = repository_files().into_iter().filter(|path| extension(path) == "rs");
    paths
        .map(|path| {
            let text = read(&path);
            let code = blank(&text);
            let product = cut_tests(&code);
            let is_test = path.ends_with("/tests.rs") || path.contains("/tests/");
            Source { path, text, code, product, is_test }
        })
        .collect()
}

fn report(problems: Vec<String>) {
    assert!(problems.is_empty(), "{} violations:\n{}", problems.len(), problems.join("\n"));
}

fn root() -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().map(Path::to_owned).unwrap_or_default()
}

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path))
        .unwrap_or_else(|error| panic!("cannot read {path}: {error}"))
}

fn code_of(path: &str) -> String {
    blank(&read(path))
}

fn extension(path: &str) -> &str {
    path.rsplit_once('.').map_or("", |(_, extension)| extension)
}

/// All files of the repository, committed or not. Without git, all files.
fn repository_files() -> Vec<String> {
    let listed = Command::new("git")
        .args(["ls-files", "--cached", "--others", "--exclude-standard"])
        .current_dir(root())
        .output();
    let mut files: Vec<String> = match listed {
        Ok(output) if output.status.success() => {
            String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
        }
        _ => walk(&root(), ""),
    };
    files.retain(|path| root().join(path).is_file());
    files.sort();
    files.dedup();
    files
}

fn walk(folder: &Path, prefix: &str) -> Vec<String> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let skipped = ["target", "ottla-data", ".git"].contains(&name.as_str());
        let path = format!("{prefix}{name}");
        match entry.file_type() {
            Ok(kind) if kind.is_dir() && !skipped => {
                files.extend(walk(&entry.path(), &format!("{path}/")));
            }
            Ok(kind) if kind.is_file() => files.push(path),
            _ => {}
        }
    }
    files
}

/// Replaces comments by spaces and the contents of literals by quotation marks.
fn blank(text: &str) -> String {
    let chars: Vec<char> = text.chars().collect();
    let mut code = String::with_capacity(text.len());
    let mut at = 0;
    while at < chars.len() {
        let (end, filler) = literal_or_comment(&chars, at);
        for c in &chars[at..end] {
            code.push(if *c == '\n' { '\n' } else { filler.unwrap_or(*c) });
        }
        at = end;
    }
    code
}

/// The end of what begins at `at`, and the filler if it is a comment or a literal.
fn literal_or_comment(chars: &[char], at: usize) -> (usize, Option<char>) {
    let rest = &chars[at..];
    let in_word = at > 0 && (chars[at - 1].is_alphanumeric() || chars[at - 1] == '_');
    match rest {
        ['/', '/', ..] => (at + until(rest, |window| window[0] == '\n'), Some(' ')),
        ['/', '*', ..] => (at + block_comment(rest), Some(' ')),
        ['r', '"' | '#', ..] if !in_word => {
            raw_string(rest, 1).map_or((at + 1, None), |end| (at + end, Some('"')))
        }
        ['b' | 'c', 'r', '"' | '#', ..] if !in_word => {
            raw_string(rest, 2).map_or((at + 1, None), |end| (at + end, Some('"')))
        }
        ['"', ..] => (at + quoted(rest, '"'), Some('"')),
        ['\'', '\\', ..] => (at + quoted(rest, '\''), Some('"')),
        ['\'', _, '\'', ..] => (at + 3, Some('"')),
        _ => (at + 1, None),
    }
}

fn until(rest: &[char], ends: impl Fn(&[char]) -> bool) -> usize {
    (0..rest.len()).find(|index| ends(&rest[*index..])).unwrap_or(rest.len())
}

fn block_comment(rest: &[char]) -> usize {
    let (mut depth, mut at) = (0, 0);
    while at < rest.len() {
        match &rest[at..] {
            ['/', '*', ..] => (depth, at) = (depth + 1, at + 2),
            ['*', '/', ..] => (depth, at) = (depth - 1, at + 2),
            _ => at += 1,
        }
        if depth == 0 {
            break;
        }
    }
    at
}

/// The end of a raw string whose number signs begin at `start`, if it is one.
fn raw_string(rest: &[char], start: usize) -> Option<usize> {
    let signs = rest[start..].iter().take_while(|c| **c == '#').count();
    let open = start + signs;
    if rest.get(open) != Some(&'"') {
        return None;
    }
    let closes = |window: &[char]| {
        window[0] == '"' && window.len() > signs && window[1..=signs].iter().all(|c| *c == '#')
    };
    Some((open + 1 + until(&rest[open + 1..], closes) + 1 + signs).min(rest.len()))
}

fn quoted(rest: &[char], mark: char) -> usize {
    let mut at = 1;
    while at < rest.len() && rest[at] != mark {
        at += if rest[at] == '\\' { 2 } else { 1 };
    }
    (at + 1).min(rest.len())
}

/// Replaces the lines of inline test modules with [`CUT`].
fn cut_tests(code: &str) -> String {
    let lines: Vec<&str> = code.lines().collect();
    let mut kept = Vec::new();
    let mut at = 0;
    while at < lines.len() {
        let is_test = lines[at].trim_start().starts_with("#[cfg(test)]");
        let body = (at..lines.len().min(at + 4)).find(|line| lines[*line].contains("mod "));
        match body.filter(|line| is_test && lines[*line].trim_end().ends_with('{')) {
            Some(body) => {
                let mut depth = 0_i64;
                let end = (body..lines.len()).find(|line| {
                    depth += braces(lines[*line]);
                    depth <= 0
                });
                let end = end.unwrap_or(lines.len() - 1);
                kept.extend((at..=end).map(|_| CUT));
                at = end + 1;
            }
            None => {
                kept.push(lines[at]);
                at += 1;
            }
        }
    }
    kept.join("\n")
}

fn braces(line: &str) -> i64 {
    line.chars().fold(0, |depth, c| match c {
        '{' => depth + 1,
        '}' => depth - 1,
        _ => depth,
    })
}

/// Every function with a body: its line, its name, and its number of code lines.
fn functions(code: &str) -> Vec<(usize, String, usize)> {
    let mut found = Vec::new();
    for (name, before, after) in words(code) {
        if !before.ends_with("fn") || name == "fn" {
            continue;
        }
        let rest = &code[after..];
        let mut nested = 0_i64;
        let open = rest.char_indices().find(|(_, c)| {
            nested += i64::from("([".contains(*c)) - i64::from(")]".contains(*c));
            nested == 0 && "{;".contains(*c)
        });
        let Some((open, '{')) = open else { continue };
        let mut depth = 0_i64;
        let body = rest[open..].char_indices().find(|(_, c)| {
            depth += i64::from(*c == '{') - i64::from(*c == '}');
            depth == 0
        });
        let end = body.map_or(rest.len(), |(end, _)| open + end);
        let lines = rest[open + 1..end].lines().filter(|line| !line.trim().is_empty()).count();
        let line = code[..after].lines().count();
        found.push((line, name, lines));
    }
    found
}

/// Every function with a parameter that is a tuple or a reference to one: its line and its name.
fn functions_with_tuples(code: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (name, before, after) in words(code) {
        if !before.ends_with("fn") || name == "fn" {
            continue;
        }
        let rest = &code[after..];
        let rest = bracketed(rest, '<').map_or(rest, |(_, rest)| rest);
        let Some((parameters, _)) = bracketed(rest, '(') else { continue };
        let takes_tuple = |parameter: &&str| {
            is_tuple(parameter) || parameter.split_once(':').is_some_and(|(_, kind)| is_tuple(kind))
        };
        if parameters.iter().any(takes_tuple) {
            found.push((code[..after].lines().count(), name));
        }
    }
    found
}

/// Whether a pattern or type is a tuple or a reference to one.
fn is_tuple(text: &str) -> bool {
    let Some(open) = text.find('(') else { return false };
    let is_reference = text[..open].split_whitespace().all(|word| {
        let word = word.trim_start_matches('&');
        word.is_empty() || word == "mut" || word.starts_with('\'')
    });
    is_reference && bracketed(&text[open..], '(').is_some_and(|(items, _)| items.len() > 1)
}

/// The items of the list in brackets with which the text begins, and the text after it.
fn bracketed(text: &str, open: char) -> Option<(Vec<&str>, &str)> {
    if !text.starts_with(open) {
        return None;
    }
    let (mut items, mut start, mut depth, mut last) = (Vec::new(), 1, 0, ' ');
    for (at, c) in text.char_indices() {
        match c {
            '(' | '[' | '{' | '<' => depth += 1,
            '>' if "-=".contains(last) => {}
            ')' | ']' | '}' | '>' => depth -= 1,
            _ => {}
        }
        if depth == 0 || (depth == 1 && c == ',') {
            items.push(&text[start..at]);
            start = at + 1;
        }
        if depth == 0 {
            items.retain(|item| !item.trim().is_empty());
            return Some((items, &text[start..]));
        }
        last = c;
    }
    None
}

/// Every word with a few characters of trimmed text before it, and the position after it.
fn words(code: &str) -> impl Iterator<Item = (String, &str, usize)> {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let mut at = 0;
    std::iter::from_fn(move || {
        let start = at + code[at..].find(is_word)?;
        let length = code[start..].find(|c| !is_word(c)).unwrap_or(code.len() - start);
        at = start + length;
        let mut from = start.saturating_sub(8);
        while !code.is_char_boundary(from) {
            from -= 1;
        }
        let before = code[from..start].trim_end();
        Some((code[start..at].to_owned(), before, at))
    })
}

/// The names of the public types that the code defines, with their lines.
fn public_types(code: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(code.lines()).filter_map(|(line, text)| {
        let (kind, rest) = text.trim_start().strip_prefix("pub ")?.split_once(' ')?;
        let name = rest.split(|c: char| !c.is_alphanumeric() && c != '_').next()?;
        let is_type = ["struct", "enum", "trait", "type"].contains(&kind) && !name.is_empty();
        is_type.then_some((line, name))
    })
}

/// The modules of the crate that the code refers to by `crate::` or by `super::`, with their lines.
fn used_modules(code: &str, depth: usize) -> Vec<(usize, String)> {
    let climb = "super::".repeat(depth);
    let mut used = Vec::new();
    for root in ["crate::", climb.as_str()] {
        for (at, _) in code.match_indices(root) {
            if code[..at].ends_with("super::") {
                continue;
            }
            let line = code[..at].matches('\n').count() + 1;
            let rest = code[at + root.len()..].trim_start();
            used.extend(first_names(rest).into_iter().map(|name| (line, name)));
        }
    }
    used
}

/// The first word, or the first word of each item in a list in braces.
fn first_names(rest: &str) -> Vec<String> {
    let word = |text: &str| -> String {
        text.trim_start().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
    };
    let Some(list) = rest.strip_prefix('{') else { return vec![word(rest)] };
    let (mut depth, mut names, mut start) = (0, Vec::new(), 0);
    for (at, c) in list.char_indices() {
        match c {
            '{' => depth += 1,
            ',' | '}' if depth == 0 => {
                names.push(word(&list[start..at]));
                start = at + 1;
                if c == '}' {
                    break;
                }
            }
            '}' => depth -= 1,
            _ => {}
        }
    }
    names
}

/// All modules below one, or `None` if it is not in the order.
fn reachable(order: Order, module: &str) -> Option<BTreeSet<&'static str>> {
    let directly: BTreeMap<_, _> = order.iter().copied().collect();
    let mut waiting: Vec<&'static str> = directly.get(module)?.to_vec();
    let mut reached = BTreeSet::new();
    while let Some(name) = waiting.pop() {
        if reached.insert(name) {
            waiting.extend(directly.get(name).copied().unwrap_or_default());
        }
    }
    Some(reached)
}
