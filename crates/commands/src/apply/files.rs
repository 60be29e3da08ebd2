//! Finds and reads the connector files that `diff` and `apply` are given.

mod documents;
mod format;
mod kustomize;
mod settings;
mod single;
pub(crate) mod strimzi;
mod suspects;
mod yaml_files;
#[cfg(test)]
mod yaml_tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use connect_config::connector_file::{ConnectorFile, InitialState};
use connect_config::text;
use serde_json::value::RawValue;

use kustomize::Kustomizations;
pub use single::{has_yaml_name, read_yaml_connector};
pub use suspects::Suspects;
pub use yaml_files::parse_single as parse_single_yaml;

/// How deep directories are searched.
const DEPTH_MAX: usize = 16;

/// The maximum number of directory entries to scan.
const ENTRIES_MAX: usize = 200_000;

/// The endings of the files that are read in a directory.
const ENDINGS: [&str; 4] = [".json", ".properties", ".yaml", ".yml"];

/// The endings of files that probably hold a connector, but are not read.
const SUSPICIOUS_ENDINGS: [&str; 4] = [".yaml.txt", ".yml.txt", ".json.txt", ".properties.txt"];

pub type Config = BTreeMap<String, String>;

/// A connector as a file defines it. It does not implement `Debug`, because it may hold secrets.
#[derive(Clone, Default)]
pub struct Definition {
    /// The name as written, which may have spaces around it.
    pub name: String,
    /// The settings, without `name`.
    pub config: Config,
    pub initial_state: Option<&'static str>,
    pub file: PathBuf,
    /// Likely mistakes in the file.
    pub warnings: Vec<String>,
    /// Warnings that also matter if the connector is unchanged.
    pub notes: Vec<String>,
    /// Whether the file has it as a Strimzi resource.
    pub is_resource: bool,
    /// The cluster that the resource's label names.
    pub cluster: Option<strimzi::Cluster>,
    /// The state that the resource asks for.
    pub declared_state: Option<&'static str>,
}

impl Definition {
    /// Returns the name of a setting or field in which two definitions differ, or `None` if they are equal.
    fn first_difference<'a>(&'a self, other: &'a Definition) -> Option<&'a str> {
        if self.name != other.name {
            return Some("name");
        }
        if self.initial_state != other.initial_state {
            return Some("initial_state");
        }

        let mut settings = self.config.keys().chain(other.config.keys()).map(String::as_str);
        settings.find(|setting| self.config.get(*setting) != other.config.get(*setting))
    }
}

/// The result of reading all paths.
#[derive(Default)]
pub struct Files {
    /// The keys are the names without the spaces around them.
    pub connectors: BTreeMap<String, Definition>,
    /// What could not be read. Each message starts with the path.
    pub errors: Vec<String>,
    /// The files that were skipped although they may hold a connector, with the reasons.
    pub skipped: Vec<String>,
    pub suspects: Suspects,
    /// The value of `--strimzi-cluster`.
    selector: Option<String>,
    /// The clusters that Strimzi resources name, and whether the selector admits them.
    clusters: BTreeMap<strimzi::Cluster, bool>,
    has_resources: bool,
    kustomizations: Kustomizations,
    /// The canonical paths seen so far, so that links lead neither to a loop nor to a duplicate.
    visited: BTreeSet<PathBuf>,
    entry_count: usize,
}

impl Files {
    /// Reads files, directories with their subdirectories, and standard input for `-`. `selector` omits the Strimzi
    /// resources of other clusters.
    pub fn read(paths: &[PathBuf], selector: Option<&str>) -> Files {
        let mut files = Files { selector: selector.map(str::to_owned), ..Files::default() };
        for path in paths {
            files.visit(if path == Path::new("-") { Path::new("/dev/stdin") } else { path }, 0);
        }

        files.check_resources();
        files
    }

    fn visit(&mut self, path: &Path, depth: usize) {
        if let Err(reason) = self.try_visit(path, depth) {
            self.errors.push(format!("{}: {reason}", path.display()));
        }
    }

