//! Learns from a cluster which settings its plugins declare as passwords. A Java worker masks nothing itself, and no
//! worker can mask a value that is still in a file.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use connect_access::secrets::SecretRules;
use connect_client::{Client, Error, Request};
use connect_rest_model::{ConfigKeyInfo, ValidationResponse};

use super::files::Config;

/// Longer than the 60 s for which a worker waits for its scan of a plugin that has just been installed.
const DEFINITION_TIMEOUT: Duration = Duration::from_secs(100);

const CONNECTOR_CLASS: &str = "connector.class";

/// The names of each plugin's password settings, which are requested once per class.
pub struct PasswordSettings<'a> {
    client: &'a Client,
    /// `None` if the cluster does not describe the class.
    by_class: BTreeMap<String, Option<Vec<String>>>,
    /// The first failure that says nothing about the class. Secrets may have been missed if there is one.
    failure: Option<Error>,
    /// Settings that are secret whatever the plugins say.
    declared: BTreeSet<String>,
}

impl<'a> PasswordSettings<'a> {
    pub fn new(client: &'a Client) -> Self {
        PasswordSettings { client, by_class: BTreeMap::new(), failure: None, declared: BTreeSet::new() }
    }

    /// Treats these settings as passwords too.
    pub fn with_settings(self, settings: Vec<String>) -> Self {
        PasswordSettings { declared: settings.into_iter().collect(), ..self }
    }

    /// Returns rules that find the secrets of all these configurations. Call [`Self::finish`] before relying on them.
    pub fn rules(&mut self, configs: &[&Config]) -> SecretRules {
        let mut names = self.declared.clone();
        for (setting, class) in configs.iter().copied().flatten() {
            let Some(prefix) = settings_prefix(setting, configs) else { continue };
            let class = class.trim();
            if !self.by_class.contains_key(class) && self.failure.is_none() {
                match self.request(class, setting == CONNECTOR_CLASS) {
                    Ok(passwords) => drop(self.by_class.insert(class.to_owned(), passwords)),
                    Err(error) => self.failure = Some(error),
                }
            }
            let passwords = self.by_class.get(class).into_iter().flatten().flatten();
            names.extend(passwords.map(|name| format!("{prefix}{name}")));
        }
        configs.iter().copied().fold(SecretRules::new(names), SecretRules::for_class_of)
    }

    /// Returns the classes that the cluster did not describe, or an error if it could not be asked.
    pub fn finish(self) -> Result<Vec<String>, Error> {
        let unknown = self.by_class.into_iter().filter(|(_, passwords)| passwords.is_none()).map(|(class, _)| class);
        self.failure.map_or_else(|| Ok(unknown.collect()), Err)
    }

    fn request(&self, class: &str, is_connector: bool) -> Result<Option<Vec<String>>, Error> {
        let request = Request::get(&["connector-plugins", class, "config"]).timeout(DEFINITION_TIMEOUT);
        let mut keys = self.client.fetch::<Vec<ConfigKeyInfo>>(&request);
        // Before version 3.2, Kafka Connect describes settings only in a validation.
        if is_connector && keys.as_ref().is_err_and(|error| error.status() == Some(404)) {
            let request = Request::put(&["connector-plugins", class, "config", "validate"]).repeatable();
            let request = request.json(&BTreeMap::from([(CONNECTOR_CLASS, class), ("topics", "any")]));
            let response = self.client.fetch::<ValidationResponse>(&request);
            keys = response.map(|response| response.configs.into_iter().filter_map(|it| it.definition).collect());
        }
        match keys {
            Ok(keys) => {
                Ok(Some(keys.into_iter().filter(|key| key.setting_type == "PASSWORD").map(|key| key.name).collect()))
            }
            Err(Error::Invalid(_) | Error::Status { status: 400 | 404 | 500, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// If `setting` names a plugin, returns the prefix of that plugin's settings.
fn settings_prefix(setting: &str, configs: &[&Config]) -> Option<String> {
    match setting {
        CONNECTOR_CLASS => Some(String::new()),
        "key.converter" | "value.converter" | "header.converter" => Some(format!("{setting}.")),
        _ => {
            let owner = setting.strip_suffix(".type")?;
            let (list, alias) =
                owner.split_once('.').filter(|(list, _)| matches!(*list, "transforms" | "predicates"))?;
            // A dot may also belong to a setting of the plugin, as in `transforms.time.target.type`.
            let mut listed = configs.iter().filter_map(|config| config.get(list)).flat_map(|list| list.split(','));
            (!alias.contains('.') || listed.any(|listed| listed.trim() == alias)).then(|| format!("{owner}."))
        }
    }
}
