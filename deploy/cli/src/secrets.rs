//! Passwords and keys: generates them, and reads them from people without showing them.

use std::io::{self, BufRead, IsTerminal};

use anyhow::ensure;
use ottla_common::config::Secret;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use crate::output::misuse;

pub(crate) fn random_bytes<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)?;
    Ok(bytes)
}

/// A password of 160 random bits that needs no quotes in a shell, a JAAS text or a properties file.
pub(crate) fn generate() -> io::Result<Secret> {
    const ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
    let letters = random_bytes::<32>()?.map(|byte| char::from(ALPHABET[usize::from(byte % 32)]));
    Ok(Secret::new(letters.iter().collect()))
}

/// Reads the first line of standard input.
pub(crate) fn from_stdin() -> anyhow::Result<Secret> {
    let mut line = String::new();
    io::stdin().lock().read_line(&mut line)?;
    let line = line.trim_end_matches(['\r', '\n']);
    ensure!(!line.is_empty(), "expected a secret on standard input, but the line is empty");
    Ok(Secret::new(line.to_owned()))
}

/// Asks for a new password twice.
pub(crate) fn ask_twice(prompt: &str) -> anyhow::Result<Secret> {
    if !io::stdin().is_terminal() {
        return Err(misuse(
            "cannot ask for a password without a terminal; use --password-stdin or --generate",
        ));
    }
    let password = ask(prompt)?;
    ensure!(password == ask("Repeat it")?, "the passwords differ; nothing was changed");
    Ok(password)
}

fn ask(prompt: &str) -> anyhow::Result<Secret> {
    let usual = tcgetattr(io::stdin())?;
    let mut silent = usual.clone();
    // Without ISIG, Ctrl-C cannot end the process while the terminal has no echo.
    silent.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
    // Instead, Ctrl-C ends the line. The read then returns without a line feed.
    silent.special_codes[rustix::termios::SpecialCodeIndex::VEOL] = CONTROL_C;
    tcsetattr(io::stdin(), OptionalActions::Flush, &silent)?;
    eprint!("{prompt}: ");
    // A terminal returns one line for each read.
    let mut buffer = [0; 4096];
    let length = rustix::io::read(io::stdin(), &mut buffer);
    tcsetattr(io::stdin(), OptionalActions::Now, &usual)?;
    eprintln!();
    let Some(line) = buffer[..length?].strip_suffix(b"\n") else {
        return Err(crate::output::Interrupted.into());
    };
    ensure!(!line.is_empty(), "the password is empty; nothing was changed");
    Ok(Secret::new(String::from_utf8(line.to_vec())?))
}

const CONTROL_C: u8 = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_passwords_differ_and_need_no_quotes() {
        let (one, other) = (generate().unwrap(), generate().unwrap());
        assert_ne!(one, other);
        assert_eq!(one.expose().len(), 32);
        assert!(one.expose().chars().all(|c| c.is_ascii_alphanumeric()));
    }
}