    fn try_visit(&mut self, path: &Path, depth: usize) -> Result<(), String> {
        let (is_named, is_directory) = (depth == 0, path.is_dir());
        let file_name = file_name(path);
        if !is_named && !is_directory && !ENDINGS.iter().any(|end| file_name.ends_with(end)) {
            if SUSPICIOUS_ENDINGS.iter().any(|end| file_name.ends_with(end)) {
                self.skip_unread(path, "only *.json, *.properties, *.yaml and *.yml are read");
            }
            return Ok(());
        }
        if !self.visited.insert(canonical(path)) {
            return Ok(());
        }
        if is_directory {
            return self.visit_directory(path, depth);
        }
        if !is_named && format::has_yaml_ending(&file_name) {
            return self.visit_found_yaml(path);
        }
        if !is_named && fs::metadata(path).is_ok_and(|metadata| !metadata.is_file()) {
            return Err("this is not a regular file".into());
        }

        let content = text::read(path)?;
        if format::is_yaml(&text::decode_lossy(&content), &file_name)? {
            return self.add_yaml(path, &yaml_files::parse(&content)?, true);
        }

        for definition in parse(&content, path)? {
            let has = |setting: &str| definition.config.contains_key(setting);
            match (has("connector.class"), has("bootstrap.servers")) {
                (true, _) => self.add(definition)?,
                (false, true) if !is_named => {
                    self.skipped.push(format!("{}: skipped, because it configures a worker or client", path.display()));
                    self.suspects.add(path, &definition.name);
                }
                (false, _) => {
                    let missing = "the setting connector.class is missing, so this is not a connector".to_owned();
                    return Err([vec![missing], definition.warnings].concat().join("; "));
                }
            }
        }
        Ok(())
    }

    fn visit_directory(&mut self, directory: &Path, depth: usize) -> Result<(), String> {
        if depth == DEPTH_MAX {
            return Err(format!("directories are nested more than {DEPTH_MAX} deep"));
        }
        let mut paths = Vec::new();
        for entry in fs::read_dir(directory).map_err(|error| error.to_string())? {
            let entry = entry.map_err(|error| error.to_string())?;
            self.entry_count += 1;
            if self.entry_count > ENTRIES_MAX {
                return Err(format!("there are more than {ENTRIES_MAX} files; name the directory of the connectors"));
            }
            // This skips `.git`, the lock files of editors, and `..data` in a mounted Kubernetes volume.
            if !entry.file_name().as_encoded_bytes().starts_with(b".") {
                paths.push(entry.path());
            }
        }
        paths.sort();
        paths.iter().for_each(|path| self.visit(path, depth + 1));
        Ok(())
    }

    fn skip(&mut self, path: &Path, reason: &str) {
        self.skipped.push(format!("{}: skipped: {reason}", path.display()));
    }

    /// Skips a file whose contents are not understood.
    fn skip_unread(&mut self, path: &Path, reason: &str) {
        self.skip(path, reason);
        match read_lossy(path).filter(|text| !text.trim().is_empty()) {
            Some(text) => self.suspects.add(path, &format!("{text}\n{}", default_name(path).unwrap_or_default())),
            None => self.suspects.add_unknown(path),
        }
    }

    fn add(&mut self, definition: Definition) -> Result<(), String> {
        self.has_resources |= definition.is_resource;
        if !self.select(&definition) {
            return Ok(());
        }

        if let Some(other) = self.connectors.get(definition.name.trim()) {
            if let Some(difference) = definition.first_difference(other) {
                return Err(format!(
                    "connector {} is also defined in {}, with a different {difference}; remove one",
                    other.name,
                    other.file.display()
                ));
            }

            // A resource never replaces its conversion, which applies even if a kustomization omits the resource.
            if definition.is_resource || !other.is_resource {
                return Ok(());
            }
        }

        self.connectors.insert(definition.name.trim().to_owned(), definition);
        Ok(())
    }
}

/// Resolves links and relative parts, if the path exists.
fn canonical(path: &Path) -> PathBuf {
    fs::canonicalize(path).unwrap_or_else(|_| path.to_owned())
}

