//! Loads the access file and the users files, and reloads them when they change.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use connect_access::oidc::{self, Issuer};
use connect_access::settings::AllowedPaths;
use connect_access::{ANONYMOUS, AccessControl, InvalidEntry, Rules, TeamGap, Users};
use connect_config::teams::Teams;
use connect_config::worker::JavaConfig;
use connect_config::worker::rest::{
    Authentication, ClientAuth, OidcClientConfig, OidcConfig, PasswordSource, RestConfig, password_source,
};
use connect_config::{environment, settings_file, text};
use futures_util::FutureExt;
use tokio::runtime::Runtime;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::listeners::BoundListener;
use super::login_modules;

/// The interval between reads of the files. A change takes effect after two of them.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A worker's access control, and the files that it comes from.
pub(super) struct AccessFiles {
    pub(super) control: Arc<AccessControl>,
    files: Vec<WatchedFile>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FileKind {
    Access,
    Users,
    /// The users file that a JAAS file names.
    Passwords,
}

impl FileKind {
    fn description(self) -> &'static str {
        match self {
            FileKind::Access => "the access file",
            FileKind::Users => "the users file",
            FileKind::Passwords => "the password file",
        }
    }
}

/// The content of a file, or the reason why it cannot be read. Timestamps are not compared, because a replaced file may
/// keep its old one.
type Content = Result<Vec<u8>, String>;

struct WatchedFile {
    kind: FileKind,
    path: PathBuf,
    /// The content that was last applied or reported as invalid.
    handled: Content,
    /// The content at the last read.
    seen: Content,
}

impl AccessFiles {
    /// Reads the files. Fails if one is invalid, because there are no previous rules to fall back on.
    pub(super) fn load(config: &RestConfig, teams: &Teams, java: &JavaConfig) -> Result<Self> {
        let has_certificates =
            [&config.tls, &config.admin_tls].into_iter().flatten().any(|tls| tls.client_auth != ClientAuth::None);
        let mut control = AccessControl::new(issuer(&config.access.oidc)?, has_certificates).with_teams(teams.clone());
        let allowed_paths = AllowedPaths(config.access.allowed_paths.clone());
        let passwords = match config.authentication {
            Authentication::Open => None,
            Authentication::BasicAuth => match password_source(&environment::variables())? {
                PasswordSource::File(path) => Some(path),
                PasswordSource::LoginModules { jaas_file } => {
                    check_is_private("the JAAS file", &jaas_file, &allowed_paths)?;
                    for file in login_modules::files_of_modules(&jaas_file)? {
                        check_is_private("a login module's file", &file, &allowed_paths)?;
                    }
                    control = control.with_login_modules(login_modules::start(java, &jaas_file)?);
                    None
                }
            },
            Authentication::DenyAll => {
                // With no users, all credentials are invalid.
                control.set_users(FileKind::Passwords.description(), Users::default());
                None
            }
        };
        // The access file comes first, because the meaning of the password file depends on whether there is one.
        let paths = [
            (FileKind::Access, config.access.file.clone()),
            (FileKind::Users, config.access.users_file.clone()),
            (FileKind::Passwords, passwords),
        ];
        let mut files = Vec::new();
        for (kind, path) in paths.into_iter().filter_map(|(kind, path)| Some((kind, path?))) {
            let name = format!("{} {}", kind.description(), path.display());
            check_is_private(kind.description(), &path, &allowed_paths)?;
            let content = text::read(&path);
            let file = WatchedFile { kind, path, handled: content.clone(), seen: content };
            file.apply(&control, true).with_context(|| format!("{name} cannot be used"))?;
            // A pipe can be read only once.
            if file.path.is_file() {
                files.push(file);
            }
        }
        Ok(AccessFiles { control: Arc::new(control), files })
    }

    /// Keeps the files and the OIDC issuer's keys up to date, until the runtime stops. They have separate tasks, so
    /// that a slow issuer cannot delay the removal of a user.
    pub(super) fn reload_on_change(self, runtime: &Runtime) {
        let AccessFiles { control, files } = self;
        log_team_gaps(&control);

        if control.issuer().is_some() {
            let refresh = |control: &mut Arc<AccessControl>| {
                if let Some(issuer) = control.issuer() {
                    issuer.refresh(Instant::now());
                }
            };
            runtime.spawn(repeat(control.clone(), refresh).boxed());
        }
        if !files.is_empty() {
            let poll = |(control, files): &mut (Arc<AccessControl>, Vec<WatchedFile>)| {
                files.iter_mut().for_each(|file| file.poll(control));
            };
            runtime.spawn(repeat((control, files), poll).boxed());
        }
    }
}

