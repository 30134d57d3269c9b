#!/usr/bin/env python3
"""Compares `qd build --dry=json` with turbo 2 and turbo 1: build_turbo.py [--full] [ABSOLUTE_DIRECTORY...]

Without a directory it generates repositories, and also checks that we rerun exactly the tasks whose turbo hash a random
edit changes. Given repositories are only planned: none of their scripts run. Needs root and QD_NODE_MODULES.
"""
from __future__ import annotations

import json
import os
import random
import re
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.build.buildlib import (
    LOCK_FILES,
    LOCKED,
    MANAGERS,
    VARIABLES,
    Repository,
    dry_run,
    environment,
    generate,
    lock_file,
    node_modules,
    turbo_binary,
    use_fast_managers,
)
from real.lib.containerlib import QD, Checks, isolate, wait_for

IS_FULL = "--full" in sys.argv
FIELDS = ("task", "package", "directory", "command", "inputs", "outputs", "excludedOutputs", "framework", "envMode")
TASKS = ("build", "test", "lint")
checks = Checks()


def variable_names(section: dict[str, Any]) -> dict[str, Any]:
    listed = {key: sorted(item.split("=")[0] for item in section[key] or []) for key in ("configured", "inferred", "passthrough")}
    return {**listed, **{key: sorted(set(patterns or [])) for key, patterns in section["specified"].items()}}


def facts(document: Any) -> dict[str, Any]:
    """Flattens the parts of a dry run on which both programs must agree."""
    found: dict[str, Any] = {"global variables": variable_names(document["globalCacheInputs"]["environmentVariables"])}
    if document["envMode"] == "loose":  # The lists have no effect, and turbo 1 leaves them out.
        found["global variables"].update(passthrough=[], passThroughEnv=[])
    # The programs differ in the lock files that they can parse, and turbo hashes package.json if it cannot.
    files = document["globalCacheInputs"]["files"].items()
    found["global files"] = {path: blob for path, blob in files if not re.fullmatch(r"package\.json|[^/]*lock[^/]*", path)}
    for task in document["tasks"]:
        fields = [field for field in FIELDS if document["monorepo"] or field not in ("package", "directory")]
        found.update({f"{task['taskId']} {field}": task.get(field) for field in fields})
        # turbo repeats a dependency that is declared twice.
        found.update({f"{task['taskId']} {field}": sorted(set(task[field])) for field in ("dependencies", "dependents")})
        found[f"{task['taskId']} variables"] = variable_names(task["environmentVariables"])
    return found


def compare(repository: Repository, *arguments: str, directory: str = "") -> Any:
    """Checks that both plans are equal, or that both programs refuse, and returns turbo's document."""
    ours, theirs = (run("--dry=json", *arguments, directory=directory, check=False) for run in (repository.qd, repository.turbo))
    what = f"{Path(repository.root.name, directory)}: {' '.join(arguments)}"
    if ours.returncode or theirs.returncode:
        checks.check(f"{what}: refused", ours.returncode == theirs.returncode, f"qd: {ours.stderr}\nturbo: {theirs.stderr}")
        return None
    got, expected = facts(dry_run(ours)), facts(dry_run(theirs))
    differences = [f"\n    {key}: got {got.get(key)}, expected {expected.get(key)}"[:600]
                   for key in sorted({*got, *expected}) if got.get(key) != expected.get(key)]
    checks.check(f"{what}: {len(dry_run(theirs)['tasks'])} tasks", not differences, "".join(differences[:4]))
    return dry_run(theirs)


def check_edits(repository: Repository, rng: random.Random, runs: Path) -> None:
    edit, seen = "first build", set[str]()
    for _ in range(12 if IS_FULL else 3):
        tasks = [task for task in compare(repository, *TASKS, "check")["tasks"] if task["command"] != "<NONEXISTENT>"]
        missed = [task for task in tasks if task["hash"] not in seen or not task["resolvedTaskDefinition"]["cache"]]
        seen.update(task["hash"] for task in tasks)
        runs.write_text("")
        repository.qd(*TASKS, "check")
        expected = sorted(f"{repository.root / task['directory']} {task['task']}" for task in missed)
        checks.equal(f"{edit}: {len(expected)} tasks run", sorted(runs.read_text().splitlines()), expected)
        edit = repository.edit(rng)