/// Returns the name of a file in lower case.
fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().to_lowercase()
}

/// Returns the name for a connector that is alone in its file and has none.
fn default_name(path: &Path) -> Option<&str> {
    path.file_stem().and_then(|stem| stem.to_str()).filter(|_| !path.starts_with("/dev"))
}

/// Returns the text of a regular file, if it has any in a known encoding.
fn read_lossy(path: &Path) -> Option<String> {
    let content = path.is_file().then(|| text::read(path))?.ok()?;
    Some(text::decode_properties(&content).ok()?.0.replace('\r', "\n"))
}

/// Parses the contents of one file, which may define several connectors if it is JSON.
fn parse(content: &[u8], path: &Path) -> Result<Vec<Definition>, String> {
    if text::decode(content).is_ok_and(|text| text.trim().is_empty()) {
        return Err("the file is empty; define a connector in it, or remove it".into());
    }
    let stem = default_name(path);
    let Some(documents) = text::decode(content).ok().map(|text| json_documents(&text)).transpose()?.flatten() else {
        return Ok(vec![parse_one(content, path, stem)?]);
    };
    if let [document] = &documents[..] {
        return Ok(vec![parse_one(document.as_bytes(), path, stem)?]);
    }
    let parse_numbered = |(number, document): (usize, &String)| {
        parse_one(document.as_bytes(), path, None).map_err(|reason| format!("connector number {number}: {reason}"))
    };
    (1..).zip(&documents).map(parse_numbered).collect()
}

fn starts_array_of_objects(text: &str) -> bool {
    text.trim_start().strip_prefix('[').is_some_and(|rest| rest.trim_start().starts_with('{'))
}

/// Splits JSON into one object for each connector. It accepts a sequence of objects, an array of them, and the response
/// to `GET /connectors?expand=info`. Returns `None` if the text does not start with a JSON object or array.
fn json_documents(text: &str) -> Result<Option<Vec<String>>, String> {
    #[derive(serde::Deserialize)]
    struct Expanded {
        info: Box<RawValue>,
    }
    let mut documents = None;
    for value in serde_json::Deserializer::from_str(text).into_iter::<Box<RawValue>>() {
        let (value, found): (_, &mut Vec<String>) = match (value, &mut documents) {
            (Ok(value), documents) if value.get().starts_with(['{', '[']) => (value, documents.get_or_insert_default()),
            (Err(error), None) if starts_array_of_objects(text) => {
                return Err(format!("invalid JSON: {}{}", text::json_error(&error), text::json_hint(text, &error)));
            }
            (_, None) => return Ok(None),
            (Ok(_), Some(_)) => return Err("there is text after the JSON object; remove it".into()),
            (Err(error), Some(_)) => return Err(format!("invalid JSON after an object: {}", text::json_error(&error))),
        };
        if let Ok(elements) = serde_json::from_str::<Vec<Box<RawValue>>>(value.get()) {
            found.extend(elements.iter().map(|element| element.get().to_owned()));
        } else if let Ok(expanded) = serde_json::from_str::<BTreeMap<String, Expanded>>(value.get()) {
            found.extend(expanded.values().map(|connector| connector.info.get().to_owned()));
        } else {
            found.push(value.get().to_owned());
        }
    }
    // A file that a failed script left empty must not make `--prune` delete its connectors.
    if documents.as_ref().is_some_and(Vec::is_empty) {
        return Err("the file defines no connector".into());
    }
    Ok(documents)
}

