"""Generates Turborepo repositories from a seed, edits them at random, and runs `qd build` and turbo in them."""
from __future__ import annotations

import functools
import hashlib
import json
import os
import random
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from real.lib import peers
from real.lib.containerlib import QD, Result, skip

MANAGERS = {"npm": "npm@10.8.2", "pnpm": "pnpm@9.15.0", "yarn": "yarn@1.22.22"}
LOCK_FILES = {
    "npm": ("package-lock.json", '{"lockfileVersion": 3, "packages": {"": {}}}\n'),
    "pnpm": ("pnpm-lock.yaml", "lockfileVersion: '9.0'\nimporters:\n  .: {}\n"),
    "yarn": ("yarn.lock", "# yarn lockfile v1\n"),
}
# The directories of a workspace, with the packages that they install. `left` uses `@x/deep`.
LOCKED: dict[str, list[str]] = {"": ["tool"], "p/a": ["left"], "p/b": ["right"], "p/c": []}
# The variables that generated repositories refer to.
VARIABLES = ("GLOBAL_MODE", "APP_ONE", "APP_TWO", "APP_IGNORED", "TEST_MODE", "SECRET_KEY", "NEXT_PUBLIC_URL", "VITE_URL", "UNRELATED")
# Replaces a package manager, whose start takes most of a short script's time. It runs the script of `PROGRAM run NAME`,
# and appends the directory and the name to the file `runs` beside itself.
FAST_MANAGER = """#!/bin/sh
script=$(sed -n "s/^ *\\"$2\\": \\"\\(.*\\)\\",\\{0,1\\}$/\\1/p" package.json)
echo "$(pwd -P) $2" >> "${0%/*}/runs"
exec sh -c "$script"
"""


def node_modules() -> Path:
    return Path(os.environ.get("QD_NODE_MODULES") or skip("QD_NODE_MODULES is not set"))


@functools.cache
def turbo_binary(major: int) -> Path:
    """Returns the native executable of turbo 1 or 2."""
    pattern = "turbo-linux-*/bin/turbo" if major == 1 else "@turbo/linux-*/bin/turbo"
    program = next(node_modules().glob(pattern), None) or skip(f"turbo {major} is not installed")
    peers.require(f"turbo{major}", program)
    return program


def use_fast_managers(directory: Path) -> None:
    """Puts stand-ins for npm, pnpm and yarn first in PATH."""
    directory.mkdir(parents=True, exist_ok=True)
    for name in MANAGERS:
        (directory / name).write_text(FAST_MANAGER)
        (directory / name).chmod(0o755)
    os.environ["PATH"] = f"{directory.absolute()}:{os.environ['PATH']}"


def environment(variables: Mapping[str, str]) -> dict[str, str]:
    """Returns a small environment, without the variables by which turbo detects a CI service."""
    kept = {name: value for name, value in os.environ.items() if name in ("PATH", "HOME") or name.startswith("XDG_")}
    return {**kept, "TURBO_TELEMETRY_DISABLED": "1", "TURBO_NO_UPDATE_NOTIFIER": "1", **variables}


