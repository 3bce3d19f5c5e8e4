//! Reads as much of SQL as `ottla sql` needs: where statements end, and the names that stand where
//! SQL has a table.

use std::ops::Range;

/// A table follows these words.
const BEFORE_TABLE: [&str; 10] =
    ["copy", "desc", "describe", "from", "join", "pivot", "show", "summarize", "table", "unpivot"];

/// These end the list of tables after `FROM`.
const AFTER_TABLES: [&str; 12] = [
    "except",
    "group",
    "having",
    "intersect",
    "limit",
    "order",
    "qualify",
    "select",
    "union",
    "where",
    "window",
    "with",
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Token<'a> {
    /// With its dots and dashes.
    Word(&'a str),
    Quoted(&'a str),
    Mark(char),
    /// A line for DuckDB's shell, such as `.mode box`.
    Command,
}

impl Token<'_> {
    fn is_among(self, words: &[&str]) -> bool {
        matches!(self, Token::Word(own) if words.iter().any(|word| word.eq_ignore_ascii_case(own)))
    }
}

/// The text of one or more statements.
pub struct Statements<'a> {
    text: &'a str,
    tokens: Vec<Token<'a>>,
    /// Of the last statement, without the comments around it and the semicolon.
    last: Option<Range<usize>>,
    commands: Vec<Range<usize>>,
}

impl<'a> Statements<'a> {
    pub fn new(text: &'a str) -> Self {
        let (mut tokens, mut last, mut rest) = (Vec::new(), None::<Range<usize>>, text);
        let mut commands = Vec::new();
        loop {
            rest = after_comments(rest);
            let start = text.len() - rest.len();
            let is_first = matches!(tokens.last(), None | Some(Token::Mark(';') | Token::Command));
            if is_first && rest.starts_with('#') {
                // A comment of DuckDB's shell.
                rest = rest.split_once('\n').map_or("", |(_, after)| after);
                continue;
            }
            let Some((token, after)) = next_token(rest, is_first) else { break };
            rest = after;
            if token == Token::Command {
                commands.push(start..text.len() - rest.len());
            } else if token != Token::Mark(';') {
                let start = last.filter(|_| !is_first).map_or(start, |last| last.start);
                last = Some(start..text.len() - rest.len());
            }
            tokens.push(token);
        }
        Self { text, tokens, last, commands }
    }

    /// Whether there are only comments.
    pub fn is_empty(&self) -> bool {
        self.tokens.iter().all(|token| *token == Token::Mark(';'))
    }

    /// What comes before the last statement, and that statement.
    pub fn split_last(&self) -> Option<(&'a str, &'a str)> {
        self.last.clone().map(|last| (&self.text[..last.start], &self.text[last]))
    }

    /// The text with each command of DuckDB's shell replaced.
    pub fn with_commands(&self, mut replaced: impl FnMut(&str) -> String) -> String {
        let (mut text, mut copied) = (String::new(), 0);
        for command in &self.commands {
            text += &self.text[copied..command.start];
            text += &replaced(&self.text[command.clone()]);
            copied = command.end;
        }
        text + &self.text[copied..]
    }

    /// Whether all that they print is the rows of results.
    pub fn print_only_results(&self) -> bool {
        let is_other = |it: &Token<'_>| *it == Token::Command || it.is_among(&["copy", "explain"]);
        !self.tokens.iter().any(is_other)
    }

    /// Whether they use a column of this name.
    pub fn name(&self, column: &str) -> bool {
        self.tokens.iter().any(|token| match token {
            Token::Word(name) | Token::Quoted(name) => {
                name.split('.').any(|part| part.eq_ignore_ascii_case(column))
            }
            Token::Mark(_) | Token::Command => false,
        })
    }

