"""Prints the licence texts of everything that is linked into qd and qd-oci: licenses.py QD_TARGET QD_OCI_TARGET"""

import io
import json
import re
import subprocess
import sys
import zlib
from collections import defaultdict
from pathlib import Path
from typing import Any

LICENSE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)(?!.*\.(rs|py|sh)$)", re.IGNORECASE)
MUSL_LICENSE = Path("/usr/share/doc/musl/copyright")
# libbpf-sys ships the sources of these libraries, but qd-oci uses the system's.
UNUSED_SOURCES = re.compile(r"/libbpf-sys-[^/]+/(elfutils|zlib)/")
RULE = "=" * 100


def cargo(*arguments: str) -> str:
    return subprocess.run(["cargo", *arguments, "--locked"], check=True, stdout=subprocess.PIPE, text=True).stdout


def license_texts(crate: Path) -> list[str]:
    """Returns a crate's licence files, including those of the C libraries and data that it bundles."""
    files = (path for path in sorted(crate.rglob("*")) if path.is_file() and LICENSE_FILE.match(path.name))
    return [path.read_text(errors="replace").strip() for path in files if not UNUSED_SOURCES.search(str(path))]


def syntax_licenses(two_face: Path) -> list[tuple[str, str]]:
    """Returns the path and licence of each syntax definition that two-face embeds. Its list is bincode in zlib."""
    data = io.BytesIO(zlib.decompress((two_face / "generated/acknowledgements_full.bin").read_bytes()))

    def number(size: int) -> int:
        return int.from_bytes(data.read(size), "little")

    licenses = []
    for _ in range(number(8)):
        _kind, text, path = number(4), data.read(number(8)).decode(), data.read(number(8)).decode()
        licenses.append((path, text.strip()))
    return licenses


def linked_crates(manifest: str, target: str) -> dict[str, Any]:
    """Returns the metadata of the third-party crates in a workspace's executable, by name and version."""
    tree = cargo("tree", "--manifest-path", manifest, "--target", target, "--edges", "normal,no-proc-macro", "--prefix", "none")
    linked = {" ".join(line.split()[:2]) for line in tree.splitlines()}
    metadata = json.loads(cargo("metadata", "--manifest-path", manifest, "--format-version", "1", "--filter-platform", target))
    packages = {f"{package['name']} v{package['version']}": package for package in metadata["packages"] if package["source"]}
    return {name: package for name, package in packages.items() if name in linked}


def main(target: str, oci_target: str) -> None:
    crates = linked_crates("Cargo.toml", target) | linked_crates("app/oci/.package/Cargo.toml", oci_target)
    users: defaultdict[str, list[str]] = defaultdict(list)
    print("qd and qd-oci contain the following third-party code and data. The source of each crate is at https://crates.io.\n")
    for name, package in sorted(crates.items()):
        print(f"{name}: {package['license'] or 'see below'}  {package['repository'] or ''}".rstrip())
        crate = Path(package["manifest_path"]).parent
        for text in dict.fromkeys(license_texts(crate)):
            users[text].append(name)
        for path, text in syntax_licenses(crate) if package["name"] == "two-face" else []:
            users[text].append(path)
    print("The Rust standard library: MIT OR Apache-2.0\nmusl: MIT\n")
    users[MUSL_LICENSE.read_text().strip()].append("musl")
    for theme in sorted(Path("themes").glob("*.toml")):
        for notice in re.findall(r"^# (Palette: .*)", theme.read_text(), re.MULTILINE):
            print(f"Theme {theme.stem}. {notice}")
    for text, names in users.items():
        print(f"\n{RULE}\n{', '.join(names)}\n{RULE}\n\n{text}")


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2])
