//! Expands `topics.dir`, in which the HDFS sinks allow `${topic}` and groups of a regular expression, such as `${1}`.

use std::collections::HashMap;

use parking_lot::Mutex;
use regex::Regex;

use super::{Escaping, normalize};

/// Transformations can produce any number of topic names.
const MAX_CACHED_TOPICS: usize = 10_000;

/// The directory that contains the directory of a topic. It is empty for the root of the store.
#[derive(Default)]
pub struct TopicsDir {
    /// The text before the first variable.
    prefix: String,
    /// Each variable, as the number of a group or `None` for the topic, with the text after it.
    variables: Vec<(Option<usize>, String)>,
    groups: Option<Regex>,
    expanded: Mutex<HashMap<String, String>>,
}

impl TopicsDir {
    /// Creates a directory without variables.
    pub fn fixed(path: &str) -> Result<Self, String> {
        Ok(TopicsDir { prefix: normalize(path)?, ..TopicsDir::default() })
    }

    /// Creates a directory with variables. `groups` must be anchored at both ends.
    pub fn with_variables(path: &str, groups: Option<Regex>) -> Result<Self, String> {
        let path = normalize(path)?;
        let mut pieces = path.split("${");
        let prefix = pieces.next().unwrap_or_default().to_owned();
        let group_count = groups.as_ref().map_or(0, Regex::captures_len);
        let variables = pieces.map(|piece| {
            let (name, text) = piece.split_once('}').ok_or("a variable lacks its closing brace")?;
            match name.parse() {
                Ok(group) if group < group_count => Ok((Some(group), text.to_owned())),
                _ if name == "topic" => Ok((None, text.to_owned())),
                _ => Err(format!("${{{name}}} is neither ${{topic}} nor a group of topic.capture.groups.regex")),
            }
        });
        Ok(TopicsDir { prefix, variables: variables.collect::<Result<_, _>>()?, groups, expanded: Mutex::default() })
    }

    /// Returns the deepest directory that is the same for all topics.
    pub fn common_directory(&self) -> &str {
        if self.variables.is_empty() { &self.prefix } else { self.prefix.rsplit_once('/').map_or("", |(head, _)| head) }
    }

    pub fn push(&self, topic: &str, escaping: Escaping, out: &mut String) -> Result<(), String> {
        if self.variables.is_empty() {
            out.push_str(&self.prefix);
            return Ok(());
        }
        let mut expanded = self.expanded.lock();
        if !expanded.contains_key(topic) {
            if expanded.len() >= MAX_CACHED_TOPICS {
                expanded.clear();
            }
            expanded.insert(topic.to_owned(), self.expand(topic, escaping)?);
        }
        out.push_str(&expanded[topic]);
        Ok(())
    }

    fn expand(&self, topic: &str, escaping: Escaping) -> Result<String, String> {
        let mismatch = || format!("the topic {topic:?} does not match topic.capture.groups.regex. Extend the pattern");
        let captures = self.groups.as_ref().map(|groups| groups.captures(topic).ok_or_else(mismatch)).transpose()?;
        let mut path = self.prefix.clone();
        for (group, text) in &self.variables {
            let value = match group.zip(captures.as_ref()) {
                Some((group, captures)) => captures.get(group).map_or("", |found| found.as_str()),
                None => topic,
            };
            escaping.push(value, &mut path);
            path.push_str(text);
        }
        normalize(&path)
    }
}
