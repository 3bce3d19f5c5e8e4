//! How `ottla produce` reads keys and values, and how `ottla consume` prints them.

use std::borrow::Cow;
use std::io::{self, Write};

use anyhow::Context as _;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use clap::ValueEnum;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Encoding {
    #[default]
    Raw,
    Hex,
    Base64,
}

impl Encoding {
    pub(crate) fn write(self, to: &mut dyn Write, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Raw => to.write_all(bytes),
            Self::Hex => {
                let digit = |value: u8| b"0123456789abcdef"[usize::from(value)];
                let digits = bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]);
                to.write_all(&digits.collect::<Vec<u8>>())
            }
            Self::Base64 => to.write_all(STANDARD.encode(bytes).as_bytes()),
        }
    }

    /// Skips white space, and needs no padding in base64.
    pub(crate) fn decode(self, text: &[u8]) -> anyhow::Result<Cow<'_, [u8]>> {
        let digits = || text.iter().copied().filter(|byte| !byte.is_ascii_whitespace());
        let decoded = match self {
            Self::Raw => return Ok(Cow::Borrowed(text)),
            Self::Hex => from_hex(&digits().collect::<Vec<u8>>())
                .context("expected pairs of hexadecimal digits")?,
            Self::Base64 => {
                let mut digits: Vec<u8> = digits().collect();
                while digits.pop_if(|byte| *byte == b'=').is_some() {}
                STANDARD_NO_PAD.decode(digits).context("expected base64")?
            }
        };
        Ok(Cow::Owned(decoded))
    }
}

fn from_hex(digits: &[u8]) -> Option<Vec<u8>> {
    let value = |digit: &u8| char::from(*digit).to_digit(16);
    let byte = |pair: &[u8]| u8::try_from(value(pair.first()?)? * 16 + value(pair.get(1)?)?).ok();
    digits.strip_prefix(b"0x").unwrap_or(digits).chunks(2).map(byte).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_back() {
        for (encoding, text) in [(Encoding::Hex, "00ff"), (Encoding::Base64, "AP8=")] {
            let mut written = Vec::new();
            encoding.write(&mut written, &[0, 255]).unwrap();
            assert_eq!(written, text.as_bytes());
            assert_eq!(*encoding.decode(&written).unwrap(), [0, 255]);
        }
        assert_eq!(*Encoding::Hex.decode(b"0x00 FF").unwrap(), [0, 255]);
        assert_eq!(*Encoding::Base64.decode(b"AP8").unwrap(), [0, 255]);
        assert!(Encoding::Hex.decode(b"abc").is_err() && Encoding::Hex.decode(b"zz").is_err());
        assert!(Encoding::Base64.decode(b"AP8=AP8=").is_err());
    }
}
