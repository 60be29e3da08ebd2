//! Resolves `$ref` within a schema and its registry references. Nothing is ever fetched.
//!
//! Registries hold many schemas whose ids and references are not valid URIs, so addresses are treated as plain strings.
//! A reference that does not resolve according to the specification is retried with more lenient rules.

use std::collections::HashMap;

use connect_api::{ConnectError, Result};
use connect_json::Json;
use percent_encoding::percent_decode_str;

use super::documents::{Documents, SchemaNode};

/// The maximum number of members in an object that is searched linearly. Larger objects get an index, so that resolving
/// a pointer into `definitions` takes constant time.
const MAX_SCANNED_MEMBERS: usize = 16;
/// The maximum length of a base address. Longer ones are not used as a base, because every nested id would store a
/// copy.
const MAX_ADDRESS_BYTES: usize = 4096;

/// The groups of drafts whose rules differ in ways that matter to this converter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// There is no `$schema`. Confluent's serializers assume draft 7.
    Unspecified,
    /// Draft 7 or older.
    Draft7,
    /// Draft 2019-09.
    Draft2019,
    /// Draft 2020-12, or an unknown `$schema`.
    Draft2020,
}

impl Dialect {
    fn from_schema(schema: SchemaNode<'_>) -> Option<Dialect> {
        Some(match schema.get_str("$schema")? {
            uri if uri.contains("/draft-0") => Dialect::Draft7,
            uri if uri.contains("/2019-09/") => Dialect::Draft2019,
            _ => Dialect::Draft2020,
        })
    }

    /// Whether this is 2019-09 or later. In earlier drafts, `$ref` overrides the keywords next to it.
    pub fn is_modern(self) -> bool {
        matches!(self, Dialect::Draft2019 | Dialect::Draft2020)
    }
}

/// A document, or a schema within it that has its own `$id`.
struct Resource<'a> {
    root: SchemaNode<'a>,
    base: String,
    dialect: Dialect,
    /// The index of the enclosing resource. A document is its own parent.
    parent: usize,
    /// The index of the document's resource.
    document: usize,
    /// The dynamic anchors by name. A `$recursiveAnchor` is listed under the empty name.
    dynamic_anchors: Vec<(&'a str, SchemaNode<'a>)>,
}

/// The role of a JSON value within a schema. Only schemas declare ids and anchors.
#[derive(Clone, Copy, PartialEq)]
enum Role {
    Schema,
    /// An object that maps names to schemas, such as `properties`.
    NamedSchemas,
    /// A literal value, such as `default`.
    Data,
}

