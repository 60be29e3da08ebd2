//! Reads YAML into a tree in which every scalar keeps its spelling and its line.
//!
//! The library's own tree would turn `010` into a number, and copies the targets of aliases without a limit. This
//! module therefore builds on its event parser. Errors start with a line number, and never quote a value.

#[cfg(test)]
mod tests;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::str::Chars;

use connect_config::names::printable;
use yaml_rust2::parser::{Event, Parser, Tag};
use yaml_rust2::scanner::TScalarStyle;

pub use write::{entry, is_boolean_or_null};

/// How deep lists and mappings may be nested, also through aliases.
const DEPTH_MAX: usize = 64;

/// The total size of what the aliases of one file may stand for.
const EXPANSION_BYTES_MAX: usize = 64 << 20;

/// What a node counts towards that size, in addition to its text.
const NODE_BYTES: usize = 64;

const STANDARD_TAG_PREFIX: &str = "tag:yaml.org,2002:";
const MERGE_KEY: &str = "<<";

const TEMPLATE_REMEDY: &str = "render it first, as in `helm template CHART | connect-node diff -`";

pub struct Node {
    pub line: usize,
    pub value: Value,
    pub has_anchor: bool,
    /// The number of levels, including this one.
    height: usize,
    /// The size with all aliases expanded.
    bytes: usize,
}

pub enum Value {
    /// A plain scalar has no quotes, so other programs may take it for a number, a boolean or null.
    Scalar {
        text: String,
        is_plain: bool,
    },
    List(Vec<Rc<Node>>),
    /// The keys are distinct, and merge keys are resolved.
    Map(Vec<Entry>),
}

#[derive(Clone)]
pub struct Entry {
    pub key: Rc<str>,
    pub line: usize,
    pub value: Rc<Node>,
}

impl Entry {
    /// Prefixes a message with the line and the key.
    pub fn describe(&self, message: &str) -> String {
        let key = if &*self.key == MERGE_KEY { MERGE_KEY.into() } else { printable(&self.key, None) };
        format!("line {}: {key} {message}", self.line)
    }
}

impl Node {
    fn new(line: usize, value: Value, has_anchor: bool) -> Node {
        let text_bytes = match &value {
            Value::Scalar { text, .. } => text.len(),
            Value::List(_) => 0,
            Value::Map(entries) => entries.iter().map(|entry| entry.key.len()).sum(),
        };

        let mut node = Node { line, value, has_anchor, height: 1, bytes: 0 };
        node.height += node.children().iter().map(|child| child.height).max().unwrap_or(0);
        node.bytes = NODE_BYTES + text_bytes + node.children().iter().map(|child| child.bytes).sum::<usize>();
        node
    }

    pub fn is_null(&self) -> bool {
        let is_null = |text: &str| matches!(text, "" | "~" | "null" | "Null" | "NULL");
        matches!(&self.value, Value::Scalar { text, is_plain: true } if is_null(text))
    }

    /// Returns the text of a scalar that is not null.
    pub fn text(&self) -> Option<&str> {
        match &self.value {
            Value::Scalar { text, .. } if !self.is_null() => Some(text),
            _ => None,
        }
    }

    /// Returns the entries of a mapping. Other nodes have none.
    pub fn entries(&self) -> &[Entry] {
        match &self.value {
            Value::Map(entries) => entries,
            _ => &[],
        }
    }

    pub fn entry(&self, key: &str) -> Option<&Entry> {
        self.entries().iter().find(|entry| &*entry.key == key)
    }

    /// Follows a path of keys through nested mappings.
    pub fn at(&self, path: &[&str]) -> Option<&Node> {
        path.iter().try_fold(self, |node, key| Some(&*node.entry(key)?.value))
    }

    pub fn text_at(&self, path: &[&str]) -> Option<&str> {
        self.at(path)?.text()
    }

    /// Returns the elements of a list, or the values of a mapping.
    pub fn children(&self) -> Vec<&Node> {
        match &self.value {
            Value::Scalar { .. } => Vec::new(),
            Value::List(elements) => elements.iter().map(Rc::as_ref).collect(),
            Value::Map(entries) => entries.iter().map(|entry| &*entry.value).collect(),
        }
    }
}

