//! Limits the certificate and key files of a team's connectors. With another team's key, a connector could log in to
//! that team's database.

use super::{Config, Submission, strip_prefix_ignoring_case, trim_value};
use crate::Forbidden;

/// The parameters of database drivers that name such a file, in lower case and without `-` and `_`.
const DRIVER_PARAMETERS: [&str; 9] = [
    "sslca",
    "sslcert",
    "sslkey",
    "sslrootcert",
    "keystore",
    "truststore",
    "serversslcert",
    "clientcertificatekeystoreurl",
    "trustcertificatekeystoreurl",
];

/// Returns whether a setting or a parameter of a URL names a certificate or key file.
pub(super) fn names_key_file(name: &str) -> bool {
    let last_word = name.rsplit('.').next().unwrap_or(name).trim().replace(['-', '_'], "");

    name.ends_with("store.location") || DRIVER_PARAMETERS.iter().any(|it| last_word.eq_ignore_ascii_case(it))
}

/// PostgreSQL's `sslrootcert=system` stands for the system's authorities.
fn is_key_file(name: &str, value: &str) -> bool {
    names_key_file(name) && !(name.ends_with("sslrootcert") && value == "system")
}

/// Returns the certificate and key files in a setting.
fn key_files<'a>(name: &str, value: &'a str) -> Vec<&'a str> {
    let value = trim_value(value);

    if is_key_file(name, value) {
        return vec![value];
    }

    let Some(url) = strip_prefix_ignoring_case(value, "jdbc:") else { return Vec::new() };

    // Drivers differ in which `?` starts the parameters, so every one is tried.
    let starts = url.match_indices(['?', '&']).map(|(index, _)| &url[index + 1..]);
    let parameters = starts.filter_map(|rest| rest.split('&').next()?.split_once('='));

    parameters.filter(|(name, path)| is_key_file(name, path)).map(|(_, path)| path).collect()
}

impl Submission<'_> {
    /// An administrator may choose a file outside the team's paths, which keeps it from the team's editors. Its name
    /// must not come from a reference, whose value they may control.
    pub(super) fn check_key_files(&self, resolved: &Config) -> Result<(), Forbidden> {
        let Some(paths) = self.team_paths_setting else { return Ok(()) };

        let is_allowed = |file: &str| {
            let path = file.strip_prefix("file://").or_else(|| file.strip_prefix("file:")).unwrap_or(file);

            // A driver would decode the path first.
            file.is_empty() || (!path.contains('%') && self.allowed_paths.contains(path))
        };

        for (name, value) in resolved {
            let kept = self.config.get(name).filter(|_| self.is_unchanged(name));
            let kept = kept.map_or_else(Vec::new, |unresolved| key_files(name, unresolved));

            if !key_files(name, value).into_iter().all(|file| kept.contains(&file) || is_allowed(file)) {
                return Err(Forbidden(format!(
                    "the setting {name:?} names a certificate or key file outside {paths}; only an administrator can \
                     set that, and not through a reference"
                )));
            }
        }

        Ok(())
    }
}
