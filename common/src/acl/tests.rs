//! The decision and the filters, over ACLs that are written as short lines.

use proptest::prelude::*;

use super::*;
use crate::principal::Principal;

/// `allow User:alice read orders [HOST]`, on topics. A name that ends in `+` is a prefix.
fn acl(line: &str) -> AclBinding {
    let words: Vec<&str> = line.split(' ').collect();
    let pattern = match words[3].strip_suffix('+') {
        Some(prefix) => ResourcePattern::prefixed(ResourceType::Topic, prefix),
        None => ResourcePattern::literal(ResourceType::Topic, words[3]),
    };
    let entry = AclEntry {
        principal: words[1].to_owned(),
        host: HostPattern::new(*words.get(4).unwrap_or(&"*")),
        operation: words[2].parse().unwrap(),
        permission: words[0].parse().unwrap(),
    };
    AclBinding { pattern, entry }
}

fn set(lines: &[&str]) -> AclSet {
    lines.iter().map(|line| acl(line)).collect()
}

/// The verdict for Alice at 10.1.2.3. Without a topic, she asks for any.
fn verdict<'a>(policy: &AclPolicy, acls: &'a AclSet, asked: &str) -> Verdict<'a> {
    verdict_in(&LoginGroups::None, policy, acls, asked)
}

fn verdict_in<'a>(
    groups: &LoginGroups,
    policy: &AclPolicy,
    acls: &'a AclSet,
    asked: &str,
) -> Verdict<'a> {
    let alice = Principal::user("alice");
    let requester = Requester { principal: &alice, groups, host: [10, 1, 2, 3].into() };
    let resource_type = ResourceType::Topic;
    match asked.split_once(' ') {
        Some((operation, name)) => {
            let access = Access { operation: operation.parse().unwrap(), resource_type, name };
            policy.decide(acls, requester, access)
        }
        None => policy.decide_for_any(acls, requester, asked.parse().unwrap(), resource_type),
    }
}

fn may(lines: &[&str], asked: &str) -> bool {
    verdict(&AclPolicy::default(), &set(lines), asked).is_allowed()
}

#[test]
fn an_allow_needs_principal_host_operation_and_pattern() {
    for (line, is_allowed) in [
        ("allow User:alice read orders", true),
        ("allow User:* all *", true),
        ("allow User:alice read ord+ 10.1.0.0/16", true),
        ("allow User:alice read orders+ 10.1.2.3", true),
        ("allow User:alice2 read orders", false),
        ("allow Group:alice read orders", false),
        ("allow User:alice write orders", false),
        ("allow User:alice read ord", false),
        ("allow User:alice read *+", false),
        ("allow User:alice read orders 10.1.2.4", false),
        ("allow User:alice read orders localhost", false),
    ] {
        assert_eq!(may(&[line], "read orders"), is_allowed, "{line}");
    }
}

#[test]
fn an_allow_implies_describe_and_a_deny_implies_nothing() {
    for operation in ["read", "write", "delete", "alter"] {
        assert!(may(&[&format!("allow User:alice {operation} t")], "describe t"));
    }
    assert!(!may(&["allow User:alice create t"], "describe t"));
    assert!(may(&["allow User:alice ALTER_CONFIGS t"], "describe-configs t"));
    assert!(may(&["allow User:alice all t", "deny User:alice read t"], "describe t"));
    assert!(may(&["allow User:alice read t", "deny User:alice describe t"], "read t"));
}

#[test]
fn cve_2026_118952_a_shorter_deny_counts_among_overlapping_prefixes() {
    let acls = set(&[
        "deny User:alice read pay+",
        "allow User:alice read payd+",
        "allow User:alice read payments+",
        "allow User:alice read payments-a+",
        "allow User:alice read payments-eu",
    ]);
    let decided = verdict(&AclPolicy::default(), &acls, "read payments-eu");
    assert_eq!(decided.to_string(), "Deny User:alice to Read Topic with prefix \"pay\" from *");
}

