//! Recognizes the names of settings and parameters that hold secrets. This is needed because many plugins declare their
//! secrets as plain strings, or pass them on to a library without declaring them at all.

/// A word that ends with one of these denotes a secret.
const SECRET_ENDINGS: [&str; 16] = [
    "password",
    "passwords",
    "passwd",
    "pwd",
    "passphrase",
    "secret",
    "secrets",
    "token",
    "credential",
    "credentials",
    "authorization",
    "jaas",
    "userinfo",
    "keyfile",
    "cookie",
    "cookies",
];

/// The words that make a following `key` a secret, unlike the key of a record.
const KEY_QUALIFIERS: [&str; 18] = [
    "access",
    "account",
    "api",
    "app",
    "application",
    "auth",
    "client",
    "encryption",
    "keystore",
    "license",
    "master",
    "private",
    "sas",
    "secret",
    "shared",
    "signing",
    "ssl",
    "subscription",
];

/// The last words of names that say something about a secret without holding it, such as `token.endpoint.url`.
const DESCRIPTIVE_WORDS: &str = "algorithm arn attempts class column columns count dir directory enable enabled \
     encoding endpoint expiry factor field fields file filename format id interval jitter length lifetime location max \
     mechanism method min minutes mode ms name names param path pointer policy prefix property provider region \
     retries scope seconds size source strategy timeout topic ttl type uri url user username version";

/// Returns whether the name of a connector setting suggests that its value is a secret.
pub(super) fn is_secret_setting(name: &str) -> bool {
    // Ignore the alias that the user chose, as in `transforms.dropPassword.exclude`.
    let nested = name.strip_prefix("transforms.").or_else(|| name.strip_prefix("predicates."));
    is_secret_name(nested.and_then(|rest| rest.split_once('.')).map_or(name, |(_, setting)| setting))
}

/// Returns whether the name of a setting, URL parameter, header or JSON field suggests a secret.
pub(super) fn is_secret_name(name: &str) -> bool {
    let words = words(name);
    let Some(last) = words.last() else { return false };
    let is_secret_word = |word: &String| {
        SECRET_ENDINGS.iter().any(|ending| word.ends_with(ending))
            || word.strip_suffix("key").is_some_and(|qualifier| KEY_QUALIFIERS.contains(&qualifier))
    };
    let is_secret_pair = |pair: &[String]| match (pair[0].as_str(), pair[1].as_str()) {
        (qualifier, "key") => KEY_QUALIFIERS.contains(&qualifier),
        pair => matches!(pair, ("user", "info") | ("access", "signature")),
    };
    // Unlike other IDs, the secret ID of Vault's AppRole login is the password.
    let is_secret_id = matches!(&words[..], [.., before, id] if before == "secret" && id == "id");
    let is_descriptive = DESCRIPTIVE_WORDS.split(' ').any(|word| word == last) && !is_secret_id;

    (last == "pass" || words.iter().any(is_secret_word) || words.windows(2).any(is_secret_pair)) && !is_descriptive
}

/// What the name of a setting says about its value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueKind {
    Unknown,
    Headers,
    /// A list such as `token:string`, in which each name is a field name.
    FieldPairs,
    WebhookUrl,
    /// An expression over a record, such as `value.token == null`.
    Expression,
}

pub(super) fn value_kind(name: &str) -> ValueKind {
    let name = name.to_ascii_lowercase();
    let is_of_step = name.starts_with("transforms.") || name.starts_with("predicates.");

    match name.rsplit('.').next() {
        Some("renames" | "spec" | "map" | "mapping" | "mappings") => ValueKind::FieldPairs,
        _ if name.contains("header") => ValueKind::Headers,
        _ if name.contains("webhook") => ValueKind::WebhookUrl,
        Some("condition" | "filter" | "set" | "topic") if is_of_step => ValueKind::Expression,
        _ => ValueKind::Unknown,
    }
}

pub(super) fn is_jaas(name: &str) -> bool {
    name.ends_with("jaas.config")
}

/// Returns whether a setting has the form `user:password`.
pub(super) fn is_user_info(name: &str) -> bool {
    name.ends_with("user.info")
}

/// Splits a name into lowercase words, at punctuation and where a capital follows a lowercase letter.
fn words(name: &str) -> Vec<String> {
    let (mut words, mut previous) = (Vec::<String>::new(), '.');
    for c in name.chars() {
        if c.is_alphabetic() {
            match words.last_mut() {
                Some(word) if previous.is_alphabetic() && !(previous.is_lowercase() && c.is_uppercase()) => {
                    word.push(c.to_ascii_lowercase());
                }
                _ => words.push(c.to_ascii_lowercase().to_string()),
            }
        }
        previous = c;
    }
    words
}