/// An index of everything that a `$ref` can point to.
#[derive(Default)]
pub struct Resolver<'a> {
    resources: Vec<Resource<'a>>,
    /// The resource of every object.
    owners: HashMap<SchemaNode<'a>, usize>,
    /// Documents by the names of the registry's references.
    names: HashMap<&'a str, SchemaNode<'a>>,
    /// Resources by resolved address.
    addresses: HashMap<String, SchemaNode<'a>>,
    /// Resources by their id as written.
    ids: HashMap<&'a str, SchemaNode<'a>>,
    /// Anchors by resource and name.
    anchors: HashMap<(usize, &'a str), SchemaNode<'a>>,
    /// Anchors by document and name.
    document_anchors: HashMap<(usize, &'a str), SchemaNode<'a>>,
    /// The members of large objects, by name.
    members: HashMap<SchemaNode<'a>, HashMap<&'a str, SchemaNode<'a>>>,
}

impl<'a> Resolver<'a> {
    /// Indexes the documents in one pass.
    pub fn new(documents: &'a Documents) -> Self {
        let mut resolver = Resolver::default();
        let own_base = id(documents.root()).map_or("", |id| split_fragment(id).0);
        for (name, root) in documents.iter().skip(1) {
            resolver.names.entry(name).or_insert(root);
            resolver.addresses.entry(resolve_uri("", name)).or_insert(root);
        }
        for (name, root) in documents.iter() {
            let document = resolver.resources.len();
            let (base, dialect) = (name.to_owned(), Dialect::from_schema(root).unwrap_or(Dialect::Unspecified));
            let dynamic_anchors = Vec::new();
            resolver.resources.push(Resource { root, base, dialect, parent: document, document, dynamic_anchors });
            resolver.index(root, document);
        }
        for (name, root) in documents.iter().skip(1) {
            resolver.addresses.entry(resolve_uri(own_base, name)).or_insert(root);
        }
        resolver
    }

    fn index(&mut self, root: SchemaNode<'a>, document: usize) {
        let mut pending = vec![(root, Role::Schema, document)];
        while let Some((node, role, mut resource)) = pending.pop() {
            pending.extend(node.items().map(|item| (item, role, resource)));
            let Some(object) = node.json.as_object() else { continue };
            if role == Role::Schema {
                resource = self.add_resource(node, resource);
                self.add_anchors(node, resource);
            }
            self.owners.insert(node, resource);
            if object.len() > MAX_SCANNED_MEMBERS {
                self.members.insert(node, node.fields().map(|(name, member)| (&**name, member)).collect());
            }
            pending.extend(node.fields().map(|(name, member)| {
                let role = match (role, &**name) {
                    (Role::Data, _) | (Role::Schema, "const" | "enum" | "default" | "examples") => Role::Data,
                    (Role::Schema, "properties" | "patternProperties" | "definitions" | "$defs") => Role::NamedSchemas,
                    _ => Role::Schema,
                };
                (member, role, resource)
            }));
        }
    }

    /// Registers the id of a schema, and returns the resource that the schema belongs to.
    fn add_resource(&mut self, schema: SchemaNode<'a>, parent: usize) -> usize {
        let Some(address) = id(schema).map(|id| split_fragment(id).0).filter(|address| !address.is_empty()) else {
            return parent;
        };
        self.ids.entry(address).or_insert(schema);
        let outer = &mut self.resources[parent];
        let base = resolve_uri(&outer.base, address);
        if base.len() > MAX_ADDRESS_BYTES {
            return parent;
        }
        self.addresses.entry(base.clone()).or_insert(schema);
        if outer.root == schema {
            outer.base = base;
            return parent;
        }
        let (dialect, document) = (Dialect::from_schema(schema).unwrap_or(outer.dialect), outer.document);
        self.resources.push(Resource { root: schema, base, dialect, parent, document, dynamic_anchors: Vec::new() });
        self.resources.len() - 1
    }

    fn add_anchors(&mut self, schema: SchemaNode<'a>, index: usize) {
        let resource = &mut self.resources[index];
        let dynamic = schema.get_str("$dynamicAnchor");
        let in_id = id(schema).map(|id| split_fragment(id).1).filter(|name| !name.is_empty());
        for name in [schema.get_str("$anchor"), dynamic, in_id].into_iter().flatten() {
            self.anchors.entry((index, name)).or_insert(schema);
            self.document_anchors.entry((resource.document, name)).or_insert(schema);
        }
        let recursive = (resource.root == schema && schema.is_true("$recursiveAnchor")).then_some("");
        resource.dynamic_anchors.extend(dynamic.into_iter().chain(recursive).map(|name| (name, schema)));
    }

    /// The number of JSON objects in all documents.
    pub fn object_count(&self) -> usize {
        self.owners.len()
    }

    /// The draft that applies to a schema.
    pub fn dialect(&self, schema: SchemaNode<'a>) -> Dialect {
        self.resources[self.owner(schema)].dialect
    }

    /// The dynamic anchors of the resource that contains a schema.
    pub fn dynamic_anchors(&self, schema: SchemaNode<'a>) -> &[(&'a str, SchemaNode<'a>)] {
        &self.resources[self.owner(schema)].dynamic_anchors
    }

    /// Returns the index of the resource that contains a schema. Boolean schemas are not indexed, but they contain no
    /// references, so any resource will do for them.
    fn owner(&self, schema: SchemaNode<'a>) -> usize {
        self.owners.get(&schema).copied().unwrap_or(0)
    }

    /// Resolves a reference that occurs in the schema `from`.
    pub fn follow(&self, from: SchemaNode<'a>, reference: &str) -> Result<SchemaNode<'a>> {
        let resource = &self.resources[self.owner(from)];
        let found = match split_fragment(reference) {
            ("", fragment) => self
                .resolve_fragment(resource.root, fragment)
                .or_else(|| self.resolve_fragment(self.resources[resource.document].root, fragment)),
            (address, fragment) => {
                self.resolve_address(from, address).and_then(|schema| self.resolve_fragment(schema, fragment))
            }
        };
        found.ok_or_else(|| {
            ConnectError::data(format!(
                "unresolved reference '{reference}': it is neither in the schema nor among its references in the \
                 registry"
            ))
        })
    }

    fn resolve_address(&self, from: SchemaNode<'a>, address: &str) -> Option<SchemaNode<'a>> {
        let resource = &self.resources[self.owner(from)];
        // Up to draft 7, `$ref` overrides an `$id` next to it, so the enclosing resource provides the base.
        let ignores_own_id = resource.root == from && !resource.dialect.is_modern();
        let nearest = if ignores_own_id { &self.resources[resource.parent] } else { resource };
        let relative_to = |resource: &Resource<'a>| self.addresses.get(&resolve_uri(&resource.base, address));
        let found = self.names.get(address).or_else(|| relative_to(nearest));
        found.or_else(|| relative_to(&self.resources[resource.document])).or_else(|| self.ids.get(address)).copied()
    }

    /// Resolves a JSON pointer or an anchor within a resource.
    fn resolve_fragment(&self, root: SchemaNode<'a>, fragment: &str) -> Option<SchemaNode<'a>> {
        let fragment = percent_decode_str(fragment).decode_utf8_lossy();
        if fragment.is_empty() {
            return Some(root);
        }
        let Some(pointer) = fragment.strip_prefix('/') else {
            let resource = self.owner(root);
            let document = self.resources[resource].document;
            let found = self.anchors.get(&(resource, &*fragment));
            let found = found.or_else(|| self.document_anchors.get(&(document, &*fragment)));
            return found.copied();
        };
        pointer.split('/').try_fold(root, |node, name| {
            let name = name.replace("~1", "/").replace("~0", "~");
            match (node.json, self.members.get(&node)) {
                (Json::Array(items), _) => Some(SchemaNode { json: items.get(name.parse::<usize>().ok()?)? }),
                (_, Some(members)) => members.get(name.as_str()).copied(),
                (_, None) => node.get(&name),
            }
        })
    }
}

/// Whether a reference points to one of the standard meta-schemas, which registries do not store.
pub fn is_meta_schema(reference: &str) -> bool {
    ["http://json-schema.org/draft", "https://json-schema.org/draft"].iter().any(|prefix| reference.starts_with(prefix))
}

/// Returns the `$id` of a schema, or its `id`, which is the spelling in draft 4.
fn id(schema: SchemaNode<'_>) -> Option<&str> {
    schema.get("$id").or_else(|| schema.get("id"))?.json.as_str()
}

/// Splits a URI into its address and its fragment.
fn split_fragment(uri: &str) -> (&str, &str) {
    uri.split_once('#').unwrap_or((uri, ""))
}

/// Resolves an address against a base as RFC 3986 does, except that the base may be relative too.
fn resolve_uri(base: &str, address: &str) -> String {
    if address.split('/').next().is_some_and(|first| first.contains(':')) {
        return address.to_owned();
    }
    let base = base.split(['?', '#']).next().unwrap_or_default();
    let (origin, base_path) = match base.split_once("://") {
        Some((scheme, _)) if address.starts_with("//") => return format!("{scheme}:{address}"),
        Some((scheme, rest)) => base.split_at(scheme.len() + "://".len() + rest.find('/').unwrap_or(rest.len())),
        None => ("", base),
    };
    let is_absolute = !origin.is_empty() || address.starts_with('/') || base_path.starts_with('/');
    let directory = base_path.rsplit_once('/').filter(|_| !address.starts_with('/')).map_or("", |(path, _)| path);
    let mut segments = Vec::new();
    for segment in
        directory.split('/').filter(|name| !name.is_empty()).chain(address.trim_start_matches('/').split('/'))
    {
        match segment {
            "." => {}
            ".." if is_absolute || segments.last().is_some_and(|last| *last != "..") => _ = segments.pop(),
            segment => segments.push(segment),
        }
    }
    format!("{origin}{}{}", if is_absolute { "/" } else { "" }, segments.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_resolve_by_pointer_anchor_and_address() {
        let own = r##"{"$id":"http://x.com/schemas/order.json","definitions":{"a/b":{"title":"slash"},
            "c d":{"$anchor":"named"}, "e":[{"title":"in a list"}], "f":{"$id":"#old","title":"old"}}}"##;
        let other = r##"{"definitions":{"g":{"title":"other"}, "h":{"$ref":"#/definitions/g"}}}"##;
        let embedded = r#"{"$defs":{"i":{"$id":"http://y.com/i#","title":"embedded"}}}"#;
        let text = |text: &str| text.to_owned();
        let referenced = vec![(text("http://x.com/schemas/other.json"), text(other)), (text("bundle"), text(embedded))];
        let documents = Documents::new(text(own), referenced).unwrap();
        let (root, resolver) = (documents.root(), Resolver::new(&documents));
        for (reference, title) in [
            ("#/definitions/a~1b", Some("slash")),
            ("#/definitions/e/0", Some("in a list")),
            ("#old", Some("old")),
            ("other.json#/definitions/g", Some("other")),
            ("./other.json#/definitions/g", Some("other")),
            ("/schemas/other.json#/definitions/g", Some("other")),
            ("http://y.com/i", Some("embedded")),
            ("#/definitions/c%20d", None),
            ("#named", None),
        ] {
            assert_eq!(resolver.follow(root, reference).unwrap().get_str("title"), title, "{reference}");
        }
        let h = resolver.follow(root, "other.json#/definitions/h").unwrap();
        let g = resolver.follow(h, h.get_str("$ref").unwrap()).unwrap();
        assert_eq!(g.get_str("title"), Some("other"), "a pointer is resolved in its own document");
        for reference in ["#/definitions/z", "nowhere.json", "#/definitions/e/1", "#other"] {
            let error = resolver.follow(root, reference).unwrap_err();
            assert!(error.message().contains(reference), "{error}");
        }
    }

    #[test]
    fn pointers_resolve_against_nearest_schema_with_an_id() {
        let bundle = r##"{"$id":"https://x.com/schemas/customer","definitions":{"state":{"title":"of the customer"},
            "address":{"$id":"/schemas/address","definitions":{"state":{"title":"of the address"}},
                       "properties":{"state":{"$ref":"#/definitions/state"}}}}}"##;
        let documents = Documents::new(bundle.to_owned(), Vec::new()).unwrap();
        let resolver = Resolver::new(&documents);
        let title = |from: SchemaNode<'_>| {
            let state = resolver.follow(from, "#/definitions/state").unwrap();
            state.get_str("title").map(str::to_owned)
        };
        assert_eq!(title(documents.root()).as_deref(), Some("of the customer"));
        let address = resolver.follow(documents.root(), "address").unwrap();
        let state = address.get("properties").and_then(|properties| properties.get("state")).unwrap();
        assert_eq!(title(state).as_deref(), Some("of the address"));
    }

    #[test]
    fn relative_references_resolve_dot_segments() {
        for (base, reference, expected) in [
            ("https://x.com/orders/order.json", "../common/money.json", "https://x.com/common/money.json"),
            ("https://x.com/a/b/c.json", "./../d/../e.json", "https://x.com/a/e.json"),
            ("https://x.com/a.json", "../../b.json", "https://x.com/b.json"),
            ("https://x.com", "b.json", "https://x.com/b.json"),
            ("https://x.com/a.json?q=/", "//y.com/b", "https://y.com/b"),
            ("file:///a/b.json", "/c.json", "file:///c.json"),
            ("https://x.com/a.json", "tag:y.com,2020:b", "tag:y.com,2020:b"),
            ("orders/order.json", "../common/money.json", "common/money.json"),
            ("../common/money.json", "unit.json", "../common/unit.json"),
            ("", "../../a.json", "../../a.json"),
        ] {
            assert_eq!(resolve_uri(base, reference), expected, "{base} + {reference}");
        }
    }
}