#[test]
fn super_users_pass_every_deny() {
    let super_users = AclPolicy::parse_super_users("User:CN=a,O=b; User:alice;").unwrap();
    let policy = AclPolicy { super_users, allow_if_no_acl: false };
    assert_eq!(verdict(&policy, &set(&["deny User:* all *"]), "read t"), Verdict::SuperUser);
    assert!(AclPolicy::parse_super_users("alice").is_err());
}

#[test]
fn an_acl_of_anybody_closes_a_resource_that_was_open_to_everyone() {
    let policy = AclPolicy { allow_if_no_acl: true, ..AclPolicy::default() };
    let may = |line, asked| verdict(&policy, &set(&[line]), asked).is_allowed();
    assert!(may("allow User:bob read other", "read t") && may("allow User:bob read t", "write"));
    assert!(!may("allow User:bob write t", "read t"));
    assert!(!may("allow User:bob read *", "read t") && !may("allow User:bob read *", "write"));
}

#[test]
fn write_on_any_topic_needs_an_allow_that_no_deny_covers() {
    for (lines, is_allowed) in [
        (&["allow User:alice write t"][..], true),
        (&["allow User:alice all *", "deny User:alice write t+"], true),
        (&["allow User:alice write t+", "deny User:alice write t"], true),
        (&["allow User:alice read t"], false),
        (&["allow User:alice write t", "deny User:* all t"], false),
        (&["allow User:alice write top+", "deny User:alice write t+"], false),
        (&["allow User:alice write t", "deny User:alice write *"], false),
    ] {
        assert_eq!(may(lines, "write"), is_allowed, "{lines:?}");
    }
}

#[test]
fn hosts_are_compared_as_addresses() {
    for (pattern, address, matches) in [
        ("0:0:0:0:0:0:0:1", "::1", true),
        ("10.0.0.0/8", "::ffff:10.9.9.9", true),
        ("2001:db8::/32", "2001:db8:1::7", true),
        ("0.0.0.0/0", "192.0.2.1", true),
        ("0.0.0.0/0", "2001:db8::1", false),
        ("10.0.0.0/31", "10.0.0.2", false),
        ("10.0.0.0/33", "10.0.0.0", false),
    ] {
        let found = HostPattern::new(pattern).matches(address.parse().unwrap());
        assert_eq!(found, matches, "{pattern} {address}");
    }
}

#[test]
fn names_and_codes_go_both_ways() {
    for operation in AclOperation::VALUES {
        assert_eq!(AclOperation::from_code(operation.code()), Some(*operation));
        assert_eq!(operation.constant_name().parse(), Ok(*operation));
    }
    assert_eq!(ResourceType::TransactionalId.constant_name(), "TRANSACTIONAL_ID");
    assert_eq!(Permission::from_code(ANY_CODE), None);
}

proptest! {
    #[test]
    fn the_index_finds_what_a_scan_finds(
        patterns in prop::collection::btree_set("[abé*]{1,4}[+]?", 0..40),
        name in "[abé*]{0,5}",
        code in 1_i8..=4,
    ) {
        let all = patterns.iter().map(|pattern| acl(&format!("allow User:a read {pattern}")));
        let pattern_type = PatternFilter::from_code(code).unwrap();
        let filter = AclFilter { name: Some(name), pattern_type, ..AclFilter::default() };
        let scanned = all.clone().filter(|acl| filter.matches(acl));
        let mut scanned: Vec<_> = scanned.map(|acl| acl.pattern).collect();
        let acls: AclSet = all.collect();
        let mut found: Vec<_> = acls.matching(&filter).map(|(found, _)| found.clone()).collect();
        scanned.sort();
        found.sort();
        prop_assert_eq!(found, scanned);
    }
}

