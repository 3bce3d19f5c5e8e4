//! Finds the topics that a statement reads: the names that stand where SQL has a table.

/// A table follows these words.
const BEFORE_TABLE: [&str; 8] =
    ["copy", "describe", "from", "join", "pivot", "summarize", "table", "unpivot"];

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

enum Token<'a> {
    /// With its dots and dashes.
    Word(&'a str),
    Quoted(&'a str),
    Mark(char),
}

/// Like DuckDB it ignores case. Other tables are left to DuckDB, which may know them.
pub fn topics_in(statement: &str, topics: &[String]) -> Result<Vec<String>, String> {
    let mut found: Vec<String> = Vec::new();
    for (name, is_quoted) in tables(statement) {
        let similar = || topics.iter().filter(|topic| topic.eq_ignore_ascii_case(name));
        let topic = match similar().find(|topic| *topic == name) {
            None if similar().count() > 1 => {
                return Err(format!("several topics are named like {name}; write it in its case"));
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
fn tables(mut rest: &str) -> Vec<(&str, bool)> {
    // For each open parenthesis, whether a comma was followed by a table outside of it.
    let (mut names, mut outer) = (Vec::new(), Vec::new());
    let (mut is_in_list, mut expects_table, mut follows_distinct) = (false, false, false);
    while let Some(token) = next_token(&mut rest) {
        let is_table = std::mem::take(&mut expects_table);
        let is_among =
            |word: &str, all: &[&str]| all.iter().any(|it| it.eq_ignore_ascii_case(word));
        match token {
            Token::Word(word) if is_among(word, &BEFORE_TABLE) => {
                // `IS DISTINCT FROM` compares values.
                expects_table = !follows_distinct;
                is_in_list |= expects_table && is_among(word, &["from"]);
            }
            Token::Word(word) if is_among(word, &AFTER_TABLES) => is_in_list = false,
            Token::Word(name) if is_table => names.push((name, false)),
            Token::Quoted(name) if is_table => names.push((name, true)),
            Token::Mark(',') => expects_table = is_in_list,
            Token::Mark(';') => is_in_list = false,
            Token::Mark('(' | '[') => {
                outer.push(is_in_list);
                (is_in_list, expects_table) = (is_table, is_table);
            }
            Token::Mark(')' | ']') => is_in_list = outer.pop().unwrap_or(false),
            _ => {}
        }
        follows_distinct = matches!(token, Token::Word(word) if is_among(word, &["distinct"]));
    }
    names
}

fn next_token<'a>(rest: &mut &'a str) -> Option<Token<'a>> {
    let mut text = rest.trim_start();
    while let Some((start, end)) =
        [("--", "\n"), ("/*", "*/")].into_iter().find(|(start, _)| text.starts_with(start))
    {
        text = text.strip_prefix(start)?.split_once(end)?.1.trim_start();
    }
    let first = text.chars().next()?;
    let after = text.strip_prefix(first)?;
    let (token, after) = match first {
        // A doubled quote reads as two strings, which does no harm here.
        '"' | '\'' => after.split_once(first).map(|(name, after)| (Token::Quoted(name), after))?,
        _ if first.is_alphanumeric() || first == '_' => {
            let length = text.find(|c: char| !c.is_alphanumeric() && !"_.-".contains(c));
            let word = text.split_at(length.unwrap_or(text.len())).0;
            let (word, after) = text.split_at(word.find("--").unwrap_or(word.len()));
            (Token::Word(word), after)
        }
        mark => (Token::Mark(mark), after),
    };
    *rest = after;
    Some(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_in_the_place_of_a_table_are_topics() {
        let topics = ["a", "b", "c", "x.y-z", "Twin", "TWIN"].map(str::to_owned);
        let found = |statement| topics_in(statement, &topics).map(|names| names.join(" "));
        for (statement, expected) in [
            ("select b, c from a order by b, c", "a"),
            ("FROM A x JOIN \"x.y-z\" USING (b, c), b", "a x.y-z b"),
            ("with w as (select 1, c from b) select * from w, (a join a on true)", "b a"),
            ("select 'from b' /* from c */ from a-- from b\n where 1 is distinct from c", "a"),
            ("summarize b; select 1, c; copy Twin to 'c'", "b Twin"),
            ("select * from read_csv('c'), unknown", ""),
        ] {
            assert_eq!(found(statement).as_deref(), Ok(expected), "{statement}");
        }
        assert!(found("from x.y-z").unwrap_err().ends_with("\"x.y-z\""));
        assert!(found("from twin").is_err());
    }
}
