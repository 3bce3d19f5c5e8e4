//! Parses JAAS text, in which Kafka and ZooKeeper keep user names and passwords: the value of
//! `sasl.jaas.config`, or a file with sections. For such a file this module only supplies the
//! tokens; the coordinator parses the sections. Module names are only compared; nothing is loaded.
//!
//! ```text
//! org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="her password";
//! ```
//!
//! Errors never quote the text, since any word in it may be a password.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use crate::config::Secret;

pub const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
pub const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
pub const OAUTHBEARER_MODULE: &str =
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";

const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// One entry of a JAAS text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginModule {
    /// The name of the Java class.
    pub class: String,
    pub options: BTreeMap<String, Secret>,
}

impl LoginModule {
    /// Parses the value of `sasl.jaas.config`, which has exactly one entry.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut tokens = tokens(text)?.into_iter();
        let module = Self::read(tokens.next(), &mut tokens)?;
        match tokens.next() {
            None => Ok(module),
            Some(_) => Err("expected only one login module, but text follows its ;".to_owned()),
        }
    }

    pub fn option(&self, name: &str) -> Option<&Secret> {
        self.options.get(name)
    }

    /// The users that options of the form `user_NAME="PASSWORD"` define.
    pub fn users(&self) -> BTreeMap<String, Secret> {
        let options = self.options.iter();
        options
            .filter_map(|(name, value)| Some((name.strip_prefix("user_")?.into(), value.clone())))
            .collect()
    }

    fn read(first: Option<Token>, rest: &mut impl Iterator<Item = Token>) -> Result<Self, String> {
        let Some(Token::Text(class)) = first else {
            return Err("expected the name of a login module".to_owned());
        };
        let is_flag = |word: &str| FLAGS.iter().any(|flag| flag.eq_ignore_ascii_case(word));
        if !matches!(rest.next(), Some(Token::Text(word)) if is_flag(&word)) {
            return Err("expected the word required after the login module".to_owned());
        }
        let mut options = BTreeMap::new();
        loop {
            let name = match rest.next() {
                Some(Token::Sign(';')) => return Ok(Self { class, options }),
                Some(Token::Text(name)) => name,
                _ => return Err("expected ; at the end of the login module".to_owned()),
            };
            let (Some(Token::Sign('=')), Some(Token::Text(value))) = (rest.next(), rest.next())
            else {
                return Err(format!(
                    "option {} is not of the form name=\"value\"",
                    options.len() + 1
                ));
            };
            options.insert(name, Secret::new(value));
        }
    }
}

/// Quotes a value for a JAAS text.
pub fn quoted(value: &str) -> String {
    let escaped = value.replace('\\', "\\\\").replace('"', "\\\"");
    // For Java, the end of a line also ends a quoted text.
    format!("\"{}\"", escaped.replace('\n', "\\n").replace('\r', "\\r"))
}

/// A piece of a JAAS text.
#[derive(PartialEq, Eq)]
pub enum Token {
    /// One of `{ } ; =` outside quotes.
    Sign(char),
    /// A word or a quoted string.
    Text(String),
}

/// Splits the text into tokens and drops its comments.
pub fn tokens(text: &str) -> Result<Vec<Token>, String> {
    let mut tokens = Vec::new();
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            c if c.is_whitespace() => {}
            '{' | '}' | ';' | '=' => tokens.push(Token::Sign(c)),
            '#' => while chars.next().is_some_and(|c| c != '\n') {},
            '/' if chars.peek() == Some(&'/') => while chars.next().is_some_and(|c| c != '\n') {},
            '/' if chars.peek() == Some(&'*') => {
                let mut last = ' ';
                for c in chars.by_ref().skip(1) {
                    if last == '*' && c == '/' {
                        break;
                    }
                    last = c;
                }
            }
            '"' | '\'' => tokens.push(Token::Text(read_quoted(&mut chars, c)?)),
            c => {
                let mut word = c.to_string();
                let ends = |c: &char| c.is_whitespace() || "{};=\"".contains(*c);
                // Unlike in Java, a word may be a path or a URL. A comment may still follow a flag.
                let is_flag = |word: &str| ["true", "false"].contains(&word);
                let begins_comment = |chars: &Peekable<Chars<'_>>| {
                    let mut ahead = chars.clone();
                    ahead.next() == Some('/') && matches!(ahead.next(), Some('/' | '*'))
                };
                while !(is_flag(&word) && begins_comment(&chars))
                    && let Some(c) = chars.next_if(|c| !ends(c))
                {
                    word.push(c);
                }
                tokens.push(Token::Text(word));
            }
        }
    }
    Ok(tokens)
}

/// Reads up to and including the closing `quote`.
fn read_quoted(chars: &mut Peekable<Chars<'_>>, quote: char) -> Result<String, String> {
    let mut text = String::new();
    loop {
        match chars.next().ok_or("a quoted text has no end")? {
            '\\' => text.extend(read_escaped(chars)),
            c if c == quote => return Ok(text),
            c => text.push(c),
        }
    }
}

/// Reads what follows a backslash, as Java's `StreamTokenizer` does, which parses JAAS text for
/// Kafka and ZooKeeper.
fn read_escaped(chars: &mut Peekable<Chars<'_>>) -> Option<char> {
    let first = chars.next()?;
    let Some(mut code) = first.to_digit(8) else {
        return Some(match first {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            other => other,
        });
    };
    // An octal number of at most 0o377.
    let more_digits = if first <= '3' { 2 } else { 1 };
    for _ in 0..more_digits {
        let Some(digit) = chars.next_if(|c| c.is_digit(8)) else { break };
        code = code * 8 + digit.to_digit(8)?;
    }
    char::from_u32(code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_and_users_are_read() {
        let password = r#"a "b" \ ;="#;
        let text = format!("a.B required\n username=u user_bob={} user_c=\";\";", quoted(password));
        let module = LoginModule::parse(&text).unwrap();
        assert_eq!(module.class, "a.B");
        assert_eq!(module.option("username").map(Secret::expose), Some("u"));
        let users = module.users();
        let users: Vec<_> = users.iter().map(|(name, pw)| (name.as_str(), pw.expose())).collect();
        assert_eq!(users, [("bob", password), ("c", ";")]);
    }

    #[test]
    fn quotes_and_escapes_are_javas() {
        let value = |text: &str| {
            let module = LoginModule::parse(&format!("a.B required p={text};")).unwrap();
            module.option("p").unwrap().expose().to_owned()
        };
        assert_eq!(
            [value("true// on\n"), value("true/* on */"), value("a//b")],
            ["true", "true", "a//b"]
        );
        assert_eq!(value(r#"'a "b" = c;'"#), r#"a "b" = c;"#);
        assert_eq!(value(r"'it\'s'"), "it's");
        assert_eq!(value(r#""it's""#), "it's");
        assert_eq!(value(r#""\t\n\q\\""#), "\t\nq\\");
        assert_eq!(value(r#""\1011\477\18""#), "A1'7\u{1}8");
        assert_eq!(quoted("a\nb"), r#""a\nb""#);
    }

    #[test]
    fn the_star_that_opens_a_comment_does_not_close_it() {
        assert!(tokens("/*/ word */").unwrap().is_empty());
    }

    #[test]
    fn errors_do_not_quote_the_text() {
        let broken = [
            "",
            "hush",
            "a hush;",
            "a required hush;",
            "a required b=\"hush",
            "a required b=hush",
            "a required; hush required;",
        ];
        for text in broken {
            assert!(!LoginModule::parse(text).unwrap_err().contains("hush"), "{text}");
        }
    }
}
