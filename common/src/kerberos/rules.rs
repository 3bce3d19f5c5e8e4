//! The rules that turn a principal into a short name, as Kafka and ZooKeeper apply them. Pure.
//!
//! `RULE:[n:format](filter)s/from/to/g` serves principals of `n` parts. In the format, `$0` is the
//! realm, and `$1` and `$2` are the parts. `DEFAULT` gives the first part of a principal in the
//! default realm. The first rule with a result decides. Only Kafka has the endings `/L` and `/U`.

use fancy_regex::Regex;

use crate::java_pattern;

/// A principal of one or two parts. Java's servers know no others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KerberosName<'a> {
    pub first: &'a str,
    pub host: Option<&'a str>,
    pub realm: &'a str,
}

impl<'a> KerberosName<'a> {
    /// Refuses escapes, by which the one part `a\/b` would pass for two.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (parts, realm) = text.split_once('@')?;
        let (first, host) = match parts.split_once('/') {
            Some((first, host)) => (first, Some(host)),
            None => (parts, None),
        };
        let is_plain = |part: &str| !part.contains(['/', '@', '\\']);
        (is_plain(first) && host.is_none_or(is_plain) && is_plain(realm)).then_some(Self {
            first,
            host,
            realm,
        })
    }
}

#[derive(Clone, Debug)]
pub struct NameRules {
    text: String,
    rules: Vec<Rule>,
}

/// Compares the source text, since `Regex` has no equality.
impl PartialEq for NameRules {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for NameRules {}

#[derive(Clone, Debug)]
enum Rule {
    Default,
    Rewrite(Box<Rewrite>),
}

#[derive(Clone, Debug)]
struct Rewrite {
    parts: usize,
    format: String,
    filter: Option<Regex>,
    substitution: Option<Substitution>,
    case: Option<fn(&str) -> String>,
}

#[derive(Clone, Debug)]
struct Substitution {
    from: Regex,
    to: String,
    is_repeated: bool,
}

impl NameRules {
    /// `sasl.kerberos.principal.to.local.rules`: rules between commas.
    pub fn of_kafka(text: &str) -> Result<Self, String> {
        let mut rules = Vec::new();
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let (mut rule, mut rest) = parse_rule(item)?;
            if let Rule::Rewrite(rewrite) = &mut rule {
                rest = rest.strip_prefix('/').unwrap_or(rest);
                match rest {
                    "L" => (rewrite.case, rest) = (Some(str::to_lowercase as _), ""),
                    "U" => (rewrite.case, rest) = (Some(str::to_uppercase as _), ""),
                    _ => {}
                }
            }
            if !rest.is_empty() {
                return Err(malformed(item));
            }
            rules.push(rule);
        }
        Self::new(text, rules)
    }

    /// `zookeeper.security.auth_to_local`: rules between spaces.
    pub fn of_zookeeper(text: &str) -> Result<Self, String> {
        let (mut rules, mut rest) = (Vec::new(), text.trim());
        while !rest.is_empty() {
            let (rule, after) = parse_rule(rest)?;
            rules.push(rule);
            rest = after.trim_start();
        }
        Self::new(text, rules)
    }

    fn new(text: &str, rules: Vec<Rule>) -> Result<Self, String> {
        if rules.is_empty() {
            return Err(
                "expected a rule, such as DEFAULT: without one no client can authenticate".into()
            );
        }
        Ok(Self { text: text.to_owned(), rules })
    }

    /// Whether a rule gives the same name to principals of different realms.
    pub fn ignore_realm(&self) -> bool {
        self.rules.iter().any(|rule| match rule {
            Rule::Default => false,
            Rule::Rewrite(rewrite) => !rewrite.format.contains("$0") || rewrite.drops_any_realm(),
        })
    }

    /// The error completes "the principal has no user name:".
    pub fn short_name(
        &self,
        name: KerberosName<'_>,
        default_realm: &str,
    ) -> Result<String, String> {
        for (number, rule) in (1..).zip(&self.rules) {
            let result = match rule {
                Rule::Default => Ok((name.realm == default_realm).then(|| name.first.to_owned())),
                Rule::Rewrite(rewrite) => rewrite.apply(name),
            };
            match result.map_err(|reason| format!("rule {number} {reason}"))? {
                Some(short) if short.is_empty() || short.contains(['/', '@']) => {
                    return Err(format!("rule {number} gives {short:?}, which is no short name"));
                }
                Some(short) => return Ok(short),
                None => {}
            }
        }
        Err(format!("no rule fits it, and DEFAULT serves only the realm {default_realm}"))
    }
}

impl Rewrite {
    /// Tries a principal in two realms that nobody has.
    fn drops_any_realm(&self) -> bool {
        let host = (self.parts > 1).then_some("host");
        let [one, other] = ["ONE.INVALID", "OTHER.INVALID"]
            .map(|realm| self.apply(KerberosName { first: "admin", host, realm }).ok().flatten());
        one.is_some() && one == other
    }

    fn apply(&self, name: KerberosName<'_>) -> Result<Option<String>, String> {
        let values: Vec<&str> = [name.realm, name.first].into_iter().chain(name.host).collect();
        if values.len() - 1 != self.parts {
            return Ok(None);
        }
        let mut text = fill_in(&self.format, &values).ok_or("names a part that does not exist")?;
        if let Some(filter) = &self.filter
            && !filter.is_match(text.as_str()).map_err(failed)?
        {
            return Ok(None);
        }
        if let Some(substitution) = &self.substitution {
            text = substitution.apply(&text)?;
        }
        Ok(Some(self.case.map_or_else(|| text.clone(), |change| change(&text))))
    }
}

