//! Reads the current context of kubeconfig files. As in kubectl, the first file that defines a name wins, and relative
//! paths start at the directory of the file that contains them.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_http::Tls;
use yaml_rust2::{Yaml, YamlLoader};

use crate::connection::{Connection, DEFAULT_NAMESPACE, bearer, read_file};

/// Fields that change where a request goes or whose permissions it has, and must therefore not be ignored.
const UNSUPPORTED_CLUSTER_FIELDS: [&str; 2] = ["proxy-url", "tls-server-name"];
const UNSUPPORTED_USER_FIELDS: [&str; 3] = ["as", "as-groups", "as-uid"];

/// Fields that obtain credentials from another program.
const CREDENTIAL_PLUGIN_FIELDS: [&str; 2] = ["exec", "auth-provider"];

struct Kubeconfig<'a> {
    path: &'a Path,
    root: Yaml,
}

/// A context, cluster or user.
struct Entry<'a> {
    path: &'a Path,
    kind: &'a str,
    name: &'a str,
    fields: &'a Yaml,
}

/// Returns the connection of the current context, or `None` if no file selects a context.
pub(crate) fn connection(paths: &[&Path]) -> Result<Option<Connection>, String> {
    let files = paths.iter().map(|path| Kubeconfig::read(path)).collect::<Result<Vec<_>, _>>()?;
    let Some(current) = files.iter().find_map(|file| text(&file.root["current-context"])) else { return Ok(None) };
    let context = find(&files, "context", current)?;
    let cluster = find(&files, "cluster", context.required("cluster")?)?;
    cluster.reject(&UNSUPPORTED_CLUSTER_FIELDS, "remove it")?;
    let mut connection = Connection {
        server: cluster.required("server")?.to_owned(),
        tls: Tls {
            trusted_pem: cluster.pem("certificate-authority")?,
            skip_verification: cluster.fields["insecure-skip-tls-verify"].as_bool().unwrap_or(false),
            ..Tls::default()
        },
        authorization: None,
        namespace: context.text("namespace").unwrap_or(DEFAULT_NAMESPACE).to_owned(),
        identity: format!("the anonymous user of {}", context.path.display()),
    };
    if let Some(name) = context.text("user") {
        add_credentials(&mut connection, &find(&files, "user", name)?)?;
    }
    Ok(Some(connection))
}

fn add_credentials(connection: &mut Connection, user: &Entry<'_>) -> Result<(), String> {
    user.reject(&UNSUPPORTED_USER_FIELDS, "use the credentials of that user directly")?;
    connection.identity = format!("the user {} of {}", user.name, user.path.display());
    connection.tls.identity_pem = match (user.pem("client-key")?, user.pem("client-certificate")?) {
        (Some(key), Some(certificate)) => Some(format!("{key}\n{certificate}")),
        (None, None) => None,
        _ => return Err(user.error("client-certificate and client-key must be set together")),
    };
    let token = user.file("tokenFile")?.or(user.text("token").map(str::to_owned));
    let login = user.text("username").zip(user.text("password"));
    let basic = login.map(|(name, password)| format!("Basic {}", STANDARD.encode(format!("{name}:{password}"))));
    connection.authorization = token.as_deref().map(bearer).or(basic);
    if connection.authorization.is_none() && connection.tls.identity_pem.is_none() {
        user.reject(&CREDENTIAL_PLUGIN_FIELDS, "use token, tokenFile or a client certificate")?;
    }
    Ok(())
}

impl<'a> Kubeconfig<'a> {
    fn read(path: &'a Path) -> Result<Self, String> {
        // The parser's own message is omitted, because it may quote a credential.
        let documents = YamlLoader::load_from_str(&read_file(path)?)
            .map_err(|error| format!("{} is not valid YAML at line {}", path.display(), error.marker().line()))?;
        Ok(Kubeconfig { path, root: documents.into_iter().next().unwrap_or(Yaml::Null) })
    }
}

fn find<'a>(files: &'a [Kubeconfig<'a>], kind: &'a str, name: &'a str) -> Result<Entry<'a>, String> {
    let list = format!("{kind}s");
    let found = files.iter().find_map(|file| {
        let item = file.root[list.as_str()].as_vec()?.iter().find(|item| text(&item["name"]) == Some(name))?;
        Some(Entry { path: file.path, kind, name, fields: &item[kind] })
    });
    found.ok_or_else(|| {
        let paths: Vec<String> = files.iter().map(|file| file.path.display().to_string()).collect();
        format!("the {kind} {name} is not defined in the kubeconfig {}", paths.join(", "))
    })
}

fn text(value: &Yaml) -> Option<&str> {
    value.as_str().filter(|text| !text.is_empty())
}

impl<'a> Entry<'a> {
    fn error(&self, reason: &str) -> String {
        format!("the {} {} in {}: {reason}", self.kind, self.name, self.path.display())
    }

    fn text(&self, field: &str) -> Option<&'a str> {
        text(self.fields.as_hash()?.get(&Yaml::String(field.to_owned()))?)
    }

    fn required(&self, field: &str) -> Result<&'a str, String> {
        self.text(field).ok_or_else(|| self.error(&format!("{field} is not set")))
    }

    fn reject(&self, fields: &[&str], remedy: &str) -> Result<(), String> {
        let is_set = |field: &str| !matches!(self.fields[field], Yaml::BadValue | Yaml::Null);
        match fields.iter().find(|field| is_set(field)) {
            Some(field) => Err(self.error(&format!("{field} is not supported; {remedy}"))),
            None => Ok(()),
        }
    }

    /// Reads the file that a field names.
    fn file(&self, field: &str) -> Result<Option<String>, String> {
        let dir = self.path.parent().unwrap_or(Path::new(""));
        let content = self.text(field).map(|file| read_file(&dir.join(file))).transpose();
        content.map_err(|reason| self.error(&format!("{field}: {reason}")))
    }

    /// Returns the PEM text in `FIELD-data`, or else in the file that `FIELD` names.
    fn pem(&self, field: &str) -> Result<Option<String>, String> {
        let Some(data) = self.text(&format!("{field}-data")) else { return self.file(field) };
        let decoded = STANDARD.decode(data.split_whitespace().collect::<String>());
        let pem = decoded.ok().and_then(|bytes| String::from_utf8(bytes).ok());
        pem.map(Some).ok_or_else(|| self.error(&format!("{field}-data is not PEM in base64")))
    }
}
