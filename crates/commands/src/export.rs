//! The `export` command, which writes connectors to files that `apply` reads.

pub(crate) mod document;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use connect_client::{Client, Request};
use connect_rest_model::ExpandedConnector;
use serde::Serialize;

use crate::apply::files::Files;
use crate::apply::secrets::PasswordSettings;
use crate::format::plural;
use crate::{Connection, Console, UsageError, names};
use document::Document;

/// The maximum length of a file name without its hash and extension. Most file systems allow 255 bytes.
const STEM_BYTES_MAX: usize = 150;

#[derive(clap::Args)]
#[group(skip)]
pub struct Arguments {
    /// Directory to write one file for each connector to, or - for standard output. It is created if necessary.
    directory: PathBuf,
    /// Connector names, which may contain * and ?. Defaults to all connectors.
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// The format of the files: json, yaml, or strimzi for KafkaConnector resources.
    #[arg(long, value_enum, default_value = "json", hide_possible_values = true)]
    format: Format,
    /// The strimzi.io/cluster label of the resources, which --format strimzi needs.
    #[arg(long, value_name = "[NAMESPACE/]NAME", required_if_eq("format", "strimzi"))]
    strimzi_cluster: Option<String>,
    /// Overwrite files that differ without asking.
    #[arg(long, short)]
    yes: bool,
    /// Print JSON instead of text.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    Json,
    Yaml,
    Strimzi,
}

#[derive(Serialize)]
struct Exported {
    name: String,
    file: String,
    /// The settings in which a secret was replaced.
    hidden: Vec<String>,
    #[serde(skip)]
    path: PathBuf,
    #[serde(skip)]
    content: String,
}

pub fn run(arguments: &Arguments, console: &Console) -> Result<()> {
    let directory = &arguments.directory;
    let is_printed = directory == Path::new("-");
    if is_printed && arguments.json {
        bail!(UsageError("--json describes the files that were written, so it needs a directory".into()));
    }

    let exported = read(&arguments.connection.client()?, arguments, console)?;
    if is_printed {
        // Both formats escape control characters.
        let separator = if arguments.format == Format::Json { "" } else { "---\n" };
        let text: String = exported.iter().flat_map(|it| [separator, it.content.as_str()]).collect();
        return Ok(console.raw(text.as_bytes())?);
    }

    fs::create_dir_all(directory).with_context(|| format!("cannot create the directory {}", directory.display()))?;
    let present = Files::read(std::slice::from_ref(directory), None).connectors;
    let is_current =
        |it: &Exported| it.path.is_file() && fs::read(&it.path).is_ok_and(|old| old == it.content.as_bytes());
    let outdated: Vec<&Exported> = exported.iter().filter(|it| !is_current(it)).collect();
    let overwritten = outdated.iter().filter(|it| it.path.symlink_metadata().is_ok()).count();
    if overwritten > 0 {
        let question = format!("Overwrite {} in {}?", plural(overwritten, "differing file"), directory.display());
        console.confirm(&question, arguments.yes)?;
    }
    for Exported { name, file, path, content, .. } in outdated {
        replace(path, content).with_context(|| format!("cannot write {file}"))?;
        if let Some(other) = present.get(name.trim()).filter(|other| other.file != *path) {
            console.warn(format!("{} defines {name} too; remove it or {file} before you apply", other.file.display()));
        }
    }
    if arguments.json {
        return Ok(console.json(&BTreeMap::from([("connectors", &exported)]))?);
    }
    let secrets = match exported.iter().map(|it| it.hidden.len()).sum() {
        0 => String::new(),
        1 => " 1 literal secret was written as [hidden]; apply keeps its stored value.".to_owned(),
        hidden => format!(" {hidden} literal secrets were written as [hidden]; apply keeps their stored values."),
    };
    Ok(console.line(format!("Wrote {}.{secrets}", plural(exported.len(), "file")))?)
}

fn read(client: &Client, arguments: &Arguments, console: &Console) -> Result<Vec<Exported>> {
    let progress = console.progress("Reading the connectors");
    let connectors = read_connectors(client)?;
    let all: Vec<String> = connectors.keys().cloned().collect();
    let file_names = file_names(&all, if arguments.format == Format::Json { "json" } else { "yaml" });
    let (mut passwords, mut exported) = (PasswordSettings::new(client), Vec::new());
    for name in names::select(&arguments.names, &all)? {
        let connector = &connectors[&name];
        let stored =
            &connector.info.as_ref().with_context(|| format!("{name} has no configuration; try again"))?.config;
        // Java workers and older releases ignore `?secrets=hidden`.
        let rules = passwords.rules(&[stored]);
        let mut config = rules.mask_config(stored);
        config.remove("name");
        let hidden = config.iter().filter(|(name, value)| rules.is_placeholder(name, value));
        let hidden = hidden.map(|(name, _)| name.clone()).collect();
        let initial_state = connector.target_state.as_deref().filter(|state| matches!(*state, "PAUSED" | "STOPPED"));

        let document = Document { name: &name, config, initial_state };
        let content = match arguments.format {
            Format::Json => document.to_json()?,
            Format::Yaml => document.to_yaml(),
            Format::Strimzi => document.to_strimzi(arguments.strimzi_cluster.as_deref().unwrap_or_default()),
        };

        let path = arguments.directory.join(&file_names[&name]);
        exported.push(Exported { name, file: path.display().to_string(), hidden, path, content });
    }
    drop(progress);
    for class in passwords.finish()? {
        console.warn(format!("the cluster does not describe {class}, so its secrets were recognized only by name"));
    }
    Ok(exported)
}

