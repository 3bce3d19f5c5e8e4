//! Features reach the core in three ways only: one reader of a partition, one way to call a broker,
//! and one Kafka client. `docs/internals/architecture.md` describes them.

use super::{Source, blank, read, report, repository_files, sources, words};

/// Code that only some files may contain.
struct Reserved {
    /// Without white space, so that the formatting does not matter.
    patterns: &'static [&'static str],
    /// The paths to which the rule applies, by their beginning.
    within: &'static [&'static str],
    except: &'static [&'static str],
    advice: &'static str,
}

const RESERVED: [Reserved; 5] = [
    Reserved {
        patterns: &[
            "storage::log::Log;",
            "storage::log::{",
            "logs.log(",
            "logs().log(",
            "logs.logs()",
            "logs().logs()",
            ".any_log(",
            ".logs_of_topic(",
        ],
        within: &["broker/src/"],
        // Besides replication: what works on the logs of a disk, whether or not they have a
        // partition. These read producer IDs at the start, report sizes, and build key indexes.
        except: &[
            "broker/src/replication",
            "broker/src/broker/joining.rs",
            "broker/src/handlers/describe_log_dirs.rs",
            "broker/src/search.rs",
        ],
        advice: "the log is private to replication: use Partition::read or UnifiedLog::figures",
    },
    Reserved {
        patterns: &["pubfnlocal(", "pub(crate)fnlocal("],
        within: &["broker/src/replication"],
        except: &[],
        advice: "the log is private to replication",
    },
    Reserved {
        patterns: &["Connection::connect(", "TcpStream::connect("],
        within: &["broker/src/", "deploy/console/src/"],
        except: &["broker/src/peers/dialler.rs"],
        advice: "call a broker through Peers, and another cluster through ottla-client",
    },
    Reserved {
        patterns: &["Dialler"],
        within: &["broker/src/"],
        except: &["broker/src/peers", "broker/src/broker"],
        advice: "there is one pool: give Peers another Purpose",
    },
    Reserved {
        patterns: &[
            "MetadataRequest{",
            "MetadataRequest::",
            "ListOffsetsRequest",
            "FindCoordinatorRequest",
            "OffsetFetchRequest",
            "ListGroupsRequest",
            "DescribeGroupsRequest",
            "DescribeAclsRequest",
            "DescribeConfigsRequest",
            "DescribeClientQuotasRequest",
        ],
        within: &["broker/src/mirror", "deploy/console/src/"],
        except: &[],
        advice: "there is one Kafka client: use Cluster or Admin of ottla-client",
    },
];

/// The only file with the numbers of Ottla's tagged fields.
const TAG_TABLE: &str = "common/protocol/src/additions.rs";
/// Kafka's own tags are far below this.
const OWN_TAGS_FROM: u32 = 10_000;

#[test]
fn features_use_the_one_reader_pool_and_client() {
    let mut problems = Vec::new();
    for Source { path, product, .. } in sources().iter().filter(|source| !source.is_test) {
        for (pattern, advice) in reserved_in(path, product) {
            problems.push(format!("{path}: {pattern:?}: {advice}"));
        }
    }
    report(problems);
}

#[test]
fn tag_numbers_stand_only_in_the_table() {
    let mut problems = Vec::new();
    for Source { path, product, is_test, .. } in sources() {
        // Tests may spell out what is on the wire.
        if *is_test || path.starts_with("tests/") || path == TAG_TABLE {
            continue;
        }
        for (number, _) in (1..).zip(product.lines()).filter(|(_, line)| has_tag_number(line)) {
            problems.push(format!("{path}:{number}: move the tag's number to {TAG_TABLE}"));
        }
    }
    report(problems);
}

#[test]
fn common_uses_no_crate_of_a_server_or_tool() {
    let manifests_in = |folders: &[&str]| {
        let mut paths = repository_files();
        paths.retain(|path| path.ends_with("/Cargo.toml") && is_in(path, folders));
        paths
    };
    let name_of = |path: &String| {
        let text = read(path);
        let name = text.lines().find_map(|line| line.strip_prefix("name = "));
        name.unwrap_or_else(|| panic!("{path} has no name")).trim_matches('"').to_owned()
    };
    let above = manifests_in(&["broker/", "coordinator/", "deploy/"]);
    let above: Vec<String> = above.iter().map(name_of).collect();
    let mut problems = Vec::new();
    for path in manifests_in(&["common/"]) {
        for (number, line) in (1..).zip(read(&path).lines()) {
            let name: String = line.chars().take_while(|c| !" .=".contains(*c)).collect();
            if above.contains(&name) {
                problems.push(format!("{path}:{number}: common must not use {name}"));
            }
        }
    }
    report(problems);
}

#[test]
fn the_rules_notice_what_they_forbid() {
    let count = |path, text| reserved_in(path, &blank(text)).len();
    let bypass = "let log = replicas\n    .logs()\n    .log(&name);";
    assert_eq!(count("broker/src/share/leader.rs", bypass), 1);
    assert_eq!(count("broker/src/replication/follower/fetcher.rs", bypass), 0);
    assert_eq!(count("broker/src/mirror/source.rs", "Connection::connect(address, options)"), 1);
    assert_eq!(count("broker/src/mirror/source.rs", "// Connection::connect(address)"), 0);
    assert!(has_tag_number("const NEW_TAG: u32 = 10_300;"));
    assert!(has_tag_number("UnknownTaggedField { tag: 10300, data }"));
    assert!(!has_tag_number("pub const TAGGED_FIELDS_MAX: usize = 10_000;"));
}

fn is_in(path: &str, beginnings: &[&str]) -> bool {
    beginnings.iter().any(|beginning| path.starts_with(beginning))
}

/// The patterns that the file must not contain but does, each with its advice.
fn reserved_in(path: &str, code: &str) -> Vec<(&'static str, &'static str)> {
    let code: String = code.split_whitespace().collect();
    let mut found = Vec::new();
    for rule in RESERVED.iter().filter(|rule| is_in(path, rule.within) && !is_in(path, rule.except))
    {
        let patterns = rule.patterns.iter().filter(|pattern| code.contains(**pattern));
        found.extend(patterns.map(|pattern| (*pattern, rule.advice)));
    }
    found
}

fn has_tag_number(line: &str) -> bool {
    let is_own = |word: &str| word.replace('_', "").parse().is_ok_and(|n: u32| n >= OWN_TAGS_FROM);
    let is_tag =
        |word: &str| word.rsplit('_').next().is_some_and(|last| last.eq_ignore_ascii_case("tag"));
    words(line).any(|(word, ..)| is_tag(&word)) && words(line).any(|(word, ..)| is_own(&word))
}