/// Parses all documents of a file, and omits the empty ones.
pub fn parse(text: &str) -> Result<Vec<Rc<Node>>, String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    check_lines(&text)?;

    let parser = Parser::new_from_str(&text);
    let mut reader = Reader { text: &text, parser, anchors: BTreeMap::new(), expanded_bytes: 0 };
    let mut documents = Vec::new();
    loop {
        match reader.next()? {
            (Event::StreamEnd, _) => break,
            (Event::StreamStart | Event::DocumentStart, _) => {}
            (Event::DocumentEnd, _) => reader.anchors.clear(),
            (event, line) => documents.push(reader.node(event, line, 1)?),
        }
    }

    documents.retain(|document| !document.is_null());
    Ok(documents)
}

/// Rejects what the parser would accept with another meaning than the author's.
fn check_lines(text: &str) -> Result<(), String> {
    for (number, line) in (1..).zip(text.lines()) {
        // The parser takes a zero byte for the end of the file.
        if line.contains(|it: char| it.is_ascii_control() && it != '\t') {
            return Err(format!(
                "line {number}: there is a control character; remove it, or escape it as in \"\\x1b\""
            ));
        }
        if !line.trim_start().starts_with('#') && has_helm_action(line) {
            return Err(format!("line {number}: this is a Helm template; {TEMPLATE_REMEDY}"));
        }
    }
    Ok(())
}

/// Recognizes Helm's actions, but not the placeholders that some connectors have, such as `{{topic}}`.
fn has_helm_action(text: &str) -> bool {
    let mut actions = text.split("{{").skip(1).map(|rest| rest.split("}}").next().unwrap_or(rest));
    actions.any(|action| [".Values", ".Release", ".Chart", "include \""].iter().any(|word| action.contains(word)))
}

struct Reader<'a> {
    text: &'a str,
    parser: Parser<Chars<'a>>,
    anchors: BTreeMap<usize, Rc<Node>>,
    expanded_bytes: usize,
}

impl Reader<'_> {
    /// Returns the next event and its line.
    fn next(&mut self) -> Result<(Event, usize), String> {
        match self.parser.next_token() {
            Ok((event, marker)) => Ok((event, marker.line())),
            Err(error) => Err(self.syntax_error(error.marker().line(), error.info())),
        }
    }

    fn syntax_error(&self, line: usize, cause: &str) -> String {
        // The parser reads such a space as text, and fails only in a later line.
        let mut earlier = (1..=line).zip(self.text.lines()).filter(|(_, source)| !source.trim_start().starts_with('#'));
        if let Some(error) = earlier.find_map(|(line, source)| Some(space_error(line, false_separator(source)?))) {
            return format!("{error}. Line {line} is invalid YAML: {cause}");
        }

        let source = self.text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
        let is_action =
            |line: &str| line.trim_start().starts_with("{{") || line.contains(": {{") || line.contains("{%");
        let remedy = if self.text.lines().take(line).any(is_action) {
            format!("quote a value that starts with {{{{, or if this is a template, {TEMPLATE_REMEDY}")
        } else if source.contains(['\t', '\u{a0}']) {
            "use spaces instead of tabs and no-break spaces".to_owned()
        } else {
            "check the indentation, and put values with special characters in single quotes".to_owned()
        };
        format!("line {line}: invalid YAML: {cause}; {remedy}")
    }

    /// Reads the node that starts with `event`.
    fn node(&mut self, event: Event, line: usize, depth: usize) -> Result<Rc<Node>, String> {
        check_depth(depth, line)?;

        let (value, anchor, tag) = match event {
            Event::Alias(anchor) => return self.alias(anchor, line, depth),
            Event::Scalar(text, style, anchor, tag) => {
                if let Some(space) = false_separator(&text).filter(|_| style == TScalarStyle::Plain) {
                    return Err(space_error(line, space));
                }

                let is_string = tag.as_ref().is_some_and(|tag| tag.suffix == "str");
                (Value::Scalar { text, is_plain: style == TScalarStyle::Plain && !is_string }, anchor, tag)
            }
            Event::SequenceStart(anchor, tag) => (self.list(depth)?, anchor, tag),
            Event::MappingStart(anchor, tag) => (self.map(depth)?, anchor, tag),
            _ => return Err(self.syntax_error(line, "a value is missing")),
        };
        if tag.is_some_and(|tag| !is_supported(&tag)) {
            return Err(format!("line {line}: this tag is not supported; if the ! is part of the value, add quotes"));
        }

        // The parser numbers anchors from 1.
        let node = Rc::new(Node::new(line, value, anchor > 0));
        if node.has_anchor {
            self.anchors.insert(anchor, node.clone());
        }
        Ok(node)
    }

    fn alias(&mut self, anchor: usize, line: usize, depth: usize) -> Result<Rc<Node>, String> {
        let Some(node) = self.anchors.get(&anchor) else {
            return Err(format!("line {line}: an alias must follow the end of its anchor, in the same document"));
        };
        check_depth(depth + node.height - 1, line)?;

        self.expanded_bytes += node.bytes;
        if self.expanded_bytes > EXPANSION_BYTES_MAX {
            let limit = EXPANSION_BYTES_MAX >> 20;
            return Err(format!("line {line}: the aliases stand for more than {limit} MiB; use fewer of them"));
        }
        Ok(node.clone())
    }

    fn list(&mut self, depth: usize) -> Result<Value, String> {
        let mut elements = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd, _) => return Ok(Value::List(elements)),
                (event, line) => elements.push(self.node(event, line, depth + 1)?),
            }
        }
    }

    fn map(&mut self, depth: usize) -> Result<Value, String> {
        let (mut entries, mut merged, mut lines) = (Vec::new(), Vec::new(), BTreeMap::new());
        loop {
            let (event, line) = self.next()?;
            if event == Event::MappingEnd {
                return Ok(Value::Map(without_overridden(entries, merged)));
            }

            let key = self.node(event, line, depth + 1)?;
            let Value::Scalar { text, is_plain } = &key.value else {
                return Err(self.syntax_error(line, "a key is a list or a mapping"));
            };
            if let Some(space) = text.chars().next_back().filter(|last| *is_plain && is_false_space(*last)) {
                return Err(space_error(line, space));
            }

            let (event, value_line) = self.next()?;
            let entry = Entry { key: text.as_str().into(), line, value: self.node(event, value_line, depth + 1)? };
            let is_merge = *is_plain && text == MERGE_KEY;
            if let Some(earlier) = lines.insert((entry.key.clone(), is_merge), line) {
                return Err(entry.describe(&format!("is also set on line {earlier}; remove one, or add a --- line")));
            }

            if is_merge {
                merged = entries_to_merge(&entry)?;
            } else {
                entries.push(entry);
            }
        }
    }
}