/// Returns the configurations and target states, or the reported states if the worker does not serve target states.
fn read_connectors(client: &Client) -> Result<BTreeMap<String, ExpandedConnector>> {
    let list = |part| Request::get(&["connectors"]).query("expand", part).query("secrets", "hidden");
    let mut connectors: BTreeMap<String, ExpandedConnector> =
        client.fetch(&list("info").query("expand", "target_state"))?;

    if connectors.values().any(|connector| connector.target_state.is_none()) {
        // This list omits the connectors that have no status yet.
        let mut reported: BTreeMap<String, ExpandedConnector> = client.fetch(&list("status"))?;

        for (name, connector) in &mut connectors {
            let status = reported.remove(name).and_then(|it| it.status);
            connector.target_state = status.map(|status| status.connector.state);
        }
    }

    Ok(connectors)
}

/// Writes a file under another name and renames it, which leaves no partial file and follows no link.
fn replace(path: &Path, content: &str) -> io::Result<()> {
    let temporary = path.with_file_name(format!(".export-{}", std::process::id()));
    let mut file = fs::File::create_new(&temporary)?;
    let written = file.write_all(content.as_bytes()).and_then(|()| fs::rename(&temporary, path));
    written.inspect_err(|_| drop(fs::remove_file(&temporary)))
}

/// Chooses a file name for each connector. The names are distinct even on a file system that ignores case.
fn file_names(connectors: &[String], extension: &str) -> BTreeMap<String, String> {
    let mut uses: BTreeMap<String, usize> = BTreeMap::new();
    connectors.iter().for_each(|name| *uses.entry(name.to_ascii_lowercase()).or_default() += 1);
    let file_name = |name: &String| {
        let mut stem = encoded(name);
        if stem.is_empty() || stem.len() > STEM_BYTES_MAX || uses[&name.to_ascii_lowercase()] > 1 {
            stem.truncate(STEM_BYTES_MAX);
            stem += &format!("~{:016x}", fnv1a(name));
        }
        (name.clone(), format!("{stem}.{extension}"))
    };
    connectors.iter().map(file_name).collect()
}

/// Percent-encodes whatever a file system or shell would interpret. The first character is also encoded if it would
/// make the name a hidden file, an option, or a device on Windows.
fn encoded(name: &str) -> String {
    let first_part = name.split('.').next().unwrap_or_default().to_ascii_lowercase();
    let is_device = matches!(first_part.as_bytes(), b"con" | b"prn" | b"aux" | b"nul")
        || matches!(first_part.as_bytes(), [b'c', b'o', b'm', b'0'..=b'9'] | [b'l', b'p', b't', b'0'..=b'9']);
    let encode = |(index, byte): (usize, u8)| {
        let is_plain = match index {
            0 => !is_device && (byte.is_ascii_alphanumeric() || byte == b'_'),
            _ => byte.is_ascii_alphanumeric() || b"._-".contains(&byte),
        };
        if is_plain { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    };
    name.bytes().enumerate().map(encode).collect()
}

/// The FNV-1a hash. Unlike the standard library's hash, it is the same in every release.
fn fnv1a(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_cannot_leave_the_directory_or_hide() {
        for (name, expected) in [
            ("shop-orders_v1.2", "shop-orders_v1.2"),
            ("../../etc/x", "%2E.%2F..%2Fetc%2Fx"),
            ("/a\\b:c", "%2Fa%5Cb%3Ac"),
            ("-rf *", "%2Drf%20%2A"),
            ("NUL.x", "%4EUL.x"),
            ("\u{e4}%", "%C3%A4%25"),
        ] {
            assert_eq!(file_names(&[name.to_owned()], "json")[name], format!("{expected}.json"));
        }
    }

    #[test]
    fn long_and_similar_names_get_distinct_files() {
        let names = ["Orders".to_owned(), "orders".into(), String::new(), "\u{e4}".repeat(200), "\u{e4}".repeat(201)];
        let files: BTreeSet<String> = file_names(&names, "json").values().map(|file| file.to_lowercase()).collect();
        assert_eq!(files.len(), names.len());
        assert!(files.iter().all(|file| file.len() < 255 && !file.starts_with('.')), "{files:?}");
    }
}