fn check_is_private(description: &str, path: &Path, allowed_paths: &AllowedPaths) -> Result<()> {
    if path.canonicalize().is_ok_and(|path| allowed_paths.contains_path(&path)) {
        let path = path.display();
        bail!(
            "{description} {path} is in access.allowed.paths, where editors could read and change it; move it elsewhere"
        );
    }

    Ok(())
}

fn log_team_gaps(control: &AccessControl) {
    let gaps = control.team_gaps();

    for TeamGap { message, remedy } in gaps.mistyped_patterns.iter().chain(&gaps.unlimited_editors) {
        tracing::warn!("{message}. {remedy}");
    }
}

/// Runs a blocking step once per [`POLL_INTERVAL`].
async fn repeat<T: Send + 'static>(mut state: T, step: fn(&mut T)) {
    loop {
        let run = move || {
            step(&mut state);
            state
        };
        let Ok(next) = spawn_blocking(run).await else { return };
        state = next;
        sleep(POLL_INTERVAL).await;
    }
}

fn issuer(config: &OidcConfig) -> Result<Option<Issuer>> {
    let OidcConfig { issuer, audiences, audience_claim, algorithms, user_claim, groups_claim, client } = config.clone();
    let Some(issuer) = issuer else { return Ok(None) };

    let OidcClientConfig { id, scopes, parameters, uses_id_token } = client;
    let client = oidc::ClientSettings { id, scopes, parameters, uses_id_token };
    let settings = oidc::Settings { issuer, audiences, audience_claim, algorithms, user_claim, groups_claim, client };
    Issuer::new(settings).map(Some).map_err(anyhow::Error::msg)
}

impl WatchedFile {
    /// Applies a change once the file has had the same content twice in a row. A file that is still being written may
    /// be valid and yet grant too much: `ci=edit shop-*` starts with `ci=edit`.
    fn poll(&mut self, control: &AccessControl) {
        let previous = std::mem::replace(&mut self.seen, text::read(&self.path));
        if self.seen != previous || self.seen == self.handled {
            return;
        }
        self.handled = previous;
        let (name, file) = (self.kind.description(), self.path.display());
        let problem = match self.apply(control, false) {
            Ok(()) => {
                tracing::info!(target: connect_access::audit::TARGET, %file, "reloaded {name}");
                if self.kind == FileKind::Access {
                    log_team_gaps(control);
                }
                None
            }
            Err(error) => {
                tracing::error!(%file, "{name} cannot be used: {error}. Its previous content remains in effect");
                Some(format!("{name} is invalid, so its previous content remains in effect; see the worker's log"))
            }
        };
        control.set_file_problem(name, problem);
    }

    /// Parses the content and puts it into effect.
    fn apply(&self, control: &AccessControl, is_startup: bool) -> Result<()> {
        let content = self.handled.as_ref().map_err(|reason| anyhow!("{reason}"))?;
        let entries = settings_file::parse(content).map_err(anyhow::Error::msg)?;
        let locate = |InvalidEntry { name, reason }: InvalidEntry| match entries.lines.get(&name) {
            Some(line) => anyhow!("line {line}: {reason}"),
            None => anyhow!(reason),
        };
        let set_users = |users: Users| {
            for warning in users.warnings() {
                tracing::warn!(file = %self.path.display(), "{}", locate(warning.clone()));
            }
            control.set_users(self.kind.description(), users);
        };
        match self.kind {
            FileKind::Access => control.set_rules(Rules::parse(&entries.props).map_err(locate)?),
            // Java accepts an empty password file, and then admits any credentials.
            FileKind::Passwords if is_startup && entries.props.is_empty() => {
                bail!("the file is empty; add a NAME=PASSWORD line for each user")
            }
            FileKind::Passwords => {
                let users = Users::parse_password_file(&entries.props, control.has_roles());
                set_users(users.map_err(locate)?);
            }
            FileKind::Users => set_users(Users::parse(&entries.props).map_err(locate)?),
        }
        for warning in &entries.warnings {
            tracing::warn!(file = %self.path.display(), "{warning}");
        }
        Ok(())
    }
}

