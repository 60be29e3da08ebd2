//! Tests the installation of archives and directories.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{PermissionsExt, symlink};

use flate2::Compression;
use flate2::write::GzEncoder;
use tar::EntryType::{self, Char, Directory, Fifo, GNULongName, Link, Regular, Symlink};

use super::{Machine, assert_contains, zip};
use crate::tree::Tree;

const MANIFEST: &str = r#"{"version": "0.2", "command": ["python3", "poller.py"]}"#;

/// A ZIP file without entries.
const JAR: &str = "PK\x05\x06\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0";

/// Builds a tar file in which everything has the mode 4700. The text of a link is its target.
fn tar(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for &(kind, name, text) in entries {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(0o4700);
        // The setter rejects unsafe names.
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());

        let is_link = matches!(kind, Link | Symlink);
        if is_link {
            header.set_link_name_literal(text).unwrap();
        }

        let content = if is_link { "" } else { text };
        header.set_size(content.len() as u64);
        header.set_cksum();
        builder.append(&header, content.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn mode(machine: &Machine, name: &str) -> u32 {
    fs::metadata(machine.path(name)).unwrap().permissions().mode() & 0o7777
}

#[test]
fn hub_archive_is_installed_without_provided_libraries() {
    let machine = Machine::new();
    let archive = zip(&[
        ("acme-sink-1.5/manifest.json", "\u{feff}{\"name\": \"sink\", \"version\": \"1.5\"}"),
        ("acme-sink-1.5/lib/sink.jar", JAR),
        ("acme-sink-1.5\\lib\\connect-api-extras-1.jar", JAR),
        ("acme-sink-1.5/lib/connect-api-3.9.0.jar", ""),
        ("acme-sink-1.5/lib/kafka-clients-7.9.0-ce.jar", JAR),
        ("acme-sink-1.5/lib/._sink.jar", ""),
        ("__MACOSX/acme-sink-1.5/x", ""),
    ]);
    let path = machine.write("download (1)", &archive);
    machine.install(&[&path]).unwrap();

    let expected = ["connect-api-extras-1.jar", "kafka-clients-7.9.0-ce.jar", "sink.jar"];
    assert_eq!(machine.list("plugins/sink-1.5/lib"), expected);
    assert_eq!(machine.locked_dirs(), [".kafka-libs", "sink-1.5"]);
    assert_contains(&machine.install(&[&path]).unwrap(), "Already installed");
}

#[test]
fn archive_from_maven_is_unpacked() {
    let machine = Machine::new();
    machine.write("repository/a-1/g/a/1/a-1-plugin.tar.gz", &gzip(&tar(&[(Regular, "a/a.jar", JAR)])));
    machine.install(&["g:a:1:tar.gz:plugin"]).unwrap();

    assert_eq!(machine.list("plugins/a-1"), ["a.jar"]);
    assert_contains(&machine.read("poms"), "<classifier>plugin</classifier><exclusions><exclusion><groupId>*<");
}

#[test]
fn program_keeps_executable_bits_and_links_and_needs_no_kafka_libs() {
    let machine = Machine::new();
    let archive = tar(&[
        (Directory, "./", ""),
        (Directory, "./p/", ""),
        (Directory, "./p/keys/", ""),
        (Regular, "./p/connect-plugin.json", MANIFEST),
        (Symlink, "./p/lib/start", "../bin/run"),
        (Regular, "./p/bin/run", "program"),
        (Regular, "./p/slf4j-api-2.jar", ""),
    ]);
    machine.install(&[&machine.write("poller.tgz", &gzip(&archive))]).unwrap();

    assert_eq!(machine.list("plugins"), ["plugins.lock", "poller-0.2"]);
    assert_eq!(machine.read("plugins/poller-0.2/lib/start"), "program");
    assert!(machine.path("plugins/poller-0.2/slf4j-api-2.jar").exists());
    for (name, expected) in [("", 0o755), ("bin", 0o755), ("bin/run", 0o700), ("keys", 0o700)] {
        assert_eq!(mode(&machine, &format!("plugins/poller-0.2/{name}")), expected, "{name}");
    }
}

#[test]
fn directory_is_copied_with_its_virtual_environment() {
    let machine = Machine::new();
    let manifest = machine.write("poller/connect-plugin.json", MANIFEST.as_bytes());
    fs::set_permissions(manifest, Permissions::from_mode(0o666)).unwrap();
    let secrets = machine.write("poller/.env", b"");
    fs::set_permissions(secrets, Permissions::from_mode(0o640)).unwrap();
    let script = machine.write("poller/.venv/bin/tool", b"");
    fs::set_permissions(script, Permissions::from_mode(0o775)).unwrap();
    machine.write("poller/.venv/pyvenv.cfg", b"");
    machine.write("poller/.git/config", b"");
    symlink("/usr/bin/python3", machine.path("poller/.venv/bin/python")).unwrap();

    let project = machine.path("poller").display().to_string();
    machine.install(&[&project]).unwrap();

    assert_eq!(machine.list("plugins/poller-0.2"), [".env", ".venv", "connect-plugin.json"]);
    assert_eq!(mode(&machine, "plugins/poller-0.2/.env"), 0o600);
    assert_eq!(mode(&machine, "plugins/poller-0.2/connect-plugin.json"), 0o644);
    assert_eq!(mode(&machine, "plugins/poller-0.2/.venv/bin/tool"), 0o755);
    assert!(machine.path("plugins/poller-0.2/.venv/bin/python").is_symlink());

    machine.write("plugins/poller-0.2/__pycache__/a.pyc", b"");
    assert_contains(&machine.install(&[&project]).unwrap(), "Already installed");
}

#[test]
fn cargo_project_must_be_built_and_contributes_only_its_executable() {
    let machine = Machine::new();
    machine.write("sink/connect-plugin.json", br#"{"command": ["./target/release/sink"]}"#);
    machine.write("sink/Cargo.toml", b"");
    machine.write("sink/target/debug/sink", b"");
    machine.write("sink/target/release/deps/libserde.rlib", b"");
    let project = machine.path("sink").display().to_string();
    assert_contains(&machine.install(&[&project]).unwrap_err(), "build it first");

    let executable = machine.write("sink/target/release/sink", b"");
    assert_contains(&machine.install(&[&project]).unwrap_err(), "not executable");

    fs::set_permissions(executable, Permissions::from_mode(0o755)).unwrap();
    machine.install(&[&project]).unwrap();
    assert_eq!(machine.list("plugins/sink/target"), ["release"]);
    assert_eq!(machine.list("plugins/sink/target/release"), ["sink"]);
}

#[test]
fn source_must_not_overlap_the_plugin_directory() {
    let machine = Machine::new();
    let inside = machine.write("plugins/a.jar", &zip(&[("a", "")]));

    assert_contains(&machine.install(&[&inside]).unwrap_err(), "load it twice");
    assert_contains(&machine.install(&[&machine.path("").display().to_string()]).unwrap_err(), "contains the plugin");
}

#[test]
fn unsafe_and_damaged_archives_leave_nothing_behind() {
    let machine = Machine::new();
    let outside = machine.path("outside").display().to_string();
    let jar = (Regular, "a.jar", "content");

    let mut duplicate_names = zip(&[("a.jar", ""), ("b.jar", "")]);
    while let Some(position) = duplicate_names.windows(5).position(|name| name == b"b.jar") {
        duplicate_names[position] = b'a';
    }
    let mut wrong_checksum = gzip(&tar(&[jar]));
    let checksum_position = wrong_checksum.len() - 8;
    wrong_checksum[checksum_position] ^= 1;

    for (archive, reason) in [
        (zip(&[("../../../outside", "")]), "leaves the plugin"),
        (zip(&[("..\\..\\..\\outside", "")]), "leaves the plugin"),
        (tar(&[(Regular, &outside, "")]), "leaves the plugin"),
        (tar(&[(Regular, "a\u{1b}[2J", "")]), "control character"),
        (tar(&[jar, (Symlink, "b", &outside)]), "outside the plugin"),
        (tar(&[(Regular, "top/a.jar", ""), (Symlink, "top/b", "../top")]), "outside the plugin"),
        (tar(&[jar, (Symlink, "b", "."), (Symlink, "c", "b/..")]), "outside the plugin"),
        (tar(&[jar, (Symlink, "b", "."), (Symlink, "b/c", "..")]), "occurs twice"),
        (tar(&[jar, (Symlink, "b", &outside), (Regular, "b", "x")]), "outside the plugin"),
        (tar(&[jar, (Link, "b", "a.jar")]), "hard link"),
        (tar(&[jar, (Fifo, "b", "")]), "not a regular file"),
        (tar(&[jar, (Char, "b", "")]), "not a regular file"),
        (tar(&[jar, (Regular, "./a.jar", "")]), "occurs twice"),
        (duplicate_names, "occurs twice"),
        (tar(&[(GNULongName, "long", &"a".repeat(2 << 20)), jar]), "header is too large"),
        (tar(&[jar])[..515].to_vec(), "incomplete"),
        (wrong_checksum, "damaged"),
        (zip(&[("a.jar", "")])[..40].to_vec(), "incomplete"),
        (b"<html>".to_vec(), "error page"),
        (zip(&[("a.jar", JAR), ("lib/b.jar", "PK\x03\x04")]), "cannot use lib/b.jar"),
        (zip(&[("src/Main.java", "")]), "contains no JAR"),
        (zip(&[("connect-plugin.json", "{")]), "connect-plugin.json is invalid"),
    ] {
        assert_contains(&machine.install(&[&machine.write("archive", &archive)]).unwrap_err(), reason);
        assert!(machine.list("plugins").is_empty() && !machine.path("outside").exists(), "{reason}");
    }
    assert_contains(&machine.install(&[&machine.write("a.jar", b"<html>")]).unwrap_err(), "not a JAR");
}

#[test]
fn endless_contents_stop_at_the_limit() {
    let machine = Machine::new();
    for name in ["a.jar", "__MACOSX/ignored"] {
        let mut tree = Tree::create(machine.path("tree"), 1 << 20).unwrap();
        let error = tree.add_file(name, 0o644, &mut io::repeat(0)).unwrap_err();
        assert_contains(&error.to_string(), "limit of 1 MiB");
    }
}
