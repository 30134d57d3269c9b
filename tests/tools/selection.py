"""Selects the suites and lints that the changes since the commit in .ci/base can reach. Run it in the repository's root.

Prints two lines for .ci/run: the suites to leave out, and the flags of .ci/lint. The reasons go to standard error.
"""

import fnmatch
import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path

from suites import SUITES, Suite

# Every suite runs the binary's own code, and the shell with its dependencies.
BINARY, SHELL = "quarterdeck", "qd-cli"
# These files reach a suite only if it names them, or if one of its crates includes them.
UNREAD = ("*.md", "LICENSE-*", ".ci/base", ".github/*", "deny.toml", "rustfmt.toml", "assets/*.png", "assets/*.gif", "tests/bench/*",
          "tests/compat/*", "tests/e2e/*", "tests/peers/*", "tests/ruff.toml", "tests/tools/test_*")
# The shell includes these pages only to show them, so they count as files that no crate includes.
MANUAL = "assets/guide/*.md"
FEATURE_GATE = r'\bfeature *= *["$]|CARGO_FEATURE_'
SCRIPTS = Path("tests/real")


def git(command: str, *arguments: str) -> list[str]:
    """Returns the paths that a git command lists."""
    result = subprocess.run(["git", command, "-z", *arguments], stdout=subprocess.PIPE, check=False)
    if (command, result.returncode) != ("grep", 1):
        result.check_returncode()
    return os.fsdecode(result.stdout).split("\0")[:-1]


def read_base() -> str | None:
    """Returns the base, if .ci/base has the full name of a commit and this clone has the whole history."""
    file = Path(".ci/base")
    base = file.read_text().strip() if file.exists() else ""
    command = ["git", "rev-parse", "--is-shallow-repository", "--verify", f"{base}^{{commit}}"]
    return base if subprocess.run(command, capture_output=True, text=True, check=False).stdout.split() == ["false", base] else None


def matches(path: str, patterns: Iterable[str]) -> bool:
    return any(fnmatch.fnmatchcase(path, pattern) for pattern in patterns)


def reachable(roots: Iterable[str], neighbours: Callable[[str], Iterable[str]]) -> set[str]:
    found, pending = set(), list(roots)
    while pending:
        if (name := pending.pop()) not in found:
            found.add(name)
            pending += neighbours(name)
    return found


def used_scripts(script: str) -> list[str]:
    """Returns the files of tests/real that a script imports, and those beside it whose name ends one of its strings."""
    text = Path(script).read_text() if Path(script).exists() else ""
    modules = [Path(script).with_name(name) for name in re.findall(r"""(\w+)\.py["']""", text)]
    modules += [SCRIPTS / folder / name for folder, name in re.findall(r"(?m)^\s*(?:from|import) real\.(\w+)\.(\w+)", text)]
    for folder, names in re.findall(r"(?m)^\s*from real\.(\w+) import (\([^)]*|.*)", text):
        modules += [SCRIPTS / folder / name for name in re.findall(r"\w+", names)]
    return [str(path) for module in modules for path in (module.with_suffix(".py"), *module.rglob("*.py"))]


def suite_files(suite: Suite) -> set[str]:
    """Returns patterns for the files that a suite reads, other than its crates."""
    scripts = reachable(re.findall(rf"{SCRIPTS}/[\w./]+", f"{suite.short} {suite.full}"), used_scripts)
    guest = ("tests/guest/*", "tests/emulator/*") if suite.needs_guest else ()
    return {*scripts, *suite.files, *guest, *(["app/oci/*"] if suite.needs_oci_runtime else [])}