def check_selection(repository: Repository, rng: random.Random) -> None:
    repository.commit()
    repository.git("checkout", "--quiet", "-b", "topic")
    repository.edit(rng)
    repository.commit()
    repository.edit(rng)
    name, other = rng.sample(sorted(repository.packages), 2)
    directory = repository.packages[name]
    filters = [name, f"{name}...", f"...{name}", f"{name}^...", f"...^{name}", f"...{name}...", "@demo/*", f"!{name}", "./apps/*",
               f"{{./{directory}}}...", "p*{./packages/*}", "[HEAD]", "...[main]", "[main...HEAD]", f"{name}...[HEAD^1]",
               "{./packages/*}[main]"]
    cases = [["test", "lint", f"--filter={text}"] for text in filters]
    cases += [["build", "--filter=@demo/*", f"--filter=!{other}"], ["test", "--only"], ["build", "test", "--only", f"--filter={name}"],
              ["//#check"], ["build", "--env-mode=loose"], ["build", "--env-mode=strict"], ["missing"]]
    if repository.major == 2:
        cases += [["test", "--affected"], ["lint", "--affected", "--filter=./apps/*"], [f"{name}#test", f"{other}#lint"],
                  [*TASKS, "--filter=tag:slow"], [*TASKS, "--filter=!tag:slow"], ["build", "--filter=missing"]]
    for arguments in cases if IS_FULL else rng.sample(cases, 8):
        compare(repository, *arguments)
    for inner in (f"{directory}/src", "apps"):
        compare(repository, "build", directory=inner)


def check_single_package(root: Path, major: int) -> None:
    repository = Repository(root, major, {}, {})
    repository.write("package.json", {"name": "one", "packageManager": MANAGERS["npm"], "scripts": dict.fromkeys(TASKS, "true")})
    repository.write("turbo.json", {"tasks" if major == 2 else "pipeline": {"build": {"dependsOn": ["^build", "lint"]}, "lint": {}}})
    repository.git("init", "--quiet")
    repository.commit()
    compare(repository, "build", "test")


def check_cache_variables(root: Path, runs: Path) -> None:
    """Compares whether each variable lets a build write and read the local cache."""
    repository = Repository(root, 2, {}, {})
    repository.write("package.json", {"name": "one", "packageManager": MANAGERS["npm"], "scripts": {"build": "true"}})
    repository.write("turbo.json", {"tasks": {"build": {"inputs": ["input"]}}})
    repository.git("init", "--quiet")
    for setting in ("FORCE=true", "FORCE=0", "CACHE=", "CACHE=local:r", "CACHE=local:w", "CACHE=remote:rw", "REMOTE_ONLY=1",
                    "REMOTE_CACHE_READ_ONLY=1", "CACHE_DIR=other"):
        name, value = f"TURBO_{setting}".split("=")
        repository.write("input", setting)
        results: list[list[bool]] = []
        for build in (repository.qd, repository.turbo):
            results.append([])
            for variables in ({name: value}, {}, {name: value}):
                repository.variables = variables
                runs.write_text("")
                build("build")
                results[-1].append(bool(runs.read_text()))
        checks.equal(f"TURBO_{setting}: the same builds run the script", results[0], results[1])