@dataclass
class Repository:
    """A checkout, with the variables that its commands get. `major` is the version of turbo that reads it."""

    root: Path
    major: int
    packages: dict[str, str]  # Each package's directory, by name.
    variables: dict[str, str]

    def write(self, path: str, content: object) -> None:
        """Writes text, or any other value as JSON."""
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(content if isinstance(content, str) else json.dumps(content, indent=2) + "\n")

    def run(self, *command: str | Path, directory: str = "", check: bool = True) -> Result:
        result = subprocess.run(command, cwd=self.root / directory, env=environment(self.variables), input="",
                                capture_output=True, text=True, errors="replace", timeout=300)
        if check and result.returncode:
            sys.exit(f"{' '.join(map(str, command))} in {self.root}: exit code {result.returncode}\n{result.stdout}{result.stderr}")
        return result

    def git(self, *arguments: str) -> str:
        return self.run("git", "-c", "user.name=Test", "-c", "user.email=test@example.com", *arguments).stdout

    def commit(self) -> None:
        self.git("add", "--all")
        self.git("commit", "--quiet", "--allow-empty", "--message", "Change")

    def qd(self, *arguments: str, directory: str = "", check: bool = True) -> Result:
        return self.run(QD, "build", *arguments, directory=directory, check=check)

    def turbo(self, *arguments: str, directory: str = "", check: bool = True) -> Result:
        daemon = ["--no-daemon"] if self.major == 1 else []
        return self.run(turbo_binary(self.major), "run", *daemon, *arguments, directory=directory, check=check)

    def outputs(self) -> dict[str, str]:
        """Returns the SHA-256 of each file in the packages' dist directories."""
        files = (file for directory in self.packages.values() for file in (self.root / directory / "dist").rglob("*"))
        return {str(file.relative_to(self.root)): hashlib.sha256(file.read_bytes()).hexdigest() for file in files if file.is_file()}

    def edit(self, rng: random.Random) -> str:
        """Changes one file or variable, and returns a description."""
        directory, token = rng.choice(sorted(self.packages.values())), f"{rng.getrandbits(32):x}"
        sources = sorted(str(file.relative_to(self.root)) for file in (self.root / directory / "src").rglob("*.ts"))
        kind, path = rng.choice(["change", "change", "add", "remove", "rename", "other", "other", "variable"]), rng.choice(sources)
        if kind == "variable":
            path = rng.choice(VARIABLES)
            if self.variables.pop(path, None) is None or rng.random() < 0.7:
                self.variables[path] = token
        elif kind == "remove" and len(sources) > 1:
            (self.root / path).unlink()
        elif kind == "rename":
            (self.root / path).rename(self.root / directory / f"src/{token}.ts")
        else:
            others = [f"{directory}/{name}" for name in ("README.md", ".env", "debug.log", "test/a.ts")]
            others += ["shared.txt", "base.txt", "notes.txt"]
            path = {"add": f"{directory}/src/{token}.ts", "other": rng.choice(others)}.get(kind, path)
            self.write(path, f"{token}\n")
        return f"{kind} {path}"


def lock_file(kind: str, versions: Mapping[str, str]) -> tuple[str, str, str]:
    """Returns the package manager, and the name and text of a lock file for the packages of `LOCKED` with these versions."""
    edges: dict[str, list[str]] = {name: ["@x/deep"] if name == "left" else [] for name in versions}
    wanted = {name: dict.fromkeys(used, "^1.0.0") for name, used in {**edges, **LOCKED}.items()}
    if kind == "npm":
        packages: dict[str, Any] = {path: {"dependencies": wanted[path]} for path in LOCKED}
        packages.update({f"node_modules/{path[2:]}": {"resolved": path, "link": True} for path in LOCKED if path})
        for name, version in versions.items():
            parent = {"@x/deep": "node_modules/left/", "right": "p/b/"}.get(name, "")
            packages[f"{parent}node_modules/{name}"] = {"version": version, "dependencies": wanted[name]}
        return MANAGERS["npm"], "package-lock.json", json.dumps({"lockfileVersion": 3, "packages": packages})
    if kind == "bun":
        packages = {path[2:]: [f"{path[2:]}@workspace:{path}"] for path in LOCKED if path}
        for name, version in versions.items():
            parent = {"@x/deep": "left/", "right": "b/"}.get(name, "")
            packages[parent + name] = [f"{name}@{version}", "", {"dependencies": wanted[name]}, "sha512-x"]
        workspaces = {path: {"name": path[2:] or "root", "dependencies": wanted[path]} for path in LOCKED}
        return "bun@1.2.0", "bun.lock", json.dumps({"lockfileVersion": 1, "workspaces": workspaces, "packages": packages})
    if kind.startswith("pnpm"):
        is_new = kind == "pnpm9"
        importers = {path or ".": {"dependencies": {name: {"specifier": "^1.0.0", "version": versions[name]} for name in used}}
                     for path, used in LOCKED.items()}
        snapshots = {f"{'' if is_new else '/'}{name}@{version}": {"dependencies": {other: versions[other] for other in edges[name]}}
                     for name, version in versions.items()}
        packages = {key: {"resolution": {"integrity": "sha512-x"}, **({} if is_new else value)} for key, value in snapshots.items()}
        document = {"lockfileVersion": f"{kind[-1]}.0", "importers": importers, "packages": packages}
        document.update({"snapshots": snapshots} if is_new else {})
        text = "".join(f"{key}: {json.dumps(value)}\n" for key, value in document.items())
        return MANAGERS["pnpm"] if is_new else "pnpm@8.15.0", "pnpm-lock.yaml", text
    if kind == "yarn":
        blocks = [f'"{name}@^1.0.0":\n  version "{version}"\n'
                  + "".join(f'  dependencies:\n    "{other}" "^1.0.0"\n' for other in edges[name])
                  for name, version in versions.items()]
        return MANAGERS["yarn"], "yarn.lock", "\n".join(["# yarn lockfile v1\n", *blocks])
    entries = [(f"{name}@npm:^1.0.0", version, f"{name}@npm:{version}", edges[name]) for name, version in versions.items()]
    entries += [(key := f"{path[2:] or 'root'}@workspace:{path or '.'}", "0.0.0-use.local", key, used) for path, used in LOCKED.items()]
    blocks = [f'"{pattern}":\n  version: {version}\n  resolution: "{resolution}"\n'
              + "".join(f'  dependencies:\n    "{other}": "npm:^1.0.0"\n' for other in used)
              for pattern, version, resolution, used in entries]
    return "yarn@4.5.0", "yarn.lock", "\n".join(["__metadata:\n  version: 8\n  cacheKey: 10c0\n", *blocks])