/// Makes a REST API without users or roles read-only. If other machines can reach it, only its health and metrics
/// remain.
pub(super) fn restrict_if_open(
    control: &AccessControl,
    config: &RestConfig,
    listeners: &[BoundListener],
) -> Result<()> {
    if control.has_roles() || config.access.users_file.is_some() || config.authentication != Authentication::Open {
        return Ok(());
    }
    let role = if public_address(listeners).is_some() { "monitor" } else { "view" };
    let rules = Rules::parse(&[(ANONYMOUS.to_owned(), role.to_owned())].into());
    control.set_rules(rules.map_err(|invalid| anyhow!(invalid.reason))?);
    tracing::info!(
        "clients of the REST API have the role {role}; set access.file to allow more (docs/guides/mirror.md)"
    );
    Ok(())
}

/// Returns the address of a listener that other machines can reach.
fn public_address(listeners: &[BoundListener]) -> Option<SocketAddr> {
    let mut addresses = listeners.iter().filter_map(|listener| listener.socket.local_addr().ok());
    addresses.find(|address| !address.ip().to_canonical().is_loopback())
}

/// Warns if other machines can reach a REST API that has no roles.
pub(super) fn warn_if_unrestricted(control: &AccessControl, config: &RestConfig, listeners: &[BoundListener]) {
    if config.is_local_only {
        tracing::info!(
            "the REST API serves other machines only /, /health and /metrics; set a login or listeners to open it \
             (docs/guides/access.md)"
        );
    } else if !control.has_roles()
        && let Some(address) = public_address(listeners)
    {
        tracing::warn!(
            %address,
            "access.file is not set, so every client that the REST API accepts can read the connectors' secrets and \
             change or delete any connector; set it to assign roles (docs/guides/access.md)"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use connect_access::{Credentials, Role};

    use super::*;

    fn load(config: &RestConfig) -> Result<AccessFiles> {
        AccessFiles::load(config, &Teams::default(), &JavaConfig::default())
    }

    fn config(directory: &tempfile::TempDir, content: &str) -> RestConfig {
        let (mut config, path) = (RestConfig::default(), directory.path().join("access"));
        fs::write(&path, content).unwrap();
        config.access.file = Some(path);
        config
    }

    #[test]
    fn only_complete_and_valid_changes_take_effect() {
        let directory = tempfile::tempdir().unwrap();
        let AccessFiles { control, mut files } = load(&config(&directory, "anonymous=view")).unwrap();
        let mut poll = |content| {
            config(&directory, content);
            files[0].poll(&control);
            let caller = control.identify(&Credentials::Absent, None, None).unwrap();
            (caller.can(Role::View, "a"), caller.can(Role::Edit, "b"), control.problems().len())
        };
        assert_eq!(poll("anonymous=edit"), (true, false, 0));
        assert_eq!(poll("anonymous=edit b"), (true, false, 0));
        assert_eq!(poll("anonymous=edit b"), (false, true, 0));
        assert_eq!([poll("anonymous=root"), poll("anonymous=root")], [(false, true, 0), (false, true, 1)]);
        assert_eq!([poll(""), poll("")], [(false, true, 1), (false, false, 0)]);
    }

    #[test]
    fn removed_files_grant_nothing_new() {
        let directory = tempfile::tempdir().unwrap();
        let (mut config, users) = (config(&directory, "ann=view"), directory.path().join("users"));
        fs::write(&users, "ann=a").unwrap();
        config.access.users_file = Some(users);
        let AccessFiles { control, mut files } = load(&config).unwrap();
        for file in &mut files {
            fs::remove_file(&file.path).unwrap();
            (0..2).for_each(|_| file.poll(&control));
        }
        let ann =
            control.identify(&Credentials::Basic { name: "ann".into(), password: "a".into() }, None, None).unwrap();
        assert!(ann.can(Role::View, "a") && !ann.can(Role::Operate, "a"));
        assert!(control.identify(&Credentials::Absent, None, None).unwrap().grants.is_empty());
        assert_eq!(control.problems().len(), 2);
    }

    #[test]
    fn unusable_file_prevents_the_start() {
        let directory = tempfile::tempdir().unwrap();
        let error = |config: &RestConfig| format!("{:#}", load(config).err().unwrap());
        assert!(error(&config(&directory, "a=view\nb=root")).contains("line 2: unknown role"));
        let mut exposed = config(&directory, "a=view");
        exposed.access.allowed_paths = vec![directory.path().to_owned()];
        assert!(error(&exposed).contains("is in access.allowed.paths"));
    }
}
