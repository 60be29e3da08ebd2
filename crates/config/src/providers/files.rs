//! Implements Kafka's file-based config providers. `FileConfigProvider` returns settings from a properties file, and
//! `DirectoryConfigProvider` returns the contents of the files in a directory, keyed by file name.
//!
//! As in Java, every file is allowed if `allowed.paths` is not set. The worker warns about that, because anyone who can
//! create a connector can then read any file that the worker can, except for [its own secrets](super::own_secrets).

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::path::{Component, Path, PathBuf};

use connect_api::Props;

use super::{DIRECTORY_CLASS, FILE_CLASS, PATHS_PARAM, PROVIDERS_SETTING, Provider, ValueBudget, provider_names};
use crate::list::elements;
use crate::{settings_file, text};

/// Returns one warning that names all file and directory providers without `allowed.paths`, if there are any.
pub fn unrestricted_warning(settings: &Props) -> Option<String> {
    let value = |name: &str| settings.get(name).map_or("", |text| text.trim());
    let missing: Vec<String> = provider_names(settings)
        .filter(|name| [FILE_CLASS, DIRECTORY_CLASS].contains(&value(&format!("{PROVIDERS_SETTING}.{name}.class"))))
        .map(|name| format!("{PROVIDERS_SETTING}.{name}.param.{PATHS_PARAM}"))
        .filter(|setting| value(setting).is_empty())
        .collect();
    let verb = if missing.len() == 1 { "is" } else { "are" };
    (!missing.is_empty()).then(|| {
        format!(
            "{} {verb} not set: anyone who can create connectors can read every file that the worker can; list the \
             files and directories that connectors may read",
            missing.join(" and ")
        )
    })
}

/// The files and directories that a provider may read. An empty list allows all of them.
pub struct AllowedPaths(Vec<PathBuf>);

impl AllowedPaths {
    /// Parses a comma-separated list. The caller prefixes an error message with the setting name.
    pub fn parse(text: &str) -> Result<Self, String> {
        let paths = elements(text).map(|path| {
            let path = normalized(path);
            match path.is_absolute() {
                true if path.exists() => Ok(path),
                true => Err(format!("{} does not exist", path.display())),
                false => Err(format!("{} must be an absolute path starting with a slash", path.display())),
            }
        });
        let paths: Vec<PathBuf> = paths.collect::<Result<_, _>>()?;
        // A list of only commas was meant to restrict access, so it must not allow everything.
        if paths.is_empty() && !text.trim().is_empty() {
            return Err("must list the files and directories that connectors may read".to_owned());
        }
        Ok(AllowedPaths(paths))
    }

    /// Returns the path with `.` and `..` resolved, if the result is an allowed path or lies inside one. As in Java,
    /// symlinks are followed, on the assumption that they were created deliberately.
    fn check_allowed(&self, path: &str) -> Result<PathBuf, String> {
        if path.is_empty() {
            return Err("the reference needs a path, as in ${NAME:/run/secrets/db:password}".to_owned());
        }
        if self.0.is_empty() {
            return Ok(path.into());
        }
        let path = normalized(path);
        match self.0.iter().any(|allowed| path.starts_with(allowed)) {
            true => Ok(path),
            false => Err(format!("{} is not in the provider's allowed.paths", path.display())),
        }
    }
}

fn normalized(path: &str) -> PathBuf {
    let mut normalized = PathBuf::new();
    for part in Path::new(path).components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir => _ = normalized.pop(),
            part => normalized.push(part),
        }
    }
    normalized
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    let content = connect_files::read(path, connect_files::FILE_BYTES_MAX);
    content.map_err(|reason| format!("{} cannot be read: {reason}", path.display()))
}

/// Kafka's `FileConfigProvider`: reads keys from a properties file.
pub struct FileProvider(pub AllowedPaths);

impl Provider for FileProvider {
    fn get(&self, path: &str, keys: &BTreeSet<&str>) -> Result<BTreeMap<String, String>, String> {
        let path = self.0.check_allowed(path)?;
        // The error names the line and the setting.
        let raw_settings =
            settings_file::parse(&read(&path)?).map_err(|reason| format!("{}: {reason}", path.display()))?;
        let mut values = raw_settings.props;
        values.retain(|name, _| keys.contains(name.as_str()));
        Ok(values)
    }
}

/// Kafka's `DirectoryConfigProvider`: each key is the name of a file in a directory.
pub struct DirectoryProvider(pub AllowedPaths);

