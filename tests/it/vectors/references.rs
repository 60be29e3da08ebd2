//! Runs config provider vectors against the same files and environment that were used to record them.
//!
//! A vector pairs an input with the result recorded from Kafka Connect.

use std::collections::BTreeMap;
use std::fs;

use connect_node::config::providers::Providers;
use serde_json::Value as Json;

use super::notation::props;

/// The placeholder that vectors use for the fixture directory.
const DIR_PLACEHOLDER: &str = "@D";

/// Resolves the references in a configuration. Where Java throws, any reported problem is accepted. A reference that
/// Java leaves unresolved must stay unresolved, and may be reported as a problem too.
pub fn check(vector: &Json) -> Result<(), String> {
    let fixture = include_str!("../../vectors/configvars-fixture.json");
    let fixture: Json = serde_json::from_str(fixture).map_err(|error| error.to_string())?;
    let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
    for (name, content) in props(&fixture["files"]) {
        let path = dir.path().join(name);
        let written = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(&path, content));
        written.map_err(|error| format!("{}: {error}", path.display()))?;
    }
    let root = dir.path().display().to_string();
    let with_root = |settings: &Json| -> BTreeMap<String, String> {
        props(settings).into_iter().map(|(name, text)| (name, text.replace(DIR_PLACEHOLDER, &root))).collect()
    };
    let expect = &vector["expect"];
    let providers = match Providers::new(&worker_settings(vector, &root), &props(&fixture["env"])) {
        Ok(providers) => providers,
        Err(_) if expect["phase"] == "configure" => return Ok(()),
        Err(error) => return Err(error.to_string()),
    };
    let (resolved, problems) = providers.resolve_partially(&with_root(&vector["input"]));
    let is_match = match expect["error"].is_string() {
        true => expect["phase"] == "transform" && !problems.is_empty(),
        false => *resolved.settings() == with_root(&expect["values"]),
    };
    if is_match { Ok(()) } else { Err(format!("got {:?} with {problems:?}", resolved.settings())) }
}

/// Returns the worker's provider settings.
fn worker_settings(vector: &Json, root: &str) -> BTreeMap<String, String> {
    let mut settings = BTreeMap::from([("config.providers".to_owned(), "file,dir,env".to_owned())]);
    for (name, class) in
        [("file", "FileConfigProvider"), ("dir", "DirectoryConfigProvider"), ("env", "EnvVarConfigProvider")]
    {
        let prefix = format!("config.providers.{name}");
        settings.insert(format!("{prefix}.class"), format!("org.apache.kafka.common.config.provider.{class}"));
        for (parameter, text) in props(&vector["provider_config"][name]) {
            settings.insert(format!("{prefix}.param.{parameter}"), text.replace(DIR_PLACEHOLDER, root));
        }
    }
    settings
}
