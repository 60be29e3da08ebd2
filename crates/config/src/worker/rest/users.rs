//! Finds the password file of the REST API in the same way as Java: the JAAS file names it. It has one `NAME=PASSWORD`
//! line per user.

use std::collections::BTreeMap;
use std::path::PathBuf;

use connect_api::{ConnectError, Result};

use crate::jaas_file::{self, JAAS_FILE_OPTION_PREFIX};

/// The JAAS file section for the REST API.
const SECTION: &str = "KafkaConnect";

/// Kafka's built-in login module, the only one that is supported.
const MODULE: &str = "org.apache.kafka.connect.rest.basic.auth.extension.PropertyFileLoginModule";

/// Returns the path of the password file, from the JAAS file named in the environment variables.
pub fn password_file(variables: &BTreeMap<String, String>) -> Result<PathBuf> {
    let jaas_file = jaas_file::path(variables).ok_or_else(|| {
        ConnectError::config(format!(
            "rest.extension.classes enables password authentication, but no JAAS file is configured; set the \
             environment variable KAFKA_OPTS={JAAS_FILE_OPTION_PREFIX}FILE, as for Kafka Connect"
        ))
    })?;
    let to_error = |reason: String| ConnectError::config(format!("the JAAS file {jaas_file} cannot be used: {reason}"));
    let (class, module_options) = jaas_file::login_module(&jaas_file, SECTION).map_err(to_error)?;
    if class != MODULE {
        return Err(to_error(format!("{SECTION}: the login module is {class}, but only {MODULE} is supported")));
    }
    let file = module_options.get("file").map(PathBuf::from);
    file.ok_or_else(|| to_error(format!("{SECTION}: the `file` option is missing")))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn find(options: &str) -> Result<PathBuf> {
        password_file(&BTreeMap::from([("KAFKA_OPTS".to_owned(), options.to_owned())]))
    }

    #[test]
    fn password_file_is_found_as_in_kafka_connect() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name).display().to_string();
        let write_jaas_file = |module: &str| {
            let text = format!("KafkaConnect {{\n  {module} required file=\"{}\";\n}};\n", path("users"));
            fs::write(path("jaas.conf"), text).unwrap();
        };
        let options = format!("-Xmx1g \"{JAAS_FILE_OPTION_PREFIX}{}\"", path("jaas.conf"));
        write_jaas_file(MODULE);
        let users = directory.path().join("users");
        assert_eq!(find(&options).unwrap(), users);
        // Java also accepts a doubled `=`, and a URL instead of a path.
        assert_eq!(find(&format!("{JAAS_FILE_OPTION_PREFIX}=file://{}", path("jaas.conf"))).unwrap(), users);

        write_jaas_file("com.example.Ldap");
        assert!(find(&options).unwrap_err().message().contains("com.example.Ldap"));
        assert!(
            find(&format!("{JAAS_FILE_OPTION_PREFIX}{}", path("none"))).unwrap_err().message().contains(&path("none"))
        );
        assert!(find("-Xmx1g").unwrap_err().message().contains("KAFKA_OPTS="));
    }
}
