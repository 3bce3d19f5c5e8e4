//! Flags whose values have the form `key=value`.

use ottla_client::units::config_value;

use crate::output::misuse;

/// Splits `key=value` flags. An error gives only the position: the text may be a secret with the
/// wrong separator.
pub fn pairs(flag: &str, texts: &[String]) -> anyhow::Result<Vec<(String, String)>> {
    let split = texts.iter().zip(1_usize..).map(|(text, number)| match text.split_once('=') {
        Some((key, value)) => Ok((key.trim().to_owned(), value.trim().to_owned())),
        None => Err(misuse(format!("{flag}: expected KEY=VALUE, but argument {number} has no ="))),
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

/// The same for one text that stays `key=value`.
pub fn without_unit(text: &str) -> Result<String, String> {
    let Some((key, value)) = text.split_once('=') else { return Ok(text.to_owned()) };
    Ok(format!("{key}={}", config_value(key.trim(), value)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_replaced() {
        assert_eq!(without_unit("log.retention.ms=1h").unwrap(), "log.retention.ms=3600000");
        let error = config_pairs("configs", &["segment.bytes=1h".to_owned()]).unwrap_err();
        assert!(error.to_string().starts_with("segment.bytes=1h: expected a size"), "{error}");
    }

    #[test]
    fn an_error_quotes_no_secret() {
        let texts = ["a=1", "ssl.key.password:hush"].map(str::to_owned);
        let error = pairs("configs", &texts).unwrap_err().to_string();
        assert_eq!(error, "configs: expected KEY=VALUE, but argument 2 has no =");
    }
}
