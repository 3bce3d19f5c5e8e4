//! The flags that say what a mirror copies and how.

use clap::Args;
use clap::builder::BoolishValueParser;
use ottla_client::units::size_bytes;
use ottla_common::mirror::requests::LinkChange;
use ottla_common::mirror::{LinkSettings, NameFilter};
use ottla_common::name_pattern;

use crate::output::misuse;

#[derive(Args, Debug)]
#[command(next_help_heading = "Settings")]
pub(super) struct SettingArguments {
    /// The topics: names or regular expressions, separated by commas [default: all but internal]
    #[arg(long, alias = "topic", value_name = "PATTERNS")]
    topics: Vec<String>,
    /// Topics to leave out.
    #[arg(long, value_name = "PATTERNS")]
    exclude_topics: Vec<String>,
    /// The groups whose offsets are copied [default: all]
    #[arg(long, alias = "group", value_name = "PATTERNS")]
    groups: Vec<String>,
    /// Groups to leave out.
    #[arg(long, value_name = "PATTERNS")]
    exclude_groups: Vec<String>,
    /// The most bytes per second for the whole mirror, such as 50MB; or off [default: off]
    #[arg(long, value_name = "RATE", value_parser = throttle)]
    throttle: Option<u64>,
    /// Keep the copy for a disaster: refuse writes, and keep records that the source deletes early.
    #[arg(long, value_name = "on|off", value_parser = BoolishValueParser::new())]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "on")]
    #[arg(hide_possible_values = true)]
    standby: Option<bool>,
    /// Pass writes on to the source until the topic is promoted [default: on; for a standby off]
    #[arg(long, value_name = "on|off", value_parser = BoolishValueParser::new())]
    #[arg(hide_possible_values = true)]
    forwarding: Option<bool>,
    /// Copy the ACLs [default: on]
    #[arg(long, value_name = "on|off", value_parser = BoolishValueParser::new())]
    #[arg(hide_possible_values = true)]
    acls: Option<bool>,
    /// Copy the client quotas [default: on]
    #[arg(long, value_name = "on|off", value_parser = BoolishValueParser::new())]
    #[arg(hide_possible_values = true)]
    quotas: Option<bool>,
}

/// 0 is none.
fn throttle(text: &str) -> Result<u64, String> {
    let is_off = ["off", "none"].iter().any(|word| text.trim().eq_ignore_ascii_case(word));
    if is_off { Ok(0) } else { size_bytes(text) }
}

impl SettingArguments {
    /// What the flags change in these settings.
    pub(super) fn change(&self, settings: &LinkSettings) -> anyhow::Result<LinkChange> {
        Ok(LinkChange {
            topics: filter(&settings.topics, &self.topics, &self.exclude_topics)?,
            groups: filter(&settings.groups, &self.groups, &self.exclude_groups)?,
            copies_acls: self.acls,
            copies_quotas: self.quotas,
            forwards: self.forwarding.or(self.standby.map(|is_standby| !is_standby)),
            is_standby: self.standby,
            throttle: self.throttle,
            ..LinkChange::default()
        })
    }

    /// The settings of a new link, without its source.
    pub(super) fn settings(&self) -> anyhow::Result<LinkSettings> {
        let mut settings = LinkSettings::default();
        self.change(&settings)?.apply(&mut settings);
        Ok(settings)
    }
}

/// A list that no flag gives stays as it is.
fn filter(
    current: &NameFilter,
    include: &[String],
    exclude: &[String],
) -> anyhow::Result<Option<NameFilter>> {
    if include.is_empty() && exclude.is_empty() {
        return Ok(None);
    }
    let list = |given: &[String], current: &[String]| match given {
        [] => Ok(current.to_vec()),
        _ => given.iter().flat_map(|text| split(text)).map(checked).collect::<Result<_, _>>(),
    };
    let include = list(include, &current.include)?;
    Ok(Some(NameFilter { include, exclude: list(exclude, &current.exclude)? }))
}

/// Splits at the commas that are not within brackets, as that of `x{1,3}` is.
fn split(text: &str) -> Vec<&str> {
    let mut depth = 0_usize;
    let parts = text.split(|c: char| {
        depth = (depth + usize::from("{[(".contains(c))).saturating_sub("}])".contains(c).into());
        c == ',' && depth == 0
    });
    parts.map(str::trim).filter(|part| !part.is_empty()).collect()
}

fn checked(pattern: &str) -> anyhow::Result<String> {
    // As a regular expression, `orders-*` would silently miss `orders-eu`.
    let is_wildcard = |(at, _): (usize, &str)| !pattern[..at].ends_with(['.', ']', ')', '\\']);
    let is_shells = !pattern.contains('\\') && pattern.match_indices('*').any(is_wildcard);
    if is_shells {
        let meant = pattern.replace(".*", "*").replace('*', ".*");
        return Err(misuse(format!(
            "{pattern:?}: patterns are regular expressions; write '{meant}'"
        )));
    }
    name_pattern::compile(pattern).map_err(|reason| misuse(format!("{pattern:?}: {reason}")))?;
    Ok(pattern.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_split_and_a_wildcard_of_the_shell_is_named() {
        let of = |text: &str| filter(&NameFilter::all(), &[], &[text.to_owned()]);
        let read = of("a, b{1,2}.*,").unwrap().unwrap();
        assert_eq!(read.include, [".*"]);
        assert_eq!(read.exclude, ["a", "b{1,2}.*"]);
        assert_eq!(of("").unwrap(), Some(NameFilter::all()));
        assert!(of("orders-*").unwrap_err().to_string().ends_with("write 'orders-.*'"));
        assert!(of("(").is_err());
    }
}