impl Substitution {
    /// Like Java's `replaceAll`, which also replaces an empty match right after another match.
    fn apply(&self, text: &str) -> Result<String, String> {
        let (mut result, mut copied, mut position) = (String::new(), 0, 0);
        while let Some(groups) = self.from.captures_from_pos(text, position).map_err(failed)? {
            let Some(found) = groups.get(0) else { break };
            let (replacement, is_valid) = java_pattern::expand(&self.to, &self.from, &groups);
            if !is_valid {
                return Err(
                    "has an invalid replacement, such as a group that does not exist".to_owned()
                );
            }
            result.push_str(text.get(copied..found.start()).unwrap_or_default());
            result.push_str(&replacement);
            (copied, position) = (found.end(), found.end());
            if found.as_str().is_empty() {
                let next = text.get(position..).and_then(|rest| rest.chars().next());
                position += next.map_or(1, char::len_utf8);
            }
            if !self.is_repeated || position > text.len() {
                break;
            }
        }
        Ok(result + text.get(copied..).unwrap_or_default())
    }
}

fn failed(error: fancy_regex::Error) -> String {
    format!("fails: {error}")
}

/// Replaces each `$n` with a value.
fn fill_in(format: &str, values: &[&str]) -> Option<String> {
    let mut pieces = format.split('$');
    let mut text = pieces.next()?.to_owned();
    for piece in pieces {
        let digits = piece.bytes().take_while(u8::is_ascii_digit).count();
        let (number, rest) = piece.split_at(digits);
        text.push_str(values.get(number.parse::<usize>().ok()?)?);
        text.push_str(rest);
    }
    Some(text)
}

fn malformed(text: &str) -> String {
    format!("expected DEFAULT or RULE:[n:format](filter)s/from/to/ at {text:?}")
}

/// The first rule, and the text after it. As in Java, no backslash escapes the end of a field.
fn parse_rule(text: &str) -> Result<(Rule, &str), String> {
    if let Some(rest) = text.strip_prefix("DEFAULT") {
        return Ok((Rule::Default, rest));
    }
    let head = || {
        let (parts, rest) = text.strip_prefix("RULE:[")?.split_once(':')?;
        let (format, rest) = rest.split_once(']')?;
        Some((parts.parse::<usize>().ok().filter(|_| !parts.starts_with('+'))?, format, rest))
    };
    let (parts, format, mut rest) = head().ok_or_else(|| malformed(text))?;
    let (format, case) = (format.to_owned(), None);
    let mut rewrite = Rewrite { parts, format, filter: None, substitution: None, case };
    if let Some((filter, after)) = rest.strip_prefix('(').and_then(|it| it.split_once(')')) {
        rewrite.filter = Some(java_pattern::whole(filter)?);
        rest = after;
    }
    if let Some((from, after)) = rest.strip_prefix("s/").and_then(|it| it.split_once('/'))
        && let Some((to, after)) = after.split_once('/')
    {
        let (from, is_repeated) = (java_pattern::anywhere(from)?, after.starts_with('g'));
        rewrite.substitution = Some(Substitution { from, to: to.to_owned(), is_repeated });
        rest = after.strip_prefix('g').unwrap_or(after);
    }
    Ok((Rule::Rewrite(Box::new(rewrite)), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `tests/compat/kerberos` checks the same table against Kafka's and ZooKeeper's classes.
    const CASES: &str = include_str!("rules.tsv");

    fn outcome(rules: Result<NameRules, String>, principal: &str) -> String {
        let Ok(rules) = rules else { return "(invalid)".to_owned() };
        let name = KerberosName::parse(principal);
        let short = name.and_then(|name| rules.short_name(name, "EXAMPLE.TEST").ok());
        short.unwrap_or_else(|| "(refused)".to_owned())
    }

    #[test]
    fn rules_give_the_names_that_kafka_and_zookeeper_give() {
        for line in CASES.lines().filter(|line| !line.starts_with('#')) {
            let fields: Vec<&str> = line.split('\t').collect();
            let [rules, principal, of_kafka, of_zookeeper] = fields[..] else { panic!("{line}") };
            assert_eq!(outcome(NameRules::of_kafka(rules), principal), of_kafka, "{line}");
            assert_eq!(outcome(NameRules::of_zookeeper(rules), principal), of_zookeeper, "{line}");
        }
    }

    #[test]
    fn unlike_in_java_escapes_and_empty_names_are_refused() {
        assert_eq!(KerberosName::parse(r"admin\/x@EXAMPLE.TEST"), None);
        assert_eq!(outcome(NameRules::of_kafka("RULE:[1:$1]s/.*//"), "a@B"), "(refused)");
    }

    #[test]
    fn a_rule_without_the_realm_is_noticed() {
        assert!(NameRules::of_kafka("RULE:[2:$1@$0](.*)s/@.*//").unwrap().ignore_realm());
        assert!(!NameRules::of_kafka("RULE:[1:$1@$0]s/@/-/").unwrap().ignore_realm());
        assert!(NameRules::of_kafka("DEFAULT,RULE:[1:$1]").unwrap().ignore_realm());
        assert!(!NameRules::of_kafka("RULE:[1:$1@$0](.*@A)s/@.*//").unwrap().ignore_realm());
    }
}
