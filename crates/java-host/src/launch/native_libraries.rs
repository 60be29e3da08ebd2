//! Makes libraries unpack their native code into the JVM's private directory, because a killed JVM cannot delete it.
//! `java.io.tmpdir` is unchanged, since connectors may keep state there.

use std::path::Path;
use std::process::Command;

use super::prepend_options;

const UNPACK_PROPERTIES: [&str; 4] =
    ["org.xerial.snappy.tempdir", "ZstdTempFolder", "org.sqlite.tmpdir", "io.netty.native.workdir"];

/// Prefixes of the options that may move the libraries' default directory. Option files are not parsed here.
const TEMP_DIR_OPTIONS: [&str; 4] = ["-Djava.io.tmpdir", "-Dio.netty.tmpdir", "@", "-XX:VMOptionsFile"];

/// Does nothing if `dir` may be on another file system than the libraries' default, because it could be `noexec`.
pub(crate) fn unpack_native_libraries_in(command: &mut Command, dir: &Path) {
    if dir.parent() == Some(Path::new("/tmp")) && !may_set_temp_dir(command) {
        prepend_options(command, &UNPACK_PROPERTIES.map(|name| format!("-D{name}={}", dir.display())));
    }
}

fn may_set_temp_dir(command: &Command) -> bool {
    let is_match = |word: &str| TEMP_DIR_OPTIONS.iter().any(|prefix| word.starts_with(prefix));
    let is_separator = |c: char| c.is_whitespace() || c == '"' || c == '\'';
    let mut values = command.get_envs().filter_map(|(_, value)| value).chain(command.get_args());

    values.any(|text| text.to_string_lossy().split(is_separator).any(is_match))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::launch::TOOL_OPTIONS;

    fn options(configured: &str, argument: &str, dir: &str) -> String {
        let mut command = Command::new("java");
        command.env(TOOL_OPTIONS, configured).arg(argument);

        unpack_native_libraries_in(&mut command, Path::new(dir));

        command.get_envs().find_map(|(_, value)| value).unwrap().to_string_lossy().into_owned()
    }

    #[test]
    fn configured_property_overrides_the_private_directory() {
        let options = options("-Dorg.sqlite.tmpdir=/own", "-Xmx1g", "/tmp/a");

        assert!(options.starts_with("\"-Dorg.xerial.snappy.tempdir=/tmp/a\""), "{options}");
        assert!(options.ends_with(" -Dorg.sqlite.tmpdir=/own"), "{options}");
    }

    #[test]
    fn libraries_stay_on_their_file_system() {
        for (configured, argument, dir) in [
            ("-Da=1 \"-Djava.io.tmpdir=/own\"", "-Xmx1g", "/tmp/a"),
            ("-Da=1", "@options", "/tmp/a"),
            ("-Da=1", "-Xmx1g", "/run/a"),
        ] {
            assert_eq!(options(configured, argument, dir), configured);
        }
    }
}
