//! Matches fields and named types by their names and aliases, in time linear in the size of the schemas.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use super::names::{self, CONNECT_NAME};
use super::schema::{AvroType, Document, Field, Kind};

/// Returns, for each target field, the index of the source field that supplies its value.
///
/// A field falls back to its aliases if no source field with its name is available. With `aliases_rename`, an alias may
/// take a source field away from the target field of the same name. This handles a new version that renames a field and
/// reuses the old name.
pub fn match_fields(targets: &[Field], sources: &HashMap<&str, usize>, aliases_rename: bool) -> Vec<Option<usize>> {
    let mut matched: Vec<Option<usize>> = targets.iter().map(|field| sources.get(&*field.name).copied()).collect();
    // Maps each matched source field to its target field, and to whether it was matched by alias.
    let mut targets_by_source: HashMap<usize, (usize, bool)> =
        matched.iter().enumerate().filter_map(|(target, source)| Some(((*source)?, (target, false)))).collect();
    let mut unmatched: VecDeque<usize> = (0..targets.len()).filter(|target| matched[*target].is_none()).collect();
    while let Some(target) = unmatched.pop_front() {
        let is_free =
            |source: &usize| targets_by_source.get(source).is_none_or(|(_, by_alias)| aliases_rename && !by_alias);
        let mut aliased = targets[target].aliases.iter().filter_map(|alias| sources.get(alias.as_str()).copied());
        let Some(source) = aliased.find(is_free) else { continue };
        matched[target] = Some(source);
        if let Some((previous, _)) = targets_by_source.insert(source, (target, true)) {
            matched[previous] = None;
            unmatched.push_back(previous);
        }
    }
    matched
}

/// Whether a named type has this name or alias, ignoring namespaces as schema resolution does.
pub fn has_name(avro: &AvroType, name: &str) -> bool {
    avro.name.iter().chain(&avro.aliases).any(|own| unqualified(own) == unqualified(name))
}

fn unqualified(name: &str) -> &str {
    names::split(name).1
}

/// How a name refers to a type, from the best match to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Match {
    Name,
    Alias,
    UnqualifiedName,
    UnqualifiedAlias,
}

/// The branches (alternative types) of a union, indexed by name.
pub struct Branches<'a> {
    /// All branches, with references resolved.
    pub types: Vec<&'a Arc<AvroType>>,
    /// The indexes of the branches that have no name. A valid union has at most one for each keyword.
    pub unnamed: Vec<usize>,
    /// The indexes of the records.
    pub records: Vec<usize>,
    by_name: HashMap<(Match, &'a str), Vec<usize>>,
}

impl<'a> Branches<'a> {
    /// Indexes the branches of a union in `document`.
    pub fn new(document: &'a Document, types: &'a [Arc<AvroType>]) -> Self {
        let types: Vec<&Arc<AvroType>> = types.iter().map(|avro| document.resolve(avro)).collect();
        let (mut unnamed, mut records, mut by_name) = (Vec::new(), Vec::new(), HashMap::<_, Vec<usize>>::new());
        for (index, &avro) in types.iter().enumerate() {
            let Some(name) = avro.name.as_deref() else {
                unnamed.push(index);
                continue;
            };
            if matches!(avro.kind, Kind::Record(_)) {
                records.push(index);
            }
            let mut add = |key| by_name.entry(key).or_default().push(index);
            add((Match::Name, name));
            add((Match::UnqualifiedName, unqualified(name)));
            let connect_name = avro.string_prop(CONNECT_NAME).filter(|connect_name| *connect_name != name);
            for alias in avro.aliases.iter().map(String::as_str).chain(connect_name) {
                add((Match::Alias, alias));
                add((Match::UnqualifiedAlias, unqualified(alias)));
            }
        }
        Branches { types, unnamed, records, by_name }
    }

    /// Returns the branches that match `name`, best match first. If no full name or alias matches, namespaces are
    /// ignored. That fallback skips any branch for which `is_taken` reports that another source type has its full name.
    pub fn named(&self, name: &str, is_taken: impl Fn(&str) -> bool) -> Vec<usize> {
        let find = |match_kind, name| self.by_name.get(&(match_kind, name)).into_iter().flatten().copied();
        let exact: Vec<usize> = find(Match::Name, name).chain(find(Match::Alias, name)).collect();
        if !exact.is_empty() {
            return exact;
        }
        let loose =
            find(Match::UnqualifiedName, unqualified(name)).chain(find(Match::UnqualifiedAlias, unqualified(name)));
        loose.filter(|index| !is_taken(self.types[*index].label())).collect()
    }
}
