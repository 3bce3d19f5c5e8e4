//! `ssl.principal.mapping.rules` (KIP-371): turns the subject of a client's certificate into a user
//! name. The rules are `RULE:pattern/replacement/[L|U]` and `DEFAULT`, separated by commas. The
//! first rule whose pattern matches the whole subject decides.

use fancy_regex::Regex;
use ottla_common::java_pattern;

#[derive(Clone, Debug)]
pub struct PrincipalMapping {
    text: String,
    rules: Vec<Rule>,
}

/// Compares the source text, since `Regex` has no equality.
impl PartialEq for PrincipalMapping {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

#[derive(Clone, Debug)]
enum Rule {
    /// The subject is the name.
    Default,
    Replace {
        pattern: Regex,
        replacement: String,
        case: Case,
    },
}

#[derive(Clone, Copy, Debug)]
enum Case {
    Kept,
    Lower,
    Upper,
}

impl PrincipalMapping {
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let (rule, after) = parse_rule(rest)?;
            rules.push(rule);
            rest = match after.trim_start() {
                "" => "",
                after => after.strip_prefix(',').ok_or_else(|| malformed(rest))?.trim_start(),
            };
        }
        if rules.is_empty() {
            rules.push(Rule::Default);
        }
        Ok(Self { text: text.to_owned(), rules })
    }

    /// The user name; `None` if no rule matches, or if one needs too many steps to tell.
    pub fn apply(&self, subject: &str) -> Option<String> {
        for rule in &self.rules {
            let Rule::Replace { pattern, replacement, case } = rule else {
                return Some(subject.to_owned());
            };
            let Some(groups) = pattern.captures(subject).ok()? else { continue };
            let (name, _) = java_pattern::expand(replacement, pattern, &groups);
            return Some(match case {
                Case::Kept => name,
                Case::Lower => name.to_lowercase(),
                Case::Upper => name.to_uppercase(),
            });
        }
        None
    }
}

fn malformed(text: &str) -> String {
    format!("expected DEFAULT or RULE:pattern/replacement/[L|U] at {text:?}")
}

/// The first rule, and the text after it.
fn parse_rule(text: &str) -> Result<(Rule, &str), String> {
    if let Some(rest) = text.strip_prefix("DEFAULT") {
        return Ok((Rule::Default, rest));
    }
    let first = text.strip_prefix("RULE:").and_then(split_at_slash);
    let (pattern, rest) = first.ok_or_else(|| malformed(text))?;
    let (replacement, rest) = split_at_slash(rest).ok_or_else(|| malformed(text))?;
    let (case, rest) = match rest.split_at_checked(1) {
        Some(("L", rest)) => (Case::Lower, rest),
        Some(("U", rest)) => (Case::Upper, rest),
        _ => (Case::Kept, rest),
    };
    let pattern = java_pattern::whole(pattern)?;
    Ok((Rule::Replace { pattern, replacement: replacement.to_owned(), case }, rest))
}

/// Splits at the first slash that no backslash escapes.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|c| {
        let is_end = c == '/' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply(rules: &str, subject: &str) -> Option<String> {
        PrincipalMapping::parse(rules).unwrap().apply(subject)
    }

    #[test]
    fn the_first_rule_that_matches_the_whole_subject_decides() {
        let rules =
            "RULE:^CN=(.*?),OU=Services.*$/$1/L, RULE:CN=(\\w{1,3}),O=(.*)/$1@$2/U ,DEFAULT";
        assert_eq!(apply(rules, "CN=Shop,OU=Services,O=x").unwrap(), "shop");
        assert_eq!(apply(rules, "CN=ann,O=x").unwrap(), "ANN@X");
        assert_eq!(apply(rules, "CN=annie,O=x").unwrap(), "CN=annie,O=x");
        assert_eq!(apply("", "CN=a").unwrap(), "CN=a");
        assert_eq!(apply("RULE:CN=admin|CN=root/admin/", "CN=admin2"), None);
        assert_eq!(apply("RULE:CN=admin/admin/", "OU=x,CN=admin"), None);
    }

    #[test]
    fn replacements_follow_java() {
        for (rule, name) in [
            (r"RULE:CN=(.)\/(.)/$2\/$1/", "b/a"),
            (r"RULE:CN=(.).*/$12-$3-\$1/", "a2-$3-$1"),
            (r"RULE:CN=(?<first>.).*/${first}_x/", "a_x"),
            (r"RULE:CN=(z)?.*/[$1]$0/", "[]CN=a/b"),
        ] {
            assert_eq!(apply(rule, "CN=a/b").unwrap(), name, "{rule}");
        }
    }

    #[test]
    fn patterns_follow_java() {
        for (pattern, subject, name) in [
            (r"^CN=([\w-.]+).*$", "CN=a-b.c,O=x", Some("a-b.c")),
            (r"CN=([\d-z]+)", "CN=m", None),
            (r"^CN=(\p{Alnum}+).*$", "CN=ab1\u{e9}", Some("ab1")),
            (r"CN=([\p{Lower}-_]+)\P{Alpha}", "CN=a-_b1", Some("a-_b")),
            (r"^CN=(\p{L}+).*$", "CN=Ren\u{e9}1", Some("Ren\u{e9}")),
            (r"^(?!.*OU=Test)CN=([^,]+).*$", "CN=a,OU=Live", Some("a")),
            (r"^(?!.*OU=Test)CN=([^,]+).*$", "CN=a,OU=Test", None),
            (r".*(?<=CN=)([^,]++).*", "O=x,CN=a,C=DE", Some("a")),
            (r"CN=(\Qa.b\E)", "CN=a-b", None),
            (r"CN\=\<(\Qa.b\E)\>", "CN=<a.b>", Some("a.b")),
        ] {
            assert_eq!(
                apply(&format!("RULE:{pattern}/$1/"), subject).as_deref(),
                name,
                "{pattern}"
            );
        }
    }

    #[test]
    fn malformed_rules_are_refused() {
        for rules in ["default", "DEFAULTS", "RULE:a/b", "RULE:a/b/X", "RULE:a)|(b/c/", "DEFAULT,,"]
        {
            assert!(PrincipalMapping::parse(rules).is_err(), "{rules}");
        }
    }
}