impl Provider for DirectoryProvider {
    fn get(&self, path: &str, keys: &BTreeSet<&str>) -> Result<BTreeMap<String, String>, String> {
        let dir = self.0.check_allowed(path)?;
        let is_file_name = |key: &str| Path::new(key).file_name() == Some(OsStr::new(key));
        let files = keys.iter().filter(|key| is_file_name(key) && dir.join(key).is_file());
        let mut budget = ValueBudget::default();
        let value = |key: &&str| {
            let path = dir.join(key);
            let content = read(&path)?;
            budget.spend(content.len())?;
            let text = text::decode(&content).map_err(|reason| format!("the file {} {reason}", path.display()))?;
            Ok(((*key).to_owned(), text.into_owned()))
        };
        files.map(value).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn reads_are_limited_to_allowed_paths() {
        let dir = tempfile::tempdir().unwrap();
        let temp_path = |name: &str| dir.path().join(name).display().to_string();
        for name in ["open", "shut", "open-not"] {
            fs::create_dir(temp_path(name)).unwrap();
            fs::write(temp_path(&format!("{name}/db")), "password=hunter2").unwrap();
        }
        let allowed = || AllowedPaths::parse(&format!("{} ,{}", temp_path("open"), temp_path("shut/db"))).unwrap();
        let (file, directory) = (FileProvider(allowed()), DirectoryProvider(allowed()));
        let is_read = |provider: &dyn Provider, path: String, key: &str| {
            provider.get(&path, &BTreeSet::from([key])).is_ok_and(|values| values.contains_key(key))
        };
        for (path, is_allowed) in
            [("open/db", true), ("open/../shut/db", true), ("open/./db", true), ("open-not/db", false)]
        {
            assert_eq!(is_read(&file, temp_path(path), "password"), is_allowed, "{path}");
        }
        for (path, key, is_allowed) in [
            ("open", "db", true),
            ("shut", "db", false),
            ("open/../open-not", "db", false),
            ("open", "../open/db", false),
        ] {
            assert_eq!(is_read(&directory, temp_path(path), key), is_allowed, "{path} {key}");
        }
    }

    /// Kubernetes mounts a secret as a directory of symlinks. They point through another symlink, which is swapped on
    /// each update.
    #[test]
    fn symlinks_in_allowed_dir_are_followed() {
        let root = tempfile::tempdir().unwrap();
        let (mounted, elsewhere) = (root.path().join("mounted"), root.path().join("elsewhere"));
        fs::create_dir(&mounted).unwrap();
        fs::create_dir(&elsewhere).unwrap();
        fs::write(elsewhere.join("db"), "password=hunter2").unwrap();
        symlink("../elsewhere", mounted.join("..data")).unwrap();
        symlink("..data/db", mounted.join("db")).unwrap();
        let allowed = || AllowedPaths::parse(&mounted.display().to_string()).unwrap();
        let file = FileProvider(allowed()).get(&mounted.join("db").display().to_string(), &["password"].into());
        assert_eq!(file, Ok([("password".to_owned(), "hunter2".to_owned())].into()));
        for dir in [mounted.clone(), mounted.join("..data")] {
            let found = DirectoryProvider(allowed()).get(&dir.display().to_string(), &["db"].into());
            assert_eq!(found, Ok([("db".to_owned(), "password=hunter2".to_owned())].into()));
        }
    }

    #[test]
    fn missing_allowed_paths_allow_everything_with_one_warning() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), "user=ann").unwrap();
        let provider = FileProvider(AllowedPaths::parse("").unwrap());
        let found = provider.get(&file.path().display().to_string(), &["user"].into());
        assert_eq!(found, Ok([("user".to_owned(), "ann".to_owned())].into()));

        let mut settings = Props::from([(PROVIDERS_SETTING.to_owned(), "a,b,c".to_owned())]);
        for (name, class) in [("a", FILE_CLASS), ("b", DIRECTORY_CLASS), ("c", "x.Y")] {
            settings.insert(format!("config.providers.{name}.class"), class.to_owned());
        }
        let [a, b] = ["a", "b"].map(|name| format!("config.providers.{name}.param.allowed.paths"));
        assert!(unrestricted_warning(&settings).unwrap().starts_with(&format!("{a} and {b} are not set")));
        settings.insert(a, "/".to_owned());
        assert!(unrestricted_warning(&settings).unwrap().starts_with(&format!("{b} is not set")));
        settings.insert(b, "/".to_owned());
        assert_eq!(unrestricted_warning(&settings), None);
    }

    #[test]
    fn invalid_allowed_paths_are_rejected() {
        for (paths, words) in [(" ,", "must list"), ("a/b", "slash"), ("/no/such", "/no/such does not exist")] {
            let error = AllowedPaths::parse(paths).err().expect(paths);
            assert!(error.contains(words), "{paths}: {error}");
        }
    }
}
