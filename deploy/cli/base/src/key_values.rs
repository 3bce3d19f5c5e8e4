//! Flags whose values have the form `key=value`.

use ottla_client::units::config_value;

use crate::output::misuse;

/// Splits `key=value` flags. An error gives only the position: the text may be a secret with the
/// wrong separator.
pub fn pairs(flag: &str, texts: &[String]) -> anyhow::Result<Vec<(String, String)>> {
    let split = texts.iter().zip(1_usize..).map(|(text, number)| match text.split_once('=') {
        Some((key, value)) => Ok((key.trim().to_owned(), value.trim().to_owned())),
        None => Err(misuse(format!("{flag}: expected KEY=VALUE, but number {number} has no ="))),
    });
    split.collect()
}

/// Like [`pairs`], and replaces the units of times and sizes.
pub fn config_pairs(flag: &str, texts: &[String]) -> anyhow::Result<Vec<(String, String)>> {
    let mut pairs = pairs(flag, texts)?;
    for (key, value) in &mut pairs {
        let plain = config_value(key, value);
        *value = plain.map_err(|reason| misuse(format!("{key}={value}: {reason}")))?;
    }
    Ok(pairs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_quotes_no_secret() {
        let texts = ["a=1", "ssl.key.password:hush"].map(str::to_owned);
        let error = pairs("configs", &texts).unwrap_err().to_string();
        assert_eq!(error, "configs: expected KEY=VALUE, but number 2 has no =");
    }
}