    /// Those of `topics` that they read. Like DuckDB it ignores case. Other tables are left to
    /// DuckDB, which may know them.
    pub fn topics(&self, topics: &[String]) -> Result<Vec<String>, String> {
        let mut found: Vec<String> = Vec::new();
        for (mut name, is_quoted) in self.tables() {
            if !is_quoted && !topics.iter().any(|topic| topic.eq_ignore_ascii_case(name)) {
                name = without_schema(name);
            }
            let similar = || topics.iter().filter(|topic| topic.eq_ignore_ascii_case(name));
            let topic = match similar().find(|topic| *topic == name) {
                None if similar().count() > 1 => {
                    return Err(format!(
                        "several topics are named like {name}; write it in its case"
                    ));
                }
                exact => exact.or(similar().next()),
            };
            let Some(topic) = topic.filter(|topic| !found.contains(topic)) else { continue };
            if !is_quoted && (name.contains(['.', '-']) || name.starts_with(char::is_numeric)) {
                return Err(format!("SQL needs double quotes around this topic: \"{topic}\""));
            }
            found.push(topic.clone());
        }
        Ok(found)
    }

    /// Each name with whether it is quoted.
    fn tables(&self) -> Vec<(&'a str, bool)> {
        // For each open parenthesis, whether a comma was followed by a table outside of it.
        let (mut names, mut outer) = (Vec::new(), Vec::new());
        let (mut is_in_list, mut expects_table) = (false, false);
        let ends = |token| matches!(token, None | Some(Token::Mark(';') | Token::Command));
        for (index, token) in self.tokens.iter().copied().enumerate() {
            let before = index.checked_sub(1).and_then(|index| self.tokens.get(index).copied());
            let after = self.tokens.get(index + 1).copied();
            // A name alone is a statement that shows its table.
            let is_table = std::mem::take(&mut expects_table) || ends(before) && ends(after);
            match token {
                _ if token.is_among(&BEFORE_TABLE) => {
                    // `IS DISTINCT FROM` compares values.
                    expects_table = !before.is_some_and(|it| it.is_among(&["distinct"]));
                    is_in_list |= expects_table && token.is_among(&["from"]);
                }
                _ if token.is_among(&AFTER_TABLES) => is_in_list = false,
                Token::Mark(';') | Token::Command => is_in_list = false,
                // An alias or a schema comes before the table.
                Token::Mark(':' | '.') => expects_table = is_table,
                Token::Word(_) | Token::Quoted(_)
                    if matches!(after, Some(Token::Mark(':' | '.'))) =>
                {
                    expects_table = is_table;
                }
                Token::Word(name) if name.ends_with('.') => expects_table = is_table,
                Token::Word(name) if is_table => names.push((name, false)),
                Token::Quoted(name) if is_table => names.push((name, true)),
                Token::Mark(',') => expects_table = is_in_list,
                Token::Mark('(' | '[' | '{') => {
                    outer.push(is_in_list);
                    (is_in_list, expects_table) = (is_table, is_table);
                }
                Token::Mark(')' | ']' | '}') => is_in_list = outer.pop().unwrap_or(false),
                _ => {}
            }
        }
        names
    }
}

fn without_schema(name: &str) -> &str {
    let split = name.split_once('.').filter(|(schema, _)| schema.eq_ignore_ascii_case("main"));
    split.map_or(name, |(_, name)| name)
}

/// Block comments nest. One without an end stays, so that DuckDB complains of it.
fn after_comments(text: &str) -> &str {
    let mut text = text.trim_start();
    loop {
        if text.starts_with("--") {
            text = text.split_once(['\n', '\r']).map_or("", |(_, after)| after).trim_start();
            continue;
        }
        let (mut rest, mut depth) = (text.as_bytes(), 0);
        while depth > 0 || rest.len() == text.len() {
            (rest, depth) = match rest {
                [b'/', b'*', after @ ..] => (after, depth + 1),
                [b'*', b'/', after @ ..] if depth > 0 => (after, depth - 1),
                [_, after @ ..] if depth > 0 => (after, depth),
                _ => return text,
            };
        }
        text = text[text.len() - rest.len()..].trim_start();
    }
}