def check_lock_file(root: Path, kind: str) -> None:
    """Compares the tasks that a new version of each installed package changes, and the packages that git selects."""
    repository, versions = Repository(root, 2, {}, {}), dict.fromkeys(("tool", "left", "@x/deep", "right", "unused"), "1.0.0")
    manager, name, text = lock_file(kind, versions)
    for path, used in LOCKED.items():
        own = {"name": path[2:], "scripts": {"build": "true"}} if path else {"packageManager": manager, "workspaces": ["p/*"]}
        repository.write(os.path.join(path, "package.json"), {"name": "root", **own, "dependencies": dict.fromkeys(used, "^1.0.0")})
    repository.write("pnpm-workspace.yaml", "packages: [p/*]\n")
    repository.write("turbo.json", {"tasks": {"build": {}}})
    repository.write(name, text)
    repository.git("init", "--quiet", "--initial-branch=main")
    repository.commit()

    def hashes() -> list[set[tuple[str, str]]]:
        documents = [dry_run(run("build", "--dry=json")) for run in (repository.qd, repository.turbo)]
        return [{(task["package"], task["hash"]) for task in document["tasks"]} for document in documents]

    before = hashes()
    for changed, expected in (("tool", "abc"), ("right", "b"), ("unused", ""), ("@x/deep", "a")):
        repository.write(name, lock_file(kind, {**versions, changed: "1.0.1"})[2])
        missed = ["".join(sorted(package for package, _ in new - old)) for old, new in zip(before, hashes(), strict=True)]
        checks.equal(f"{kind}: a new {changed} changes the tasks of [{expected}]", missed, [expected] * 2)
    compare(repository, "build", "--affected")
    repository.commit()
    compare(repository, "build", "--filter=[HEAD^1...HEAD]")
    keys = []
    for conflict in ("<<<<<<< ours\n", "<<<<<<< theirs\n"):
        repository.write(name, conflict + text)
        keys += [task["hash"] for task in dry_run(repository.qd("build", "--dry=json"))["tasks"]]
    checks.equal(f"{kind}: an invalid file is hashed whole", len(set(keys)), 6)


def scripted(root: Path, scripts: dict[str, str], tasks: dict[str, Any]) -> Repository:
    """Creates a repository whose package `a` has these scripts."""
    repository = Repository(root, 2, {}, {})
    repository.write("package.json", {"name": "root", "packageManager": MANAGERS["npm"], "workspaces": ["a"]})
    repository.write("a/package.json", {"name": "a", "scripts": scripts})
    repository.write("turbo.json", {"tasks": {name: tasks.get(name, {"cache": False}) for name in scripts}})
    repository.write(*LOCK_FILES["npm"])
    repository.write(".gitignore", "dist\n.turbo\n*.log\n")
    repository.git("init", "--quiet", "--initial-branch=main")
    repository.commit()
    return repository


def check_inputs(root: Path) -> None:
    """Compares the files that patterns select among directories with misleading names."""
    exclusions = ["!**/*.md", "!**/fixtures", "!test/*", "!test", "!test/", "!{app,test}", "!test/**", "!**/fixtures/**", "!app/*.md"]
    inputs = [[*start, exclusion] for start in (["$TURBO_DEFAULT$"], ["app/**", "test/**"]) for exclusion in exclusions]
    tasks = {f"t{index}": {"inputs": patterns} for index, patterns in enumerate([*inputs, ["**/*.js"]])}
    repository = scripted(root, dict.fromkeys(tasks, "true"), tasks)
    for path in ("app/help.md/route.ts", "app/a.md", "test/a.ts", "test/fixtures/package.json", "test/fixtures/node_modules/b/index.js"):
        repository.write(f"a/{path}", "{}")
    repository.commit()
    repository.write(".gitignore", "node_modules\n")
    repository.write("a/test/new/package.json", "{}")
    repository.write("a/test/new/node_modules/c/index.ts", "")
    compare(repository, *tasks)


def check_old_outputs(root: Path) -> None:
    """Compares the files that remain after runs, hits and failures."""
    script = "test $TARGET != fail && mkdir -p dist && echo $TARGET > dist/$TARGET"
    for is_cached in (True, False):
        task = {"outputs": ["dist/**"], "env": ["TARGET"], "cache": is_cached}
        ours, theirs = (scripted(root / f"{name}-{is_cached}", {"pack": script}, {"pack": task}) for name in ("qd", "turbo"))
        ours.packages = theirs.packages = {"a": "a"}
        for target in ("linux", "mac", "linux", "fail"):
            ours.variables = theirs.variables = {"TARGET": target}
            for run in (ours.qd, theirs.turbo):
                run("pack", check=target != "fail")
            checks.equal(f"cache {is_cached}, {target}: the same files remain", ours.outputs(), theirs.outputs())


