//! Reads the manifest of a program. It alone determines the command, the arguments and the environment.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use connect_process::PROGRAM_MANIFEST;
use serde::Deserialize;

use crate::embedded::{NO_PYTHON_SDK, PYTHON_BOOTSTRAP, PYTHON_SDK};

const MANIFEST_BYTES_MAX: u64 = 1 << 20;

/// Makes glibc's allocator keep the buffers of one batch for the next. By default it returns them to the kernel, and
/// every batch pays for page faults.
const ALLOCATOR_DEFAULTS: [(&str, &str); 2] =
    [("MALLOC_MMAP_THRESHOLD_", "8388608"), ("MALLOC_TRIM_THRESHOLD_", "33554432")];

/// The virtual environment of a Python plugin, if it has one.
pub(crate) const VIRTUAL_ENVIRONMENT: &str = ".venv";

/// Where commands are found if `PATH` is not set.
const DEFAULT_PATH: &str = "/bin:/usr/bin";

const NOTHING_TO_RUN: &str =
    r#"set either "python" to the plugin's file, or "command" to a list of the executable and its arguments"#;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Manifest {
    /// Read only by `plugins install`.
    #[serde(rename = "name")]
    _name: Option<String>,
    version: Option<String>,
    python: Option<String>,
    interpreter: Option<String>,
    sdk: Option<PythonSdk>,
    command: Option<Vec<String>>,
    #[serde(default)]
    environment: BTreeMap<String, String>,
}

/// Whose copy of the SDK a Python plugin runs with.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum PythonSdk {
    #[default]
    Worker,
    Plugin,
}

/// A directory with a valid manifest.
pub(crate) struct Program {
    pub directory: PathBuf,
    /// Replaces the versions that the plugins report.
    pub version: Option<String>,
    pub executable: PathBuf,
    pub is_python: bool,
    sdk: PythonSdk,
    has_environment: bool,
    arguments: Vec<String>,
    environment: BTreeMap<String, String>,
}

impl Program {
    /// `directory` must be absolute.
    pub fn read(directory: &Path) -> Result<Program, String> {
        let text = connect_files::read(directory.join(PROGRAM_MANIFEST), MANIFEST_BYTES_MAX)
            .map_err(|error| format!("cannot read {PROGRAM_MANIFEST}: {error}"))?;
        let has_environment = directory.join(VIRTUAL_ENVIRONMENT).is_dir();

        Program::parse(directory, &text, has_environment).map_err(|reason| format!("{PROGRAM_MANIFEST}: {reason}"))
    }