/// Returns whether a character looks like a space or like nothing, but is text to YAML. Web pages often have these.
fn is_false_space(character: char) -> bool {
    !character.is_ascii() && (character.is_whitespace() || matches!(character, '\u{200b}' | '\u{2060}' | '\u{feff}'))
}

/// Finds such a character where YAML needs a real space: in the indentation, after a dash, or after a key's colon.
fn false_separator(text: &str) -> Option<char> {
    let start = text.trim_start_matches([' ', '-']);
    let after_key = start.split_once(':').filter(|(key, _)| !key.contains(' ')).map_or("", |(_, rest)| rest);

    [start, after_key].into_iter().filter_map(|rest| rest.chars().next()).find(|first| is_false_space(*first))
}

fn space_error(line: usize, space: char) -> String {
    let name = if matches!(space, '\u{a0}' | '\u{202f}') { "a no-break space" } else { "an invisible character" };

    format!(
        "line {line}: there is {name} (U+{:04X}); replace it with an ordinary space, or quote the text if it is meant",
        u32::from(space)
    )
}

fn check_depth(depth: usize, line: usize) -> Result<(), String> {
    if depth > DEPTH_MAX { Err(format!("line {line}: the YAML is nested more than {DEPTH_MAX} deep")) } else { Ok(()) }
}

/// Returns whether a tag leaves the meaning of the text as it is, unlike `!!binary` or `!vault`.
fn is_supported(tag: &Tag) -> bool {
    tag.handle == STANDARD_TAG_PREFIX && ["str", "int", "float", "bool", "seq", "map", "merge"].contains(&&*tag.suffix)
}

fn entries_to_merge(merge: &Entry) -> Result<Vec<Entry>, String> {
    let sources =
        if matches!(merge.value.value, Value::List(_)) { merge.value.children() } else { vec![&*merge.value] };
    if sources.iter().any(|source| !matches!(source.value, Value::Map(_))) {
        return Err(merge.describe("takes a mapping or a list of mappings"));
    }
    Ok(sources.into_iter().flat_map(Node::entries).cloned().collect())
}

/// Combines a mapping's own entries with merged ones. Its own win, and then the earlier ones.
fn without_overridden(own: Vec<Entry>, merged: Vec<Entry>) -> Vec<Entry> {
    let mut keys = BTreeSet::new();
    own.into_iter().chain(merged).filter(|entry| keys.insert(entry.key.clone())).collect()
}
