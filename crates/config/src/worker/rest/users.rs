//! Loads and verifies the credentials for the REST API. They are read from the same files as in Java: the JAAS file
//! names a password file with one `NAME=PASSWORD` line per user.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use connect_api::{ConnectError, Result};

use crate::jaas_file::{self, JAAS_FILE_OPTION_PREFIX};
use crate::{settings_file, text};

/// The JAAS file section for the REST API.
const SECTION: &str = "KafkaConnect";

/// Kafka's built-in login module, the only one that is supported.
const MODULE: &str = "org.apache.kafka.connect.rest.basic.auth.extension.PropertyFileLoginModule";

/// The user names and passwords for the REST API. If there are none, every request is rejected.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Users(BTreeMap<String, String>);

/// Omits the passwords.
impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Users {
    /// Loads the users from the JAAS file named in the environment variables.
    pub fn load(variables: &BTreeMap<String, String>) -> Result<Self> {
        let jaas_file = jaas_file::path(variables).ok_or_else(|| {
            ConnectError::config(format!(
                "rest.extension.classes enables password authentication, but no JAAS file is configured; set the \
                 environment variable KAFKA_OPTS={JAAS_FILE_OPTION_PREFIX}FILE, as for Kafka Connect"
            ))
        })?;
        let to_error =
            |reason: String| ConnectError::config(format!("the JAAS file {jaas_file} cannot be used: {reason}"));
        let (class, module_options) = jaas_file::login_module(&jaas_file, SECTION).map_err(to_error)?;
        if class != MODULE {
            return Err(to_error(format!("{SECTION}: the login module is {class}, but only {MODULE} is supported")));
        }
        let file =
            module_options.get("file").ok_or_else(|| to_error(format!("{SECTION}: the `file` option is missing")))?;
        let to_error =
            |reason: String| ConnectError::config(format!("the password file {file} cannot be used: {reason}"));
        let password_file =
            text::read(Path::new(file)).and_then(|content| settings_file::parse(&content)).map_err(to_error)?;
        // Reject an empty password file. Java accepts such a file and then admits any credentials.
        if password_file.props.is_empty() {
            return Err(to_error("the file is empty; add a NAME=PASSWORD line for each user".to_owned()));
        }
        for warning in password_file.warnings {
            tracing::warn!(%file, "{warning}");
        }
        Ok(Users(password_file.props))
    }

    /// Returns whether the password is correct for this user. The comparison time does not reveal how much of the
    /// password matches.
    pub fn authenticate(&self, name: &str, password: &str) -> bool {
        self.0.get(name).is_some_and(|expected| {
            let differences = expected.bytes().zip(password.bytes()).fold(0, |all, (one, other)| all | (one ^ other));
            expected.len() == password.len() && differences == 0
        })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn load(options: &str) -> Result<Users> {
        Users::load(&BTreeMap::from([("KAFKA_OPTS".to_owned(), options.to_owned())]))
    }

    #[test]
    fn users_load_from_same_files_as_kafka_connect() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name).display().to_string();
        let write_jaas_file = |module: &str| {
            let text = format!("KafkaConnect {{\n  {module} required file=\"{}\";\n}};\n", path("users"));
            fs::write(path("jaas.conf"), text).unwrap();
        };
        let options = format!("-Xmx1g \"{JAAS_FILE_OPTION_PREFIX}{}\"", path("jaas.conf"));
        write_jaas_file(MODULE);
        fs::write(path("users"), "# people\nann=hunter2\nbob : a b\n").unwrap();
        let users = load(&options).unwrap();
        assert!(users.authenticate("ann", "hunter2") && users.authenticate("bob", "a b"));
        for (name, password) in [("ann", "hunter"), ("ann", "hunter22"), ("ann", ""), ("eve", "hunter2"), ("", "")] {
            assert!(!users.authenticate(name, password), "{name}:{password}");
        }
        assert!(!format!("{users:?}").contains("hunter2"));
        // Java also accepts a doubled `=`, and a URL instead of a path.
        assert_eq!(load(&format!("{JAAS_FILE_OPTION_PREFIX}=file://{}", path("jaas.conf"))).unwrap(), users);

        fs::write(path("users"), "").unwrap();
        assert!(load(&options).unwrap_err().message().contains("is empty"));
        write_jaas_file("com.example.Ldap");
        assert!(load(&options).unwrap_err().message().contains("com.example.Ldap"));
        assert!(
            load(&format!("{JAAS_FILE_OPTION_PREFIX}{}", path("none"))).unwrap_err().message().contains(&path("none"))
        );
        assert!(load("-Xmx1g").unwrap_err().message().contains("KAFKA_OPTS="));
    }
}
