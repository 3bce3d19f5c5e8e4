//! Flags whose values have the form `key=value`.

use crate::output::misuse;

/// Splits `key=value` flags.
pub fn pairs(flag: &str, texts: &[String]) -> anyhow::Result<Vec<(String, String)>> {
    let split = texts.iter().map(|text| match text.split_once('=') {
        Some((key, value)) => Ok((key.trim().to_owned(), value.trim().to_owned())),
        None => Err(misuse(format!("{flag}: expected KEY=VALUE, not {text:?}"))),
    });
    split.collect()
}