/// Returns the text after the token too. A string without an end takes all that is left.
fn next_token(text: &str, is_first: bool) -> Option<(Token<'_>, &str)> {
    let first = text.chars().next()?;
    let after = &text[first.len_utf8()..];
    let is_letter = |c: char| c.is_alphanumeric() || c == '_';
    let quoted = |start: usize, end: &str| {
        let (name, after) = text[start..].split_once(end).unwrap_or_default();
        (Token::Quoted(name), after)
    };
    Some(match first {
        '.' if is_first => (Token::Command, after.split_once('\n').map_or("", |(_, after)| after)),
        // A doubled quote reads as two strings, which does no harm here.
        '"' | '\'' => quoted(1, &text[..1]),
        '$' if after.trim_start_matches(is_letter).starts_with('$') => {
            let length = text.len() - after.trim_start_matches(is_letter).len() + 1;
            quoted(length, &text[..length])
        }
        'e' | 'E' if after.starts_with('\'') => {
            let mut is_escaped = false;
            let is_end = |c: char| {
                let is_end = c == '\'' && !is_escaped;
                is_escaped = c == '\\' && !is_escaped;
                is_end
            };
            let (name, after) = after[1..].split_once(is_end).unwrap_or_default();
            (Token::Quoted(name), after)
        }
        _ if is_letter(first) => {
            let length = text.find(|c: char| !is_letter(c) && !".-$".contains(c));
            let word = &text[..length.unwrap_or(text.len())];
            let (word, after) = text.split_at(word.find("--").unwrap_or(word.len()));
            (Token::Word(word), after)
        }
        mark => (Token::Mark(mark), after),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_in_the_place_of_a_table_are_topics() {
        let topics = ["a", "b", "c", "x.y-z", "Twin", "TWIN"].map(str::to_owned);
        let found =
            |statement| Statements::new(statement).topics(&topics).map(|names| names.join(" "));
        for (statement, expected) in [
            ("select b, c from a order by b, c", "a"),
            ("FROM A x JOIN \"x.y-z\" USING (b, c), b", "a x.y-z b"),
            ("with w as (select 1, c from b) select * from w, (a join a on true)", "b a"),
            ("select 'from b' /* from c */ from a-- from b\n where 1 is distinct from c", "a"),
            ("summarize b; select 1, c; copy Twin to 'c'", "b Twin"),
            ("select * from read_csv('c'), unknown", ""),
            ("desc a; show b; c", "a b c"),
            ("from c: a, main.b, main.\"x.y-z\" select {c: 1, Twin: c::int}", "a b x.y-z"),
            ("select $$it's$$, $x$ $$ from c $x$, e'it\\'s', $1 from a", "a"),
            ("# it's\n.print it's\n/* /* */ from c */ from a -- it's\r, b", "a b"),
        ] {
            assert_eq!(found(statement).as_deref(), Ok(expected), "{statement}");
        }
        assert!(found("from x.y-z").unwrap_err().ends_with("\"x.y-z\""));
        assert!(found("from twin").is_err());
    }

    #[test]
    fn a_line_inside_a_statement_is_no_command() {
        let text = ".timer on\nselect name\n.upper(), '\n.NET';\n.mode box";
        let expected = "select name\n.upper(), '\n.NET';\n";
        assert_eq!(Statements::new(text).with_commands(|_| String::new()), expected);
    }

    #[test]
    fn the_last_statement_is_found_between_comments() {
        let split = |text| Statements::new(text).split_last();
        assert_eq!(split("from t; -- all"), Some(("", "from t")));
        assert_eq!(
            split("set a=1; /* ; */ select ';'; ;"),
            Some(("set a=1; /* ; */ ", "select ';'"))
        );
        assert!(Statements::new("-- nothing\n;").is_empty() && split("-- nothing").is_none());
        assert!(!Statements::new("/* open").is_empty());
    }
}
