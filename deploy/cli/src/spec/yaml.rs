//! Reads YAML into a tree that knows its lines. Scalars stay the text that was written, so that the
//! topic `007` is not the number 7.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};

use super::{Line, Mistake};

/// No valid file nests nearly as deep. It bounds the recursion.
const DEPTH_MAX: usize = 16;

/// Aliases share their content, so they cannot blow up the tree.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub line: Line,
    content: Content,
}

#[derive(Clone, Debug)]
enum Content {
    Null,
    Text(Rc<str>),
    List(Rc<[Node]>),
    Map(Rc<[Field]>),
}

/// An entry of a mapping.
#[derive(Clone, Debug)]
pub(super) struct Field {
    pub key: String,
    pub line: Line,
    value: Node,
}

/// The only document of a text; `None` if it is empty.
pub(super) fn document(text: &str) -> Result<Option<Node>, Mistake> {
    check_characters(text)?;
    let mut reader = Reader { parser: Parser::new_from_str(text), anchors: BTreeMap::new() };
    let mut found = None;
    loop {
        match reader.event()? {
            (Event::StreamEnd, _) => return Ok(found),
            (Event::DocumentStart(_), _) => {
                let Some(node) = reader.node(0)?.filter(|node| !node.is_null()) else { continue };
                if found.is_some() {
                    let cause = "a second document begins; join them, or use two files";
                    return Err(Mistake::new(node.line, cause));
                }
                found = Some(node);
            }
            _ => {}
        }
    }
}

/// Refuses what web pages and word processors put in place of spaces and quotation marks. YAML
/// would take it as a part of a name. Within quotes and comments it is left alone.
fn check_characters(text: &str) -> Result<(), Mistake> {
    for (line, content) in (1..).zip(text.lines()) {
        for found in content.chars().take_while(|c| !"#\"'".contains(*c)) {
            let (what, instead) = match found {
                '‘' | '’' | '“' | '”' | '„' => {
                    ("a typographic quotation mark", "a straight one")
                }
                '\u{200b}' | '\u{feff}' => ("an invisible character", "nothing"),
                _ if found.is_whitespace() && !found.is_ascii() => ("a special space", "a space"),
                _ => continue,
            };
            let cause = format!("{what} (U+{:04X}); write {instead} instead", u32::from(found));
            return Err(Mistake::new(line, cause));
        }
    }
    Ok(())
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, Content>,
}

impl<'a> Reader<'a> {
    fn event(&mut self) -> Result<(Event<'a>, Line), Mistake> {
        match self.parser.next() {
            Some(Ok((event, span))) => Ok((event, span.start.line())),
            Some(Err(error)) => {
                // A star is the usual name for "all" in ACLs, and begins an alias in YAML.
                let hint = if error.info().contains("alias") { "; write * as \"*\"" } else { "" };
                let cause = format!("invalid YAML: {}{hint}", error.info());
                Err(Mistake::new(error.marker().line(), cause))
            }
            None => Ok((Event::StreamEnd, 0)),
        }
    }

    /// `None` at the end of a list or mapping.
    fn node(&mut self, depth: usize) -> Result<Option<Node>, Mistake> {
        let (event, line) = self.event()?;
        if depth > DEPTH_MAX {
            return Err(Mistake::new(line, "nested too deeply"));
        }
        let (content, anchor, tag) = match event {
            Event::Scalar(text, style, anchor, tag) => {
                let is_plain = style == ScalarStyle::Plain && tag.is_none();
                let is_null = is_plain && ["", "~", "null", "Null", "NULL"].contains(&&*text);
                (if is_null { Content::Null } else { Content::Text(text.into()) }, anchor, tag)
            }
            Event::SequenceStart(anchor, tag) => {
                let mut items = Vec::new();
                while let Some(item) = self.node(depth + 1)? {
                    items.push(item);
                }
                (Content::List(items.into()), anchor, tag)
            }
            Event::MappingStart(anchor, tag) => (self.mapping(depth + 1)?, anchor, tag),
            Event::Alias(anchor) => {
                let own = || Mistake::new(line, "an alias stands within its own anchor");
                (self.anchors.get(&anchor).cloned().ok_or_else(own)?, 0, None)
            }
            _ => return Ok(None),
        };
        if let Some(tag) = tag.filter(|tag| !tag.is_yaml_core_schema() || tag.suffix == "binary") {
            return Err(Mistake::new(line, format!("the YAML tag {tag} is not supported")));
        }
        if anchor != 0 {
            self.anchors.insert(anchor, content.clone());
        }
        Ok(Some(Node { line, content }))
    }