class Workspace:
    """The crates of the workspace in the working directory."""

    def __init__(self) -> None:
        packages = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--offline", "--format-version=1"]))["packages"]
        self.names: dict[Path, str] = {Path(os.path.relpath(package["manifest_path"])).parent: package["name"] for package in packages}
        self.with_features = {package["name"] for package in packages if package["features"]}
        self.dependencies = {
            package["name"]: [used["name"] for used in package["dependencies"] if "path" in used and used["kind"] != "dev"
                              and not (used["optional"] and package["name"] == BINARY)]
            for package in packages
        }
        # Each path that leaves a source file's directory, as in `include_str!` or a build script, with the file's crate.
        self.includes: set[tuple[str, str]] = set()
        for source in map(Path, git("grep", "--untracked", "-lF", "../", "--", "*.rs", ":!*/tests/*")):
            if (directory := self.directory(source)) is not None:
                for slash, path in re.findall(r'"(/?)((?:\.\./)+\w[^"]*)"', source.read_text()):
                    # A path with a leading slash is appended to CARGO_MANIFEST_DIR.
                    self.includes.add((os.path.normpath((directory if slash else source.parent) / path), self.names[directory]))

    def directory(self, path: Path) -> Path | None:
        """Returns the directory of the file's package, if that is a member."""
        nearest = next((parent for parent in path.parents if (parent / "Cargo.toml").exists()), None)
        return nearest if nearest in self.names else None

    def built_from(self, path: str) -> set[str]:
        """Returns the crates whose code the file is part of."""
        crates = {crate for prefix, crate in self.includes if path.startswith(prefix) and not matches(path, [MANUAL])}
        directory = self.directory(Path(path))
        not_built = "tests/*", "src/tests/*", "src/tests.rs", "benches/*", "examples/*", "README.md"
        if directory and not matches(os.path.relpath(path, directory), not_built):
            crates.add(self.names[directory])
        return crates

    def used_by(self, suite: Suite) -> set[str]:
        named = [name for name in self.dependencies if matches(name, suite.crates)]
        return reachable([BINARY, SHELL, *named], lambda name: self.dependencies.get(name, []))


@dataclass
class Selection:
    # The reason for each suite that runs, by its name.
    suites: dict[str, str] = field(default_factory=dict)
    lints_features: bool = False


def select(paths: Iterable[str], gated: set[str], suites: list[Suite]) -> Selection:
    """Returns what the changed `paths` reach. `gated` has the files that have or had a feature gate."""
    workspace, selection = Workspace(), Selection()
    inputs = [(suite.name, workspace.used_by(suite), suite_files(suite)) for suite in suites]
    for path in paths:
        crates = workspace.built_from(path)
        reached = [name for name, used, files in inputs if crates & used or matches(path, files)]
        if not (reached or workspace.directory(Path(path)) or matches(path, UNREAD)):
            return Selection({suite.name: f"{path} may affect anything" for suite in suites}, True)
        for name in reached:
            selection.suites.setdefault(name, f"{path} changed")
        # In a crate with features, a file without a gate can use an item that has one.
        if path in gated or path.endswith("/Cargo.toml") or crates & workspace.with_features:
            selection.lints_features = True
    return selection


def select_since_base(suites: list[Suite]) -> Selection:
    """Compares the working tree, with its untracked files, to the base."""
    if not (base := read_base()):
        return Selection({suite.name: "the base is unknown, or the clone is shallow" for suite in suites}, True)
    paths = git("diff", "--name-only", "--no-renames", base, "--") + git("ls-files", "--others", "--exclude-standard")
    gated = git("grep", "--untracked", "-lE", FEATURE_GATE, "--", "*.rs") + git("grep", "-lE", FEATURE_GATE, base, "--", "*.rs")
    return select(paths, {path.removeprefix(f"{base}:") for path in gated}, suites)


def main() -> None:
    selection = select_since_base(SUITES)
    names = [suite.name for suite in SUITES if suite.short]
    for reason in sorted(set(selection.suites.values())):
        if reached := [name for name in names if selection.suites.get(name) == reason]:
            print(f"{reason}:", *reached, file=sys.stderr)
    print(*(name for name in names if name not in selection.suites))
    print(*([] if selection.lints_features else ["--no-features"]), *([] if "oci-unit" in selection.suites else ["--no-oci"]))


if __name__ == "__main__":
    main()