def dry_run(result: Result) -> Any:
    """Parses `--dry=json`, before which turbo 1 may print warnings."""
    return json.loads(result.stdout[result.stdout.index("{"):])


def _vary_tasks(rng: random.Random, config: dict[str, Any], tasks: dict[str, Any], names: list[str], major: int) -> None:
    root_file = "$TURBO_ROOT$/base.txt" if major == 2 else "../../base.txt"
    tasks["build"]["inputs"] = rng.choice([[], ["src/**"], ["$TURBO_DEFAULT$", "!**/*.md", ".env"], ["./src/**/*.{ts,tsx}", root_file]])
    if not tasks["build"]["inputs"]:
        del tasks["build"]["inputs"]
    tasks["build"]["outputs"] += rng.choice([[], ["!dist/cache/**"]])
    tasks["test"]["inputs"] = rng.choice([[], ["test/**", "src/**", "!src/d0"], ["$TURBO_DEFAULT$", "!test/**"]])
    tasks["lint"] = rng.choice([{}, {"dependsOn": ["^lint"]}, {"dependsOn": ["//#check"], "cache": False}])
    tasks["//#check"] = rng.choice([{"inputs": ["*.txt"]}, {"inputs": ["notes.txt"], "dependsOn": [f"{names[0]}#build"]}])
    tasks[f"{names[-1]}#test"] = {"dependsOn": [f"{names[1]}#build", "^build"], "env": ["*_URL"]}
    if rng.random() < 0.5:
        tasks["test"]["passThroughEnv"] = ["SECRET_*"]
    if rng.random() < 0.3:
        config["globalPassThroughEnv"] = ["UNRELATED"]
    if major == 1:
        tasks["test"]["dotEnv"] = [".env"]
    else:
        tasks["test"]["tags"] = ["slow"]
        tasks["lint"]["with"] = rng.choice([[], [f"{names[0]}#build"]])