#[test]
fn an_acl_that_can_never_apply_has_a_flaw() {
    let flaw = |principal: &str, host: &str, pattern: ResourcePattern| {
        let (principal, host) = (principal.to_owned(), HostPattern::new(host));
        let (operation, permission) = (AclOperation::Read, Permission::Deny);
        AclBinding { pattern, entry: AclEntry { principal, host, operation, permission } }.flaw()
    };
    let topic = |name: &str| ResourcePattern::literal(ResourceType::Topic, name);
    assert_eq!(flaw("User:team:bob", "10.0.0.0/8", topic("*")), None);
    assert_eq!(flaw("User:*", "*", ResourcePattern::prefixed(ResourceType::User, "User")), None);
    assert!(flaw("team:bob", "*", topic("t")).unwrap().contains("User:team:bob"));
    assert!(flaw("User:", "*", topic("t")).is_some() && flaw("User:a", "db", topic("t")).is_some());
    for pattern in [
        topic("orders*"),
        topic("a,b"),
        ResourcePattern::prefixed(ResourceType::Topic, "*"),
        ResourcePattern::prefixed(ResourceType::Group, "*"),
        ResourcePattern::literal(ResourceType::User, "alice"),
    ] {
        assert!(flaw("User:a", "*", pattern.clone()).is_some(), "{pattern}");
    }
}

/// Whether an Allow for the principal lets Alice read, and whether a Deny for it stops her.
fn effects(principal: &str, groups: &LoginGroups) -> (bool, bool) {
    let names = |name: &str| [name.to_owned()].into();
    let may = |lines: &[&str]| {
        let mut acls = set(lines);
        for (name, role) in [
            ("by-user", Role { users: names("alice"), ..Role::default() }),
            ("by-group", Role { groups: names("ops"), ..Role::default() }),
            ("others", Role { users: names("ops"), ..Role::default() }),
            ("left", Role { deleted_users: names("alice"), ..Role::default() }),
            ("unreadable", Role::unreadable()),
        ] {
            acls.set_role(name.to_owned(), Some(role.into()));
        }
        let [one, any] = ["read t", "read"]
            .map(|asked| verdict_in(groups, &AclPolicy::default(), &acls, asked).is_allowed());
        assert_eq!(one, any, "{lines:?}");
        one
    };
    let (allow, deny) = (format!("allow {principal} read t"), format!("deny {principal} read t+"));
    (may(&[&allow]), !may(&[&deny, "allow User:alice read t"]))
}

#[test]
fn a_deny_applies_to_all_who_may_be_members_and_an_allow_to_those_who_are() {
    let (member, doubtful, stranger) = ((true, true), (false, true), (false, false));
    let logins =
        [LoginGroups::None, LoginGroups::Claimed(["ops".to_owned()].into()), LoginGroups::Unknown];
    for (principal, expected) in [
        ("User:*", [member; 3]),
        ("User:ops", [stranger; 3]),
        ("Group:ops", [stranger, member, doubtful]),
        ("Group:Ops", [stranger, stranger, doubtful]),
        ("Group:alice", [stranger, stranger, doubtful]),
        ("Group:*", [stranger; 3]),
        ("Role:by-user", [member; 3]),
        ("Role:by-group", [stranger, member, doubtful]),
        ("Role:others", [stranger; 3]),
        ("Role:left", [doubtful; 3]),
        ("Role:unreadable", [doubtful; 3]),
        ("Role:ops", [stranger; 3]),
        ("Role:*", [stranger; 3]),
    ] {
        let found = logins.each_ref().map(|groups| effects(principal, groups));
        assert_eq!(found, expected, "{principal}");
    }
}

#[test]
fn groups_make_no_super_user_and_keep_to_the_host_of_their_acl() {
    let super_users = AclPolicy::parse_super_users("Group:ops").unwrap();
    let policy = AclPolicy { super_users, allow_if_no_acl: false };
    let groups = LoginGroups::Claimed(["ops".to_owned()].into());
    let acls = set(&["allow Group:ops read t 10.9.9.9"]);
    assert_eq!(verdict_in(&groups, &policy, &acls, "read t"), Verdict::NoMatchingAcl);
}