    fn mapping(&mut self, depth: usize) -> Result<Content, Mistake> {
        let (mut fields, mut merged, mut keys) = (Vec::new(), Vec::new(), BTreeSet::new());
        while let Some(Node { line, content }) = self.node(depth)? {
            let Content::Text(key) = content else {
                return Err(Mistake::new(line, "expected a name before the colon; quote it"));
            };
            let value = self.node(depth)?.unwrap_or(Node { line, content: Content::Null });
            let field = Field { key: key.to_string(), line, value };
            if field.key == "<<" {
                merged.extend(field.items());
            } else if keys.insert(field.key.clone()) {
                fields.push(field);
            } else {
                return Err(Mistake::new(line, format!("{key:?} is given twice")));
            }
        }
        for source in merged {
            let inherited = source.fields("what << merges")?.iter();
            fields.extend(inherited.filter(|field| keys.insert(field.key.clone())).cloned());
        }
        Ok(Content::Map(fields.into()))
    }
}

impl Node {
    fn is_null(&self) -> bool {
        matches!(self.content, Content::Null)
    }

    fn unexpected(&self, what: &str, expected: &str) -> Mistake {
        let found = match &self.content {
            Content::Null => "nothing".to_owned(),
            Content::Text(text) => format!("{:?}", text.chars().take(40).collect::<String>()),
            Content::List(_) => "a list".to_owned(),
            Content::Map(_) => "lines of \"key: value\"".to_owned(),
        };
        Mistake::new(self.line, format!("{what}: expected {expected}, found {found}"))
    }

    /// The entries of a mapping. `what` names it in a message.
    pub(super) fn fields(&self, what: &str) -> Result<&[Field], Mistake> {
        match &self.content {
            Content::Map(fields) => Ok(fields),
            Content::Null => Ok(&[]),
            _ => Err(self.unexpected(what, "lines of \"key: value\"")),
        }
    }

    fn text(&self, what: &str) -> Result<&str, Mistake> {
        match &self.content {
            Content::Text(text) => Ok(text),
            _ => Err(self.unexpected(what, "a value")),
        }
    }
}

impl Field {
    /// The key without case and separators, so that `replicationFactor` is `replication-factor`.
    pub(super) fn name(&self) -> String {
        self.key.replace(['-', '_', '.', ' '], "").to_lowercase()
    }

    pub(super) fn mistake(&self, cause: impl std::fmt::Display) -> Mistake {
        Mistake::new(self.line, format!("{}: {cause}", self.key))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.value.is_null()
    }

    pub(super) fn fields(&self) -> Result<&[Field], Mistake> {
        self.value.fields(&self.key)
    }

    pub(super) fn list(&self) -> Result<&[Node], Mistake> {
        match &self.value.content {
            Content::List(items) => Ok(items),
            _ => Err(self.value.unexpected(&self.key, "a list, with \"- \" before each entry")),
        }
    }

    pub(super) fn text(&self) -> Result<&str, Mistake> {
        // The parser places a missing value on the next line.
        if self.is_empty() {
            return Err(self.mistake("the value is missing"));
        }
        self.value.text(&self.key)
    }

    /// One value, or a list of them.
    pub(super) fn texts(&self) -> Result<Vec<&str>, Mistake> {
        match &self.value.content {
            Content::List(items) => items.iter().map(|item| item.text(&self.key)).collect(),
            _ => Ok(vec![self.text()?]),
        }
    }

    pub(super) fn flag(&self) -> Result<bool, Mistake> {
        match self.text()?.to_lowercase().as_str() {
            "true" | "yes" | "on" => Ok(true),
            "false" | "no" | "off" => Ok(false),
            _ => Err(self.value.unexpected(&self.key, "true or false")),
        }
    }

    fn items(&self) -> Vec<Node> {
        self.list().map_or_else(|_| vec![self.value.clone()], <[Node]>::to_vec)
    }
}