def check_tsc_state(root: Path) -> None:
    """Checks that tsc does not trust a state file that describes other outputs than the restored ones."""
    repository = scripted(root, {"build": str(node_modules() / ".bin/tsc")}, {"build": {"outputs": ["dist/**"], "inputs": ["*.ts"]}})
    options = {"incremental": True, "lib": ["es5"], "types": [], "skipLibCheck": True, "outDir": "dist", "tsBuildInfoFile": "state.json"}
    repository.write("a/tsconfig.json", {"compilerOptions": options})
    for one, two in ((11, 11), (22, 11), (11, 11), (22, 22)):
        repository.write("a/one.ts", f"export const one = {one}\n")
        repository.write("a/two.ts", f"export const two = {two}\n")
        repository.qd("build")
    output = (root / "a/dist/one.js").read_text()
    checks.check("tsc rewrites a restored output", "22" in output, output)


def check_flags(root: Path, runs: Path) -> None:
    scripts = {"build": "mkdir -p dist; echo 1 > dist/out", "fail": "false", "after": "true",
               "one": "echo 1; touch 1.log; until test -e 2.log; do sleep 0.01; done; echo 3",
               "two": "until test -e 1.log; do sleep 0.01; done; echo 2; touch 2.log"}
    tasks = {"build": {"outputs": ["dist/**"]}, "fail": {"dependsOn": ["build"]}, "after": {"dependsOn": ["fail"], "cache": False}}
    repository = scripted(root, scripts, tasks)
    results: list[dict[str, Any]] = []
    for run in (repository.qd, repository.turbo):
        result: dict[str, Any] = {"--graph": run("after", "--graph").stdout.split()}
        for mode in ("never", "dependencies-successful", "always"):
            runs.write_text("")
            has_failed = run("after", f"--continue={mode}", check=False).returncode != 0
            result[f"--continue={mode}"] = (has_failed, runs.read_text())
        for file in root.glob("a/*.log"):
            file.unlink()
        lines = run("one", "two", "--parallel", "--log-order=grouped", "--log-prefix=none").stdout.splitlines()
        result["--parallel --log-order=grouped"] = "".join(line for line in lines if line.isdigit()) in ("132", "213")
        run("after", "--summarize", check=False)
        file, = root.glob(".turbo/runs/*.json")
        summary = json.loads(file.read_text())
        file.unlink()
        counts = {key: summary["execution"][key] for key in ("success", "failed", "cached", "attempted", "exitCode", "repoPath")}
        outcomes = [(task["cache"]["status"], task["cache"].get("source"), task["execution"]["exitCode"], sorted(task["execution"]),
                     "a/dist/out" in task["expandedOutputs"], task["resolvedTaskDefinition"]) for task in summary["tasks"]]
        result["--summarize"] = (sorted(summary), summary["scm"], counts, outcomes, facts(summary))
        results.append(result)
    for name, ours in results[0].items():
        checks.equal(name, ours, results[1][name])
    repository.variables = {"TURBO_LOG_VERBOSITY": "debug", "TURBO_RUN_SUMMARY": "1"}
    warnings = repository.qd("build").stderr
    checks.equal("a variable works or gets a warning", (warnings, len(list(root.glob(".turbo/runs/*")))),
                 ("qd: warning: TURBO_LOG_VERBOSITY is unsupported and has no effect\n", 1))


def check_long_tasks(root: Path) -> None:
    """Compares the input of a persistent task, the signal that it gets, and the effect of a second Ctrl-C."""
    repository = scripted(root, {"dev": "exec python3 dev.py"}, {"dev": {"persistent": True, "cache": False}})
    repository.write("a/dev.py", "import os, select, signal\n"
                     "log = os.open('dev.log', os.O_WRONLY | os.O_APPEND)\n"
                     "for number in (signal.SIGINT, signal.SIGTERM): signal.signal(number, lambda n, _: os.write(log, b'%d\\n' % n))\n"
                     "os.write(log, b'%d %s\\n' % (os.getpid(), b'closed' if select.select([0], [], [], 0.2)[0] else b'open'))\n"
                     "while True: select.select([], [], [], 0.05)\n")
    log = root / "a/dev.log"

    def check(*command: str) -> None:
        log.write_text("")
        process = subprocess.Popen([*command, "dev"], cwd=root, env=environment({}), stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
                                   stderr=subprocess.DEVNULL)
        pid = wait_for("the task's start", lambda: log.read_text().split())[0]
        process.terminate()
        wait_for("the task's signal", lambda: log.read_text().count("\n") == 2)
        wait_for("the forced end", lambda: process.send_signal(signal.SIGINT) or process.poll() is not None)
        wait_for("the task's end", lambda: not Path("/proc", pid).exists())
        checks.equal(f"{Path(command[0]).name}: the input is open, and the signal is SIGINT", log.read_text().split()[1:], ["open", "2"])

    check(QD, "build")
    check(str(turbo_binary(2)), "run")