def generate(root: Path, seed: int, packages: int = 8, files: int = 4, manager: str = "npm", major: int = 2,
             varied: bool = False) -> Repository:
    """Creates and commits a repository with `files` sources in each package.

    The task `build` writes dist/out.txt from a package's sources, APP_ONE and its dependencies' outputs; `test` and `lint` write nothing.
    `varied` adds random definitions, ranges and frameworks. Such a repository is for planning: its scripts may read undeclared inputs.
    """
    rng, key = random.Random(seed), "tasks" if major == 2 else "pipeline"
    names = [f"@demo/p{index}" if index % 3 else f"p{index}" for index in range(packages)]
    directories = {name: f"{'packages' if index < packages * 0.7 else 'apps'}/p{index}" for index, name in enumerate(names)}
    repository = Repository(root.absolute(), major, directories, {name: "1" for name in VARIABLES if rng.random() < 0.7})
    any_version = "workspace:*" if manager == "pnpm" else "*"
    for index, (name, directory) in enumerate(directories.items()):
        used = rng.sample(names[:index], min(index, rng.randint(1, 3)))
        built = " ".join(f"../../{directories[other]}/dist/out.txt" for other in used)
        build = f"mkdir -p dist && (echo $APP_ONE; find src -type f | sort | xargs cksum; cat /dev/null {built}) | cksum > dist/out.txt"
        scripts = {"build": build, "test": "cat dist/out.txt", "lint": "echo clean"}
        manifest: dict[str, Any] = {"name": name, "version": "1.2.3", "scripts": scripts, "dependencies": {}}
        for other in used:
            section = rng.choice(["dependencies", "dependencies", "devDependencies", "optionalDependencies", "peerDependencies"])
            version = rng.choice([any_version] * 4 + ["^1.0.0", "~1.1", ">=1 <2", "2.x", "workspace:^"])
            manifest.setdefault(section if varied else "dependencies", {})[other] = version if varied else any_version
        if varied:
            manifest["dependencies"].update(rng.choice([{}, {}, {"next": "15"}, {"vite": "6"}]))
            scripts["test"] = "true"
            scripts.pop(rng.choice(["build", "test", "lint", "none", "none"]), None)
            if rng.random() < 0.3:
                inherited = rng.choice([[], ["$TURBO_EXTENDS$"]]) if major == 2 else []
                # Without a wildcard, qd counts a file that an inherited exclusion matches, and turbo does not.
                own = {"env": [*inherited, "TEST_MODE"], "outputs": [*inherited, "lib/**"], "inputs": [*inherited, "README*"]}
                repository.write(f"{directory}/turbo.json", {"extends": ["//"], key: {"build": dict(rng.sample(sorted(own.items()), 2))}})
        repository.write(f"{directory}/package.json", manifest)
        repository.write(f"{directory}/README.md", f"{name}\n")
        for number in range(files):
            repository.write(f"{directory}/src/d{number % 5}/f{number}.ts", f"export const value = {rng.getrandbits(64)};\n" * 20)
    tasks: dict[str, Any] = {
        "build": {"dependsOn": ["^build"], "outputs": ["dist/**"], "env": ["APP_*", "!APP_IGNORED"]},
        "test": {"dependsOn": ["build"], "env": ["TEST_MODE"]},
        "lint": {},
    }
    config: dict[str, Any] = {"globalDependencies": ["shared.txt"], "globalEnv": ["GLOBAL_MODE"], key: tasks}
    manifest = {"name": "root", "private": True, "packageManager": MANAGERS[manager], "scripts": {"check": "true"}}
    if varied:
        _vary_tasks(rng, config, tasks, names, major)
        # The first package has no dependencies. turbo misses changes to equally named files in several packages that the root uses.
        manifest["devDependencies"] = rng.choice([{}, {}, {names[0]: any_version}])
    if manager == "pnpm":
        repository.write("pnpm-workspace.yaml", "packages:\n  - apps/*\n  - 'packages/**'\n")
    else:
        manifest["workspaces"] = ["apps/*", "packages/*"]
    repository.write("package.json", manifest)
    repository.write("turbo.json", "// Generated.\n" + json.dumps(config, indent=2))
    repository.write(*LOCK_FILES[manager])
    repository.write(".gitignore", "dist\nnode_modules\n.turbo\n.env\n*.log\n")
    for name in ("shared.txt", "base.txt", "notes.txt"):
        repository.write(name, f"{name}\n")
    repository.git("init", "--quiet", "--initial-branch=main")
    repository.commit()
    return repository
