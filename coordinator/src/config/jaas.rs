//! Parses the part of a JAAS file that ZooKeeper's server uses: the users in its `Server` section,
//! or the keytab of its `Krb5LoginModule`.
//! `zookeeper.jaas.file` names the file; ZooKeeper clients log in as these users with SASL.
//!
//! ```text
//! Server {
//!     org.apache.zookeeper.server.auth.DigestLoginModule required
//!     user_alice="her password";
//! };
//! ```

use std::collections::BTreeMap;

use ottla_common::config::Secret;
use ottla_common::jaas::{self, Token};
use ottla_common::kerberos::{KRB5_MODULE, ServiceKey, krb5_module_in};

/// The users in the section `Server` and their passwords. `None` if the file has no such section.
/// Any word of the file may be a password, so an error quotes none but a login module's name.
pub(crate) fn server_users(text: &str) -> Result<Option<BTreeMap<String, Secret>>, String> {
    server_section(text)?.map(|section| users(&section)).transpose()
}

/// The principal and the keytab in the section `Server`, if that has a `Krb5LoginModule`.
pub(crate) fn server_key(text: &str) -> Result<Option<ServiceKey>, String> {
    let module = server_section(text)?.and_then(|section| krb5_module_in(&section));
    module.as_ref().map(ServiceKey::of).transpose()
}

fn server_section(text: &str) -> Result<Option<Vec<Token>>, String> {
    let mut tokens = jaas::tokens(text)?.into_iter().peekable();
    let mut number = 0;
    while let Some(name) = tokens.next() {
        number += 1;
        if tokens.next() != Some(Token::Sign('{')) {
            return Err(format!("expected {{ behind the name of section {number}"));
        }
        let section: Vec<Token> =
            tokens.by_ref().take_while(|it| *it != Token::Sign('}')).collect();
        tokens.next_if_eq(&Token::Sign(';'));
        if matches!(name, Token::Text(name) if name == "Server") {
            return Ok(Some(section));
        }
    }
    Ok(None)
}

fn users(section: &[Token]) -> Result<BTreeMap<String, Secret>, String> {
    let module = match section.first() {
        Some(Token::Text(module)) if module.ends_with("Module") => module,
        _ => return Err("the section Server names no login module".to_owned()),
    };
    if !module.ends_with("DigestLoginModule") && module != KRB5_MODULE {
        return Err(format!(
            "the login module {module} is not offered, only DigestLoginModule and {KRB5_MODULE}"
        ));
    }
    let mut users = BTreeMap::new();
    for triple in section.windows(3) {
        if let [Token::Text(name), Token::Sign('='), Token::Text(password)] = triple
            && let Some(user) = name.strip_prefix("user_")
        {
            users.insert(user.to_owned(), Secret::new(password.clone()));
        }
    }
    Ok(users)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_users_of_the_section_server_are_read() {
        let text = "// comment\nClient { a.B required x=\"y\"; };\nServer {\n \
            org.apache.zookeeper.server.auth.DigestLoginModule required\n \
            user_super=\"super_secret\" # more\n user_bob=\"a \\\"b\\\" ;{}\";\n};";
        let users = server_users(text).unwrap().unwrap();
        let users: Vec<_> = users.iter().map(|(name, pw)| (name.as_str(), pw.expose())).collect();
        assert_eq!(users, [("bob", "a \"b\" ;{}"), ("super", "super_secret")]);
        assert!(server_users("").unwrap().is_none());
        assert!(server_users("Client { a.B required; };").unwrap().is_none());
    }

    #[test]
    fn a_password_is_neither_syntax_nor_part_of_an_error() {
        let text = r#"Server { DigestLoginModule required user_a="}" user_b="="; };"#;
        assert_eq!(server_users(text).unwrap().unwrap().len(), 2);
        for broken in ["Client { M required password=ab}hush; };", "Server { hush; };"] {
            assert!(!server_users(broken).unwrap_err().contains("hush"), "{broken}");
        }
    }

    #[test]
    fn what_is_not_offered_or_broken_is_told() {
        let kerberos = "Server { com.sun.security.auth.module.Krb5LoginModule required; };";
        assert!(server_key(kerberos).unwrap_err().contains("keyTab"));
        assert!(server_users("Server { a.LdapModule required; };").unwrap_err().contains("Ldap"));
        assert!(server_users("Server { a \"b").is_err());
        assert!(server_users("Server a").is_err());
    }
}
