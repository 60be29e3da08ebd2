//! Applies `-Djavax.net.ssl.trustStore` to Kafka clients. A Java client without a trust store of its own uses that one.

use std::collections::BTreeMap;

use connect_api::Props;

use super::system_properties;
use crate::client_settings::{self, ClientKind};

const PROTOCOL: &str = "security.protocol";
const LOCATION: &str = "ssl.truststore.location";
const PASSWORD: &str = "ssl.truststore.password";

/// Adds the JVM's trust store to the worker settings of each client that uses TLS and has no trust store. If the store
/// cannot be read, the clients keep the system's certificates, and a warning is returned.
pub(crate) fn add_default_trust_store(settings: &mut Props, variables: &BTreeMap<String, String>) -> Option<String> {
    let needs_store = |prefix: &&str| {
        let setting = |name: &str| settings.get(&format!("{prefix}{name}")).map_or("", |text| text.trim());
        let has_store = !setting(LOCATION).is_empty() || !setting("ssl.truststore.certificates").is_empty();
        setting(PROTOCOL).to_ascii_uppercase().ends_with("SSL") && !has_store
    };
    let prefixes: Vec<&str> = ["", "producer.", "consumer.", "admin."].into_iter().filter(needs_store).collect();
    let mut properties = system_properties(variables);
    let location = properties.remove("javax.net.ssl.trustStore").filter(|_| !prefixes.is_empty())?;
    let mut store = Props::from([(LOCATION.to_owned(), location)]);
    store.extend(properties.remove("javax.net.ssl.trustStorePassword").map(|text| (PASSWORD.to_owned(), text)));

    let mut trial = store.clone();
    trial.insert(PROTOCOL.to_owned(), "SSL".to_owned());
    if let Some(problem) = client_settings::translate(ClientKind::Admin, &trial).1.first() {
        return Some(format!(
            "Kafka clients trust the system's certificates, because -Djavax.net.ssl.trustStore cannot be used \
             ({problem}); correct it, or set {LOCATION}"
        ));
    }
    for prefix in prefixes {
        settings.extend(store.iter().map(|(name, text)| (format!("{prefix}{name}"), text.clone())));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::properties;

    const STORE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../keystores/testdata/trust.jks");

    /// Returns the names of the settings that point to the JVM's trust store, and the warning.
    fn apply(lines: &str, options: &str) -> (Vec<String>, Option<String>) {
        let mut settings = properties::from_text(lines).unwrap();
        let warning = add_default_trust_store(&mut settings, &[("KAFKA_OPTS".to_owned(), options.to_owned())].into());
        (settings.into_iter().filter(|(_, text)| text == STORE).map(|(name, _)| name).collect(), warning)
    }

    #[test]
    fn only_tls_clients_without_trust_store_get_the_default() {
        let option = format!("-Djavax.net.ssl.trustStore={STORE}");
        let lines = "security.protocol=SSL\nssl.truststore.location=/own\nproducer.security.protocol=SASL_SSL\n\
                     consumer.security.protocol=PLAINTEXT";
        assert_eq!(apply(lines, &option), (vec![format!("producer.{LOCATION}")], None));
        assert_eq!(apply("", "-Djavax.net.ssl.trustStore=/no/such"), (vec![], None));

        let (names, warning) =
            apply("security.protocol=SSL", &format!("{option} -Djavax.net.ssl.trustStorePassword=hunter2"));
        let warning = warning.expect("the password is wrong");
        assert!(names.is_empty() && warning.contains("cannot be used") && !warning.contains("hunter2"), "{warning}");
    }
}