fn parse_one(content: &[u8], path: &Path, default_name: Option<&str>) -> Result<Definition, String> {
    let (mut file, warnings) = ConnectorFile::parse_with_optional_name(content)?;
    let name = file.name.filter(|name| !name.trim().is_empty()).or(default_name.map(str::to_owned));
    let name = name.ok_or("the setting `name` is missing")?;
    file.config.remove("name");
    let non_null = |(setting, value): (String, Option<String>)| match value {
        Some(value) => Ok((setting, value)),
        None => Err(format!("{setting} is null; give it a value, or remove it")),
    };
    let config = file.config.into_iter().map(non_null).collect::<Result<_, _>>()?;
    let initial_state = file.initial_state.and_then(|state| match state {
        InitialState::Running => None,
        InitialState::Paused => Some("PAUSED"),
        InitialState::Stopped => Some("STOPPED"),
    });
    Ok(Definition { name, config, initial_state, file: path.to_owned(), warnings, ..Definition::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(content: impl AsRef<[u8]>) -> Result<Vec<String>, String> {
        let describe = |definition: Definition| {
            let settings = definition.config.iter().map(|(name, value)| format!(" {name}={value}"));
            definition.name.trim().to_owned() + &settings.collect::<String>()
        };
        Ok(parse(content.as_ref(), Path::new("dir/stem.json"))?.into_iter().map(describe).collect())
    }

    #[test]
    fn common_forms_are_read() {
        for (text, expected) in [
            ("name=a  \r\nx=1\r\n", &["a x=1"][..]),
            ("x=1", &["stem x=1"]),
            ("1=2", &["stem 1=2"]),
            (r#"{"x": 1.50}"#, &["stem x=1.50"]),
            (r#"{"config": {"x": true}}"#, &["stem x=true"]),
            ("\u{feff}{\"name\": \"a\", \"config\": {\"name\": \"a\"}, \"tasks\": [], \"type\": \"sink\"}", &["a"]),
            (r#"[{"name": "a", "x": 1}, {"name": "b", "config": {}}]"#, &["a x=1", "b"]),
            ("{\"name\": \"a\"}\n{\"name\": \"b\"}\n", &["a", "b"]),
            (r#"{"a": {"info": {"name": "a", "config": {"x": "1"}}, "status": {}}}"#, &["a x=1"]),
        ] {
            assert_eq!(parsed(text).unwrap_or_else(|error| panic!("{text}: {error}")), expected, "{text}");
        }
        let utf16: Vec<u8> = "\u{feff}[{\"name\": \"\u{e4}\"}]".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(parsed(utf16).unwrap(), ["\u{e4}"]);
        assert_eq!(parsed(b"name=\xe4").unwrap(), ["\u{e4}"]);
    }

    #[test]
    fn nothing_in_a_file_is_ignored() {
        for (text, expected) in [
            ("", "the file is empty"),
            ("[]", "no connector"),
            ("{}", "no connector"),
            ("{\"name\": \"a\"},\n{\"name\": \"b\"}", "line 1"),
            ("{\"name\": \"a\"} 7", "text after"),
            ("{\"name\": \"a\",\n}", "line 2"),
            (r#"[{"name": "a"}, {"x": 1}]"#, "connector number 2: the setting `name` is missing"),
            (r#"[{"name": "a"},]"#, "remove the trailing comma"),
            (r#"{"name": "a", "x": null}"#, "x is null"),
        ] {
            let error = parsed(text).expect_err(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn directories_are_searched_once_and_conflicts_are_errors() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, content: &str| {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        };
        for name in ["a.properties", "shop/b.PROPERTIES", ".git/c.properties", "d.properties~", "e.yaml"] {
            write(name, "connector.class=X");
        }
        write("worker.properties", "bootstrap.servers=memory:a");
        std::os::unix::fs::symlink(directory.path(), directory.path().join("shop/loop")).unwrap();
        let paths = [directory.path().to_owned(), directory.path().join("a.properties")];
        let files = Files::read(&paths, None);
        assert_eq!(files.connectors.keys().collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!((files.errors.len(), files.skipped.len()), (0, 2));

        write("shop/copy.json", r#"{"name": "a", "connector.class": "Y"}"#);
        write("z.json", r#"{"name": "a package"}"#);
        let errors = Files::read(&paths, None).errors;
        assert!(errors[0].contains("copy.json: connector a is also defined in"), "{errors:?}");
        assert!(errors[1].contains("z.json: the setting connector.class is missing"), "{errors:?}");
    }
}
