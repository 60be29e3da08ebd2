//! Chooses a version to go back to, and turns its masked configuration into one that can be stored again.

use connect_access::secrets::{self, HIDDEN, SecretRules};

use crate::{Config, Entry};

/// Returns the latest version that delivered records. Without one, it returns the latest that ran and whose settings are
/// not known to fail. `changes` are a connector's changes, from the one that stored the faulty version backwards.
pub(crate) fn best_replaced_version(changes: impl Iterator<Item = Entry>) -> Option<u64> {
    let mut faulty: Vec<Config> = Vec::new();
    let mut unproven = None;

    for (index, entry) in changes.enumerate() {
        faulty.extend(entry.after.and_then(|after| after.config).filter(|_| index == 0));
        let replaced = entry.before?;

        match (entry.replaced_broken, entry.replaced_unproven) {
            (true, _) => faulty.extend(replaced.config),
            (false, false) => return Some(replaced.change.version),
            (false, true) if replaced.config.as_ref().is_some_and(|config| faulty.contains(config)) => {}
            (false, true) => unproven = unproven.or(Some(replaced.change.version)),
        }
    }

    unproven
}

/// A configuration with its secrets filled in. Does not implement `Debug`, because it holds them.
pub struct RestoredConfig {
    pub config: Config,
    /// The settings that still hold a placeholder.
    pub missing_secrets: Vec<String>,
}

/// Replaces the placeholders in `masked` with the values in `supplied`, or else with the secrets in `current`, which is
/// empty for a deleted connector. Fails with the name of a supplied setting that is not hidden in `masked`.
pub fn restore_secrets(
    masked: &Config,
    rules: &SecretRules,
    current: &Config,
    supplied: &Config,
) -> Result<RestoredConfig, String> {
    let is_hidden = |name: &str| masked.get(name).is_some_and(|value| rules.is_placeholder(name, value));
    if let Some(name) = supplied.keys().find(|name| !is_hidden(name)) {
        return Err(name.clone());
    }
    let mut restored = RestoredConfig { config: masked.clone(), missing_secrets: Vec::new() };
    for (name, value) in restored.config.iter_mut().filter(|(name, _)| is_hidden(name)) {
        // An empty value is not a secret to keep: the rollback may be meant to undo its removal.
        let present = current.get(name).filter(|present| !present.trim().is_empty() && !present.contains(HIDDEN));
        match supplied.get(name).cloned().or_else(|| secrets::restore(value, present?)) {
            Some(secret) => *value = secret,
            None => restored.missing_secrets.push(name.clone()),
        }
    }
    Ok(restored)
}

#[cfg(test)]
mod tests {
    use connect_storage::change::Change;

    use super::*;
    use crate::Version;
    use crate::versions::tests::config;

    #[test]
    fn version_that_delivered_is_preferred_to_one_that_only_ran() {
        // Each version is its setting, and whether it delivered, was idle or failed. The last is the current one.
        for (versions, expected) in [
            ("a:delivered b:idle c:failed", Some(1)),
            ("a:idle b:idle c:failed", Some(2)),
            ("a:idle b:idle c:failed b:failed", Some(1)),
            ("a:idle b:idle b:failed c:failed", Some(1)),
            ("a:delivered b:delivered c:failed d:idle e:failed", Some(2)),
            ("a:idle a:failed", None),
        ] {
            let version = |(number, text): (u64, &str)| {
                let change = Change { version: number, ..Change::default() };
                (Version { offset: 0, change, config: Some(config(&[("x", &text[..1])])) }, text[2..].to_owned())
            };
            let parsed: Vec<_> = (1..).zip(versions.split(' ')).map(version).collect();
            let changes = parsed.windows(2).rev().map(|pair| Entry {
                before: Some(pair[0].0.clone()),
                after: Some(pair[1].0.clone()),
                replaced_broken: pair[0].1 == "failed",
                replaced_unproven: pair[0].1 == "idle",
                ..Entry::default()
            });

            assert_eq!(best_replaced_version(changes), expected, "{versions}");
        }
    }

    const OLD: [(&str, &str); 3] = [("password", "old-1"), ("url", "jdbc:mysql://old/db?password=old-2"), ("x", "1")];

    fn restored(current: &[(&str, &str)], supplied: &[(&str, &str)]) -> Result<(Config, Vec<String>), String> {
        let rules = SecretRules::default();
        let restored = restore_secrets(&rules.mask_config(&config(&OLD)), &rules, &config(current), &config(supplied))?;
        Ok((restored.config, restored.missing_secrets))
    }

    #[test]
    fn present_secrets_are_kept() {
        let current = [("password", "${env:PASSWORD}"), ("url", "jdbc:mysql://new/db?password=new-2"), ("y", "2")];
        let expected = [("password", "${env:PASSWORD}"), ("url", "jdbc:mysql://old/db?password=new-2"), ("x", "1")];
        assert_eq!(restored(&current, &[]), Ok((config(&expected), vec![])));
    }

    #[test]
    fn supplied_secrets_take_precedence() {
        assert_eq!(restored(&[("password", "new-1")], &OLD[..2]), Ok((config(&OLD), vec![])));
        assert_eq!(restored(&[], &OLD), Err("x".into()), "only secrets can be supplied");
    }

    #[test]
    fn secrets_without_a_present_value_are_missing() {
        for current in [&[][..], &[("password", ""), ("url", "jdbc:mysql://new/db")]] {
            assert_eq!(restored(current, &[]).unwrap().1, ["password", "url"]);
        }
    }
}