    fn parse(directory: &Path, text: &[u8], has_environment: bool) -> Result<Program, String> {
        let text = connect_files::text::decode(text).map_err(|error| format!("the file {error}"))?;
        let Manifest { version, python, interpreter, sdk, command, environment, .. } =
            serde_json::from_str(&text).map_err(|error| error.to_string())?;

        let (executable, arguments) = match (&python, command.as_deref(), interpreter) {
            (Some(file), None, interpreter) => {
                let own = has_environment.then(|| format!("{VIRTUAL_ENVIRONMENT}/bin/python"));
                let module = file.trim_start_matches("./").trim_end_matches(".py").replace('/', ".");
                let arguments = vec!["-c".to_owned(), PYTHON_BOOTSTRAP.to_owned(), module];

                (interpreter.or(own).unwrap_or_else(|| "python3".to_owned()), arguments)
            }
            (None, Some([executable, arguments @ ..]), None) => (executable.clone(), arguments.to_vec()),
            _ => return Err(NOTHING_TO_RUN.to_owned()),
        };

        // As in a shell, only a name without a slash is looked up in PATH.
        let executable = if executable.contains('/') { directory.join(executable) } else { executable.into() };
        let is_python = python.is_some();

        if sdk.is_some() && !is_python {
            return Err(r#""sdk" applies only with "python"; remove it"#.to_owned());
        }

        Ok(Program {
            directory: directory.to_owned(),
            version,
            executable,
            is_python,
            sdk: sdk.unwrap_or_default(),
            has_environment,
            arguments,
            environment,
        })
    }

    /// Returns what a Python plugin reads from its connection before the first message.
    pub fn sdk_sources(&self) -> Option<&'static [u8]> {
        self.is_python.then(|| match self.sdk {
            PythonSdk::Worker => PYTHON_SDK.as_slice(),
            PythonSdk::Plugin => NO_PYTHON_SDK,
        })
    }

    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.executable);
        command.envs(ALLOCATOR_DEFAULTS.into_iter().filter(|(name, _)| env::var_os(name).is_none()));

        command.args(&self.arguments).envs(&self.environment).current_dir(&self.directory);
        command.envs(self.search_path().map(|path| ("PATH", path)));
        command
    }

    /// Returns `PATH` with the commands of the virtual environment. They come first only if the program runs in it,
    /// so that they do not replace the executable that the manifest names.
    fn search_path(&self) -> Option<OsString> {
        let commands = self.has_environment.then(|| self.directory.join(VIRTUAL_ENVIRONMENT).join("bin"))?;

        let inherited = self.environment.get("PATH").map(OsString::from).or_else(|| env::var_os("PATH"));
        let mut directories: Vec<PathBuf> =
            env::split_paths(&inherited.unwrap_or_else(|| DEFAULT_PATH.into())).collect();

        let position = if self.executable.starts_with(&commands) { 0 } else { directories.len() };
        directories.insert(position, commands);

        env::join_paths(directories).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str, has_environment: bool) -> Result<Program, String> {
        Program::parse(Path::new("/plugins/orders"), text.as_bytes(), has_environment)
    }

    #[test]
    fn executable_and_last_argument_follow_from_the_manifest() {
        for (text, has_environment, executable, argument) in [
            ("\u{feff}{\r\n\"python\": \"orders.py\"}\r\n", false, "python3", "orders"),
            (r#"{"python": "./acme/orders.py"}"#, true, "/plugins/orders/.venv/bin/python", "acme.orders"),
            (r#"{"python": "acme.orders", "interpreter": "/opt/python"}"#, true, "/opt/python", "acme.orders"),
            (r#"{"command": ["bin/orders", "--a b"]}"#, true, "/plugins/orders/bin/orders", "--a b"),
            (r#"{"name": "orders", "command": ["node", "orders.js"]}"#, false, "node", "orders.js"),
        ] {
            let program = parse(text, has_environment).unwrap();

            assert_eq!(program.executable, Path::new(executable));
            assert_eq!(program.arguments.last().unwrap(), argument);
        }
    }

    #[test]
    fn commands_of_the_virtual_environment_are_found() {
        for (run, has_environment, expected) in [
            (r#""python": "a.py""#, true, Some("/plugins/orders/.venv/bin:/bin")),
            (r#""command": ["python3"]"#, true, Some("/bin:/plugins/orders/.venv/bin")),
            (r#""python": "a.py""#, false, None),
        ] {
            let program = parse(&format!(r#"{{{run}, "environment": {{"PATH": "/bin"}}}}"#), has_environment).unwrap();

            assert_eq!(program.search_path(), expected.map(OsString::from));
        }
    }

    #[test]
    fn invalid_manifest_is_explained() {
        for (text, expected) in [
            ("{}", "set either"),
            (r#"{"command": []}"#, "set either"),
            (r#"{"python": "a.py", "command": ["a"]}"#, "set either"),
            (r#"{"python": "a.py", "sdk": "own"}"#, "expected `worker` or `plugin`"),
            (r#"{"command": ["a"], "sdk": "plugin"}"#, "applies only with"),
            (r#"{"pyton": "a.py"}"#, "unknown field `pyton`, expected one of"),
            ("{\n\"python\": \"a.py\",}", "line 2"),
        ] {
            let error = parse(text, false).err().unwrap();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