def check_nested_builds(root: Path) -> None:
    def meet(own: str, other: str) -> str:
        return f"touch {own}.log; until test -e {other}.log; do sleep 0.01; done; {QD} build {other}"

    scripts = {"build": "mkdir -p dist; echo 1 > dist/out", "outer": f"{QD} build build", "self": f"{QD} build self",
               "ping": meet("ping", "pong"), "pong": meet("pong", "ping"), "ask": "read name; echo hello $name"}
    tasks = {"build": {"outputs": ["dist/**"]}, "outer": {"dependsOn": ["build"]}, "ping": {}, "pong": {}, "ask": {"interactive": True}}
    repository = scripted(root, scripts, tasks)
    output = repository.qd("outer").stdout
    checks.check("a script runs qd build", "a#outer: a#build: cache hit" in output and "Warning" not in output, output)
    for names in (["self"], ["ping", "pong"]):
        result = repository.qd(*names, check=False)
        is_refused = result.returncode == 1 and "recursive build" in result.stdout
        checks.check(f"{' and '.join(names)}: recursion is an error", is_refused, result.stdout)
    result = subprocess.run([QD, "build", "ask"], cwd=root, env=environment({}), input="you\n", capture_output=True, text=True, timeout=300)
    checks.check("an interactive task reads the input", "a#ask: hello you" in result.stdout, result.stdout)


def check_run(home: Path, manager: str) -> None:
    """Runs the scripts of two equal checkouts, one with each program."""
    ours, theirs = (generate(home / f"run-{manager}-{name}", 1, packages=4, manager=manager) for name in ("qd", "turbo"))
    ours.qd("test")
    theirs.turbo("test")
    checks.equal(f"{manager}: four outputs, equal to turbo's", (len(ours.outputs()), ours.outputs()), (4, theirs.outputs()))
    statuses = {task["cache"]["status"] for task in dry_run(ours.qd("test", "--dry=json"))["tasks"]}
    checks.equal(f"{manager}: all tasks are cached", statuses, {"HIT"})


def check_existing(root: Path) -> None:
    config = next(root.glob("turbo.json*")).read_text()
    repository = Repository(root, 1 if '"pipeline"' in config else 2, {}, dict.fromkeys(VARIABLES, "1"))
    for task in sorted({name.split("#")[-1] for name in re.findall(r'^(?: {4}|\t\t)"([^"]+)": *\{', config, re.MULTILINE)}):
        compare(repository, task)
    for package in (compare(repository, "build") or {"packages": []})["packages"][-3:]:
        compare(repository, "build", f"--filter=...{package}")


def main() -> None:
    for major in (1, 2):
        turbo_binary(major)
    home = isolate("git")
    directories = [Path(argument) for argument in sys.argv[1:] if argument != "--full"]
    for directory in directories:
        check_existing(directory)
    if not directories:
        use_fast_managers(home / "bin")
        for seed in range(18 if IS_FULL else 2):
            manager, major, rng = sorted(MANAGERS)[seed % 3], 2 - seed % 2, random.Random(seed)
            repository = generate(home / f"{manager}-turbo{major}-{seed}", seed, manager=manager, major=major, varied=True)
            check_edits(repository, rng, home / "bin/runs")
            check_selection(repository, rng)
        for major in (1, 2):
            check_single_package(home / f"single-turbo{major}", major)
        check_cache_variables(home / "variables", home / "bin/runs")
        for kind in ("npm", "pnpm9", "pnpm6", "yarn", "berry", "bun"):
            check_lock_file(home / f"lock-{kind}", kind)
        check_inputs(home / "inputs")
        check_old_outputs(home / "old")
        check_tsc_state(home / "tsc")
        check_flags(home / "flags", home / "bin/runs")
        check_long_tasks(home / "long")
        check_nested_builds(home / "nested")
        for manager in MANAGERS if IS_FULL else ["npm"]:
            check_run(home, manager)
    checks.finish("build_turbo")


main()
