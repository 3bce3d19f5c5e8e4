//! The options of Java's `Krb5LoginModule` in a JAAS text. Those that only steer Java, such as
//! `storeKey`, `doNotPrompt` and `debug`, are not read.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;

use crate::config::Secret;
use crate::jaas::{LoginModule, Token};

pub const KRB5_MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule";

/// The first byte of every keytab.
const KEYTAB_MAGIC: u8 = 5;

/// The first Kerberos module among the tokens of a JAAS section.
pub fn krb5_module_in(section: &[Token]) -> Option<LoginModule> {
    let class = Token::Text(KRB5_MODULE.to_owned());
    let mut modules = section.split(|token| *token == Token::Sign(';'));
    let tokens = modules.find(|module| module.first() == Some(&class))?;
    let mut options = BTreeMap::new();
    for option in tokens.windows(3) {
        if let [Token::Text(name), Token::Sign('='), Token::Text(value)] = option {
            options.insert(name.clone(), Secret::new(value.clone()));
        }
    }
    Some(LoginModule { class: KRB5_MODULE.to_owned(), options })
}

/// The principal of a server, and the file with its keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceKey {
    /// `SERVICE/HOST@REALM`, or `SERVICE/*` for all of that service's principals in the keytab.
    pub principal: String,
    pub keytab: String,
}

impl ServiceKey {
    pub fn of(module: &LoginModule) -> Result<Self, String> {
        let principal = option(module, "principal").filter(|name| name.contains('/'));
        match (keytab_of(module)?, principal) {
            (Some(keytab), Some(principal)) => Ok(Self { principal, keytab }),
            _ => Err("a server's Krb5LoginModule needs useKeyTab=true keyTab=\"FILE\" \
                      principal=\"SERVICE/HOST@REALM\""
                .to_owned()),
        }
    }

    /// The first part of the principal.
    pub fn service(&self) -> &str {
        self.principal.split('/').next().unwrap_or_default()
    }
}

pub(super) fn option(module: &LoginModule, name: &str) -> Option<String> {
    let value = module.option(name)?.expose().trim();
    (!value.is_empty()).then(|| value.to_owned())
}

pub(super) fn is_on(module: &LoginModule, name: &str) -> bool {
    option(module, name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// The path of the keytab, if the module uses one.
pub(super) fn keytab_of(module: &LoginModule) -> Result<Option<String>, String> {
    match (is_on(module, "useKeyTab"), option(module, "keyTab")) {
        (true, Some(keytab)) => Ok(Some(keytab_path(&keytab).to_owned())),
        (true, None) => Err("useKeyTab=true needs keyTab=\"FILE\"".to_owned()),
        (false, _) => Ok(None),
    }
}

/// Java and the library both allow `FILE:` before a path.
pub(super) fn keytab_path(text: &str) -> &str {
    match text.split_at_checked("file:".len()) {
        Some((kind, path)) if kind.eq_ignore_ascii_case("file:") => path,
        _ => text,
    }
}

/// The library's name for a keytab. Checks the file first, since the library reports every fault
/// of it as a missing key.
pub(super) fn checked_keytab(path: &str) -> Result<String, String> {
    let mut head = Vec::new();
    let read = File::open(path).and_then(|file| file.take(1).read_to_end(&mut head));
    read.map_err(|error| format!("cannot read the keytab {path}: {error}"))?;
    if head != [KEYTAB_MAGIC] {
        return Err(format!("{path} is not a keytab; kadmin's ktadd and ktpass write one"));
    }
    Ok(format!("FILE:{path}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jaas;

    fn key(options: &str) -> Result<ServiceKey, String> {
        let text = format!("a.B required keyTab=other; {KRB5_MODULE} required {options};");
        ServiceKey::of(&krb5_module_in(&jaas::tokens(&text).unwrap()).unwrap())
    }

    #[test]
    fn a_server_needs_a_keytab_and_a_principal_with_a_host() {
        let found = key(r#"useKeyTab=TRUE keyTab="FILE:/k" principal="kafka/h@R""#).unwrap();
        assert_eq!((found.keytab.as_str(), found.service()), ("/k", "kafka"));
        let any = key(r#"useKeyTab=true keyTab="/k" principal="kafka/*""#).unwrap();
        assert_eq!((any.principal.as_str(), any.service()), ("kafka/*", "kafka"));
        for lacking in [
            r#"keyTab="/k" principal="kafka/h@R""#,
            r#"useKeyTab=true principal="kafka/h@R""#,
            r#"useKeyTab=true keyTab="/k" principal="*""#,
            "useTicketCache=true",
        ] {
            assert!(key(lacking).unwrap_err().contains("keyTab="), "{lacking}");
        }
    }
}
