"""Reads the output of `cargo metadata`, and prints the licence notices of the crates in the connect-node binary."""

import json
import re
import sys
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from typing import Any

LICENCE_FILE = re.compile(r"(licen[cs]es?|unlicense|copying|copyright|notices?)([-._].*)?", re.IGNORECASE)
SOURCE_SUFFIXES = {".c", ".h", ".py", ".rs", ".sh"}
RULE = "=" * 100

HEADER = """\
Third-party notices for connect-node

The connect-node binary includes the Rust standard library (MIT OR Apache-2.0, https://www.rust-lang.org) and code
from the crates below, some of which bundle C libraries. The list is followed by the licence files of these crates.
Identical files appear once. Where there is a choice of licences, connect-node uses a permissive one. OpenSSL, Cyrus
SASL and the C library are linked dynamically and have their own notices. The licences of the JavaScript libraries in
the web UI are part of the binary, and every worker serves them at /ui/licenses.txt.
"""


@dataclass(frozen=True)
class Crate:
    name: str
    licence: str
    origin: str
    authors: list[str]
    # The licence texts, by their path in the crate.
    texts: dict[str, str]


def linked_packages(metadata: dict[str, Any]) -> list[dict[str, Any]]:
    """Returns the third-party packages that the root package needs at run time."""
    packages = {package["id"]: package for package in metadata["packages"]}
    dependencies = {node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]}
    seen, pending = set(), [metadata["resolve"]["root"]]
    while pending:
        package_id = pending.pop()
        is_macro = any("proc-macro" in target["kind"] for target in packages[package_id]["targets"])
        if package_id in seen or is_macro:
            continue
        seen.add(package_id)
        for dependency in dependencies[package_id]:
            # Development and build dependencies have a kind, and normal ones have none.
            if any(use["kind"] is None for use in dependency["dep_kinds"]):
                pending.append(dependency["pkg"])
    return [packages[package_id] for package_id in seen - set(metadata["workspace_members"])]


def read_crate(package: dict[str, Any]) -> Crate:
    directory = Path(package["manifest_path"]).parent
    # Subdirectories hold the licences of bundled libraries, such as librdkafka.
    files = {path for path in directory.rglob("*") if is_licence_file(path.relative_to(directory)) and path.is_file()}
    if package["license_file"]:
        files.add(directory / package["license_file"])
    return Crate(
        name=f"{package['name']} {package['version']}",
        licence=package["license"] or "see its licence file",
        origin=package["repository"] or f"https://crates.io/crates/{package['name']}",
        authors=package["authors"],
        texts={str(path.relative_to(directory)): path.read_text("utf-8", "replace").strip() for path in sorted(files)},
    )


def is_licence_file(path: Path) -> bool:
    return path.suffix not in SOURCE_SUFFIXES and any(LICENCE_FILE.fullmatch(part) for part in path.parts)


def render(crates: list[Crate]) -> str:
    lines = [HEADER]
    users_by_text = defaultdict(list)
    for crate in sorted(crates, key=lambda crate: crate.name):
        lines.append(f"{crate.name} ({crate.licence}) {crate.origin}")
        if not crate.texts:
            authors = ", ".join(crate.authors) or "its contributors"
            lines.append(f"    By {authors}. It has no licence file, so the standard text of its licence applies.")
        for path, text in crate.texts.items():
            users_by_text[text].append(f"{crate.name}: {path}")
    for text, users in users_by_text.items():
        lines += ["", RULE, *users, RULE, "", text]
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    notices = render([read_crate(package) for package in linked_packages(json.load(sys.stdin))])
    sys.stdout.buffer.write(notices.encode())
