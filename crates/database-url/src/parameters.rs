//! Holds the parameters of a URL.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Paths and config provider references stay readable, because the worker checks and resolves them without decoding.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'.')
    .remove(b'-')
    .remove(b'_')
    .remove(b':')
    .remove(b'$')
    .remove(b'{')
    .remove(b'}');

/// Names with their percent-encoded values. Methods take and return decoded values, and match names in every
/// [spelling](canonical).
#[derive(Clone, Default)]
pub struct Parameters(Vec<(String, String)>);

impl Parameters {
    /// Parses `name=value&name=value`. The last value of a name wins.
    pub fn parse(query: &str) -> Parameters {
        let mut parameters = Parameters::default();

        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));

            // Other plus signs stay as written. A PostgreSQL sink reads them as spaces, and a source does not.
            let has_spaces = name == "options" && (value.starts_with("-c+") || value.contains("+-"));
            parameters.set_encoded(name, if has_spaces { value.replace('+', "%20") } else { value.to_owned() });
        }
        parameters
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, String)> {
        self.0.iter().map(|(name, value)| (name.as_str(), decode(value)))
    }

    /// Returns the parameters with their leading `?`, if there are any.
    pub fn to_query(&self) -> String {
        let pairs: Vec<String> = self.0.iter().map(|(name, value)| format!("{name}={value}")).collect();

        if pairs.is_empty() { String::new() } else { format!("?{}", pairs.join("&")) }
    }

    pub(crate) fn get(&self, name: &str) -> Option<String> {
        let wanted = canonical(name);

        self.0.iter().rfind(|(name, _)| canonical(name) == wanted).map(|(_, value)| decode(value))
    }

    /// Removes a parameter, and returns its value unless that is empty.
    pub fn take(&mut self, name: &str) -> Option<String> {
        let value = self.get(name);
        let wanted = canonical(name);

        self.0.retain(|(name, _)| canonical(name) != wanted);
        value.filter(|value| !value.is_empty())
    }

    pub fn set(&mut self, name: &str, value: &str) {
        self.set_encoded(name, encode(value));
    }

    pub(crate) fn rename(&mut self, name: &str, new_name: &str) {
        let wanted = canonical(name);

        for (name, _) in self.0.iter_mut().filter(|(name, _)| canonical(name) == wanted) {
            new_name.clone_into(name);
        }
    }

    fn set_encoded(&mut self, name: &str, value: String) {
        self.0.retain(|(other, _)| other != name);
        self.0.push((name.to_owned(), value));
    }
}

/// Returns the form that `sslMode`, `ssl-mode` and `ssl_mode` have in common.
pub(crate) fn canonical(word: &str) -> String {
    word.trim().replace(['-', '_'], "").to_ascii_lowercase()
}

pub(crate) fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

/// Text that does not decode to UTF-8 was not encoded, and is kept.
pub(crate) fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8().map_or_else(|_| text.to_owned(), String::from)
}

/// Returns whether a value comes from a config provider, and is therefore not known yet.
pub(crate) fn has_reference(value: &str) -> bool {
    value.contains("${")
}
