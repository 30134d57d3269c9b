#!/usr/bin/env python3
"""Checks that a cached `qd build --clean-outputs` equals a clean one after random edits, damage and kills. `--full` takes 500 steps."""
from __future__ import annotations

import argparse
import collections
import contextlib
import dataclasses
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.build.buildlib import Repository, environment, generate, use_fast_managers
from real.lib.containerlib import QD, wait_for

BUILD = ("build", "types", "--headless", "--clean-outputs")
# Both tasks write to dist, and the names of their outputs follow the sources.
COPY = " && cp -a src dist/ && ln -sf out.txt dist/link"
# A file that no build wrote. Every build must keep it.
STRAY = "dist/stray.js"
TYPES = "mkdir -p dist && find src -type f | sort > dist/types-$(ls src | wc -l).list"


def create(root: Path, seed: int, ignores_outputs: bool) -> Repository:
    repository = generate(root, seed, packages=3)
    for directory in repository.packages.values():
        manifest = json.loads((root / directory / "package.json").read_text())
        manifest["scripts"].update(build=manifest["scripts"]["build"] + COPY, types=TYPES, hang="sleep 300 & echo $! > ../../../pid; wait")
        repository.write(f"{directory}/package.json", manifest)
    config = json.loads((root / "turbo.json").read_text().split("\n", 1)[1])
    config["tasks"].update(types={"outputs": ["dist/**"]}, hang={})
    repository.write("turbo.json", config)
    if not ignores_outputs:
        repository.write(".gitignore", ".env\n*.log\n")
    repository.commit()
    return repository


def start(repository: Repository, *arguments: str) -> subprocess.Popen[bytes]:
    return subprocess.Popen([QD, "build", *arguments], cwd=repository.root, env=environment(repository.variables),
                            stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def files(directory: Path, pattern: str) -> list[Path]:
    return sorted(file for file in directory.glob(pattern) if file.is_file() and not file.is_symlink())


def tree(repository: Repository) -> dict[str, object]:
    """Returns the link target, or the mode and content, of each source and output."""
    found = (file for directory in repository.packages.values() for file in (repository.root / directory).rglob("*"))
    return {str(file.relative_to(repository.root)):
            os.readlink(file) if file.is_symlink() else (file.stat().st_mode, file.read_bytes())
            for file in found if file.is_symlink() or file.is_file()}


def disturb(repository: Repository, rng: random.Random, ignores_outputs: bool, duration: float) -> str:
    """Makes one change, and returns its description."""
    package = repository.root / rng.choice(sorted(repository.packages.values()))
    kind = rng.choice(["edit"] * 4 + ["kill"] * 3 + ["chmod", "revert", "overwrite", "delete", "stray", "corrupt"])
    if kind == "edit":
        return repository.edit(rng)
    if kind == "kill":
        kind += f" after {repository.edit(rng)}"
        process = start(repository, *BUILD)
        # The delay selects the point of the kill; any outcome is valid.
        time.sleep(rng.random() * duration)
        process.kill()
        process.wait()
        kind += f", then {repository.edit(rng)}"
    elif kind == "chmod":
        source = rng.choice(files(package, "src/**/*"))
        source.chmod(source.stat().st_mode ^ 0o111)
    elif kind == "revert":
        repository.git("checkout", "--quiet", "--", ".")
    elif kind == "overwrite":
        rng.choice(files(package, "dist/**/*")).write_text("edited\n")
    elif kind == "delete":
        shutil.rmtree(package / rng.choice(["dist", "dist/src"]))
    elif kind == "stray" and ignores_outputs:
        (package / STRAY).write_text("stray\n")
    elif kind == "corrupt":
        stored = files(repository.root, ".qd/cache/*/*/*")
        for file in rng.sample(stored, len(stored) // 2):
            file.write_bytes(rng.choice([b"", file.read_bytes()[:-1], file.read_bytes()[::-1]]))
        shutil.rmtree(package / "dist")
    return kind


def check_law(home: Path, seed: int, steps: int, ignores_outputs: bool) -> None:
    rng, repository = random.Random(seed), create(home / f"cached-{seed}", seed, ignores_outputs)
    clean = dataclasses.replace(repository, root=home / "clean")
    kinds: collections.Counter[str] = collections.Counter()
    change, hits = "none", 0
    for step in range(steps + 1):
        shutil.rmtree(clean.root, ignore_errors=True)
        shutil.copytree(repository.root, clean.root, symlinks=True, ignore=shutil.ignore_patterns("dist", ".qd", ".git"))
        strays = {path: value for path, value in tree(repository).items() if path.endswith(STRAY)}
        result = repository.qd(*BUILD)
        hits += (result.stdout + result.stderr).count("cache hit")
        started = time.monotonic()
        clean.qd(*BUILD)
        duration = time.monotonic() - started
        actual, expected = tree(repository), {**tree(clean), **strays}
        if different := sorted(path for path in actual.keys() | expected.keys() if actual.get(path) != expected.get(path)):
            sys.exit(f"seed {seed}, step {step} ({change}): {different} differ from a clean build\n{result.stdout}{result.stderr}")
        kinds[change.split()[0]] += 1
        change = disturb(repository, rng, ignores_outputs, duration)
    if hits < steps:
        sys.exit(f"only {hits} cache hits in {steps} steps")
    print(f"ok: {steps} steps with {'ignored' if ignores_outputs else 'unignored'} outputs, {hits} hits, {kinds['kill']} kills")


def is_alive(pid: str) -> bool:
    with contextlib.suppress(OSError):
        return ") Z " not in Path(f"/proc/{pid}/stat").read_text()
    return False


def check_death(repository: Repository, number: signal.Signals) -> None:
    """Checks that a task's background process ends with qd."""
    file = repository.root.parent / "pid"
    file.write_text("")
    process = start(repository, "p0#hang", "--headless")
    try:
        pid = wait_for("the task's start", lambda: file.read_text().strip())
    finally:
        process.send_signal(number)
        process.wait()
    wait_for(f"the task's end after {number.name}", lambda: not is_alive(pid))
    print(f"ok: {number.name} ends the tasks")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--full", action="store_true")
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        home = Path(name)
        use_fast_managers(home / "bin")
        for offset, ignores_outputs in enumerate([True, False]):
            check_law(home, arguments.seed + offset, 250 if arguments.full else 8, ignores_outputs)
        repository = create(home / "signals", 0, True)
        for number in (signal.SIGHUP, signal.SIGKILL):
            check_death(repository, number)


if __name__ == "__main__":
    main()
