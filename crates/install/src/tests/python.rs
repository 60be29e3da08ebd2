//! Tests the installation of Python plugins.

use std::cell::RefCell;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use super::*;
use crate::checksums;

const HEADERS: [(&str, &str); 2] = [
    ("short", "#!/gone/.venv/bin/python3\n"),
    ("long", "#!/bin/sh\n'''exec' \"/gone for good/.venv/bin/python3\" \"$0\" \"$@\"\n' '''\n"),
];

fn project(machine: &Machine) -> String {
    machine.write("shop/connect-plugin.json", br#"{"python": "shop.py", "version": "1"}"#);
    machine.write("shop/shop.py", b"");

    let venv = Command::new("python3").args(["-m", "venv", "--without-pip"]).arg(machine.path("shop/.venv")).status();
    assert!(venv.unwrap().success());

    for (name, header) in HEADERS {
        let script = format!("{header}import sys\nprint(sys.prefix, *sys.argv[1:])\n");
        let path = machine.write(&format!("shop/.venv/bin/{name}"), script.as_bytes());
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }
    machine.path("shop").display().to_string()
}

#[test]
fn scripts_use_the_installed_environment() {
    let machine = Machine::new();
    let project = project(&machine);

    machine.install(&[&project]).unwrap();

    for (name, _) in HEADERS {
        let output = Command::new(machine.path("plugins/shop-1/.venv/bin").join(name)).arg("a").output().unwrap();
        assert_contains(&String::from_utf8_lossy(&output.stdout), "plugins/shop-1/.venv a");
    }
    assert_contains(&machine.install(&[&project]).unwrap(), "Already installed");
}

#[test]
fn lock_file_with_unchanged_scripts_still_installs() {
    let machine = Machine::new();
    machine.install(&[&project(&machine)]).unwrap();

    let mut lock: serde_json::Value = serde_json::from_str(&machine.read("plugins/plugins.lock")).unwrap();
    assert_eq!(lock["version"], 2);
    lock["version"] = 1.into();
    lock["plugins"][0]["files"] = serde_json::json!(checksums::compute(&machine.path("shop")).unwrap());
    let lock_file = machine.write("plugins.lock", lock.to_string().as_bytes());
    fs::remove_dir_all(machine.path("plugins")).unwrap();

    let output = RefCell::new(String::new());
    let progress = |line: &str| output.borrow_mut().push_str(line);
    Installer { progress: &progress, ..machine.installer() }.install_locked(Path::new(&lock_file)).unwrap();

    assert_contains(&output.borrow(), "still name the interpreter");
}

#[test]
fn plugin_that_cannot_be_loaded_is_installed_unchanged_with_a_warning() {
    let machine = Machine::new();
    let output = RefCell::new(String::new());
    let progress = |line: &str| output.borrow_mut().push_str(line);
    let load_error = |dir: &Path| {
        fs::write(dir.join("shop.log"), "").unwrap();
        Some("no httpx".to_owned())
    };

    let installer = Installer { progress: &progress, load_error: &load_error, ..machine.installer() };
    install(&installer, &[&project(&machine)]).unwrap();

    assert_contains(&output.borrow(), "warning: shop-1 cannot run here: no httpx");
    assert_eq!(machine.list("plugins"), ["plugins.lock", "shop-1"]);
    assert!(!machine.path("plugins/shop-1/shop.log").exists());
}
