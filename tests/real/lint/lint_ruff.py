#!/usr/bin/env python3
"""Compares `qd lint` with PyPI's ruff, and checks that its writes lose no text: lint_ruff.py [--full]

Both run on a fresh copy of a tree at the same path. Their output, exit codes and resulting trees must be equal. The trees are the
fixtures of ruff's crates in $QD_RUFF_FIXTURES and, with --full, this Python's library. Needs root for its mounts.
"""
from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import sysconfig
from collections.abc import Callable, Sequence
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib import peers
from real.lib.containerlib import QD, Checks, isolate, run, skip, wait_for

FULL = "--full" in sys.argv
NOBODY = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")
UNFORMATTED = "import os\nx=[1,2]\n"
# Temporary names, and the thread and source path of a panic, which one of the fixtures causes in both programs.
VARYING = re.compile(rb"/\.tmp\w+|thread .* panicked at .*")
checks = Checks()


def notebook(source: str, end: str = "\n") -> str:
    lines = source.splitlines(keepends=True)
    cell: dict[str, object] = {"cell_type": "code", "execution_count": None, "metadata": {}, "outputs": [], "source": lines}
    return json.dumps({"cells": [cell], "metadata": {}, "nbformat": 4, "nbformat_minor": 4}) + end


def describe(root: Path) -> dict[str, object]:
    """Returns the contents, links, owners, modes and attributes of a tree, without ruff's cache."""
    tree: dict[str, object] = {}
    for directory, names, files in os.walk(root):
        names[:] = [name for name in names if name != ".ruff_cache"]
        for path in (Path(directory, name) for name in files):
            info = path.lstat()
            content = os.readlink(path) if path.is_symlink() else path.read_bytes()
            tree[str(path)] = (content, info.st_mode, info.st_uid, info.st_gid, info.st_nlink, os.listxattr(path, follow_symlinks=False))
    return tree


def compare(what: str, create: Callable[[Path], object], commands: Sequence[str], prefix: Sequence[str] = (), stdin: str = "") -> None:
    """Runs the commands in order on one tree for each program. Warnings come from several threads, so their order is ignored."""
    work, results = Path("work").absolute(), []
    for program in ("ours", "peer"):
        shutil.rmtree(work, ignore_errors=True)
        create(work)
        outputs: dict[str, object] = {}
        for number, command in enumerate(commands):
            words = [*prefix, f"../{program}/ruff", *command.split()]
            done = subprocess.run(words, cwd=work, input=stdin.encode(), capture_output=True, timeout=300)
            outputs[f"{number} {command}: status"] = done.returncode
            outputs[f"{number} {command}: stdout"] = done.stdout
            outputs[f"{number} {command}: stderr"] = sorted(VARYING.sub(b"", done.stderr).splitlines())
        results.append(outputs | describe(work))
    ours, peer = results
    different = [key for key in {**ours, **peer} if ours.get(key) != peer.get(key)]
    checks.check(what, not different, [(key, str(ours.get(key))[:500], str(peer.get(key))[:500]) for key in different[:3]])


def files(texts: dict[str, str | bytes]) -> Callable[[Path], None]:
    def create(root: Path) -> None:
        root.mkdir(exist_ok=True)
        for name, text in texts.items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_bytes(text.encode() if isinstance(text, str) else text)
    return create


def special_files(root: Path) -> None:
    """Creates files that a plain rename would damage. The directories belong to nobody."""
    names = ("plain.py", "mode.py", "hard.py", "target.txt", "foreign.py", "read_only.py", "locked/a.py", "attribute.py")
    files({name: UNFORMATTED for name in names})(root)
    files({
        "emptied.py": "import os\n", "blank.py": "\n\n", "brace.py": "{", "crlf.py": "\ufeffimport os\r\nx=[1,2]\r\n",
        "a.ipynb": notebook(UNFORMATTED), "b.ipynb": notebook(UNFORMATTED, end=""), "a.md": "```python\nx=1\n```\n",
        "report.txt": "old\n" * 9000, "latin.py": b"x='\xe9'\n",
    })(root)
    run("chown", "-R", "65534:65534", root)
    os.link(root / "hard.py", root / "hard.txt")
    (root / "soft.py").symlink_to("target.txt")
    os.chown(root / "foreign.py", 1234, 1234)
    for name, mode in (("mode.py", 0o751), ("foreign.py", 0o666), ("read_only.py", 0o444), ("locked", 0o555)):
        (root / name).chmod(mode)
    try:
        os.setxattr(root / "attribute.py", "user.origin", b"test")
    except OSError as error:
        print(f"skipped: extended attributes: {error}")


def compare_corpus(name: str, source: Path, select: str) -> None:
    def create(root: Path) -> None:
        others = shutil.ignore_patterns("__pycache__", "site-packages", "*.snap", "*.expect", "*.a")
        shutil.copytree(source, root, symlinks=True, ignore=others)
    check = f"check --isolated {select}"
    # The diffs of `format --check` are equal only with the version of `similar` in ruff's own lock file.
    reading = [f"{check} -n", f"{check} -n --output-format json", "format --isolated -n --check"] if FULL else []
    compare(f"{name}: check, fix and format", create, [*reading, f"{check} --fix --output-format concise", "format --isolated"])
    if FULL:
        compare(f"{name}: unsafe fixes and noqa", create, [f"{check} --fix --unsafe-fixes --output-format concise", f"{check} --add-noqa"])
        compare(f"{name}: ignore comments", create, [f"{check} --add-ignore=reason"])


def compare_small_cases() -> None:
    writes = ["check --fix", "format", "format --check", "check --select ALL --add-noqa", "check --select ALL --ignore-noqa -o report.txt"]
    compare("modes, owners and links are kept", special_files, writes)
    compare("the same without root", special_files, writes, NOBODY)
    compare("a read-only project", files({"a.py": UNFORMATTED}), ["check", "check -n", "check -n --fix", "format -n"], NOBODY)
    compare("600 files with 32 descriptors", files({f"{n}.py": UNFORMATTED for n in range(600)}), ["format"], ("prlimit", "--nofile=32"))
    compare("standard input", files({}), ["check -", "check --fix --stdin-filename a.py", "format -", "format --diff -"], stdin=UNFORMATTED)
    project = files({
        "pyproject.toml": '[tool.ruff]\nselect = ["E", "F"]\nexclude = ["skip"]\n[tool.ruff.lint]\nignore = ["E501"]\n',
        "sub/ruff.toml": 'extend = "../pyproject.toml"\nline-length = 5\n', "sub/a.py": UNFORMATTED, "skip/a.py": UNFORMATTED,
        "arguments": "check\nsub\n", "bad.py": "def (\n",
    })
    compare("nested configuration and other commands", project, [
        "check", "check skip/a.py missing.py", "format missing.py", "format --diff", "@arguments", "@missing", "check --show-files",
        "check --statistics", "--version", "version", "rule F401", "linter", "config line-length", "check --no-such-flag",
        "analyze graph", "clean",
    ])
    for text in ("unknown = 1", 'lint.select = ["ZZZ"]', 'required-version = ">=9"', 'extend = "missing.toml"', "a = ["):
        compare(f"the configuration `{text}`", files({"ruff.toml": text, "a.py": ""}), ["check", "format"])
    checks.check("help names qd lint", "Usage: qd lint check" in run(QD, "lint", "check", "--help").stdout)
    checks.check("usage errors name qd lint", "Usage: qd lint" in run(QD, "lint", "--no-such-flag", check=False).stderr)


def compare_writing_flags() -> None:
    """Covers the commands that qd runs through ruff's libraries. Each runs twice, the second time with a cache."""
    mixed = "import os, re  # noqa: E501\ndef f(l):\n    unused=f'é'  # ruff: ignore[E501]\n    return l==None,y\n"
    cells = json.loads(notebook(UNFORMATTED))
    cells["cells"] = [cells["cells"][0] | {"source": text} for text in ("", "x = 1", "%%bash\nls", mixed, "\n\n", "%ls\ny=1;", "")]
    project = files({
        "pyproject.toml": '[project]\nrequires-python = ">=3.12"\n[tool.ruff]\nexclude = ["skip"]\nselect = ["E", "F", "COM812"]\n'
                          'lint.exclude = ["unlinted.py"]\nformat.exclude = ["unformatted.py"]\n',
        "sub/ruff.toml": 'line-length = 9\nlint.select = ["D203", "F401", "RUF"]\n',
        "fix.toml": "fix = true", "only.toml": "fix-only = true",
        **dict.fromkeys(("a.py", "a.pyi", "a.txt", "-", "sub/a.py", "skip/a.py", "unlinted.py", "unformatted.py", "ignored.py"), mixed),
        ".ignore": "ignored.py", "p/__init__.py": "import os", "crlf.py": "\ufeffimport os\r\nx=y", "clean.py": "", "bad.py": "def (\n",
        "a.ipynb": json.dumps(cells), "none.ipynb": json.dumps(cells | {"cells": []}), "bad.ipynb": "{", "syntax.ipynb": notebook("def ("),
        "a.md": "```python\nx=1\n```\n", "empty/a.txt": "",
    })
    shared = [
        "", "-n", "-q", "-s", "--color always", "--isolated", "--preview", "--config sub/ruff.toml",
        "--exclude a.py,p", "--extend-exclude sub", "--no-respect-gitignore", "--extension txt:python,pyi:ipynb a.txt a.pyi", "empty",
        "skip/a.py unlinted.py unformatted.py", "--force-exclude skip/a.py unlinted.py unformatted.py", "missing.py a.py a.py", "-",
        "--force-exclude skip/a.py", "--output-format json", "--target-version py38", "--config line-length=5 --line-length 20",
    ]
    fixing = [
        "--unsafe-fixes", "--no-unsafe-fixes", "--no-fix", "--diff a.py", "--exit-zero", "--select F401 --exit-non-zero-on-fix a.py",
        # ruff lists rules with equal counts in no fixed order, so these have different counts.
        *(f"--show-fixes --select F401,F541 a.py crlf.py {flags}" for flags in ("--color always", "--preview", "--fix-only")),
        "--fix-only", "--fix-only --unsafe-fixes", "--ignore-noqa",
        "--statistics", "--statistics --color always", "--statistics --output-format json", "--statistics --output-format grouped",
        "--ignore F401 --extend-ignore F541 --extend-select I", "--config lint.select=['I'] --select F", "--select ZZZ", "--select=",
        "--fixable F541 --extend-fixable E", "--unfixable F401 --extend-unfixable E", "--dummy-variable-rgx ^un\\w+$", "-o out/report",
        "--per-file-ignores a.py:F401,a.py:F541 --extend-per-file-ignores !sub/*:E", "--select F missing.py", "--preview --select RUF",
        *(f"--output-format {name}" for name in ("grouped", "github", "junit", "pylint")),
    ]
    for command in [
        *(f"{start} {flags}" for start in ("check --fix", "check --add-noqa", "format") for flags in shared),
        *(f"check --fix {flags}" for flags in fixing),
        *(f"format --range={span}" for span in ("3 a.py", "-3 a.py", "3:5-4:2 a.py", "99 a.py", "1 a.ipynb", "1 bad.py", "1")),
        "format --exit-non-zero-on-format a.py", "check --config fix.toml", "check --config only.toml --no-fix",
        "check --config only.toml --no-fix-only", "check --config fix.toml --add-noqa=why", "check --add-ignore=why",
        "check --add-ignore --preview",
    ]:
        compare(f"`{command.strip()}`", project, [command, command])
    compare("other settings bypass the cache", project, ["format", "format --line-length 9", "check --fix --select E9", "check --fix"])


def check_failed_writes() -> None:
    disk = Path("disk").absolute()
    disk.mkdir()
    run("mount", "-t", "tmpfs", "-o", "size=512k", "tmpfs", disk)
    source = "import os\n" + "x=[1,2,3,f'']\n" * 2000
    files({"a.py": source, "hard.py": source, "a.ipynb": notebook(source), "locked/a.py": source})(disk)
    os.link(disk / "hard.py", disk / "hard.txt")
    run("chown", "-R", "65534:65534", disk)
    (disk / "locked").chmod(0o555)
    Path("cache").mkdir()
    os.chown("cache", 65534, 65534)
    lint = [*NOBODY, "env", f"RUFF_CACHE_DIR={Path('cache').absolute()}", "ours/ruff"]
    # Each command makes every file longer.
    required = f"lint.isort.required-imports=['import\t{'a' * 9000}']"
    commands = ("format", f"check --select I002 --config {required} --fix-only", "check --select F541 --add-noqa",
                "check --select F541 --add-ignore", f"check --select I002 --config {required} --config fix=true")
    for cause, prefix in (("File too large", ["prlimit", "--fsize=8192"]), ("No space left on device", [])):
        if not prefix:
            run("dd", "if=/dev/zero", f"of={disk}/filler", check=False)
        before = describe(disk)
        for command in commands:
            done = run(*prefix, *lint, *command.split(" "), disk, check=False)
            holds = (done.returncode, f"cannot write {disk}/hard.py: {cause}" in done.stderr, describe(disk) == before) == (2, True, True)
            checks.check(f"{cause}: `{command.split()[0]} … {command.split()[-1]}` fails and changes nothing", holds, done.stderr[:900])
    (disk / "filler").unlink()
    checks.equal("a failed write is not cached as formatted", run(*lint, "format", disk).stdout, "4 files reformatted\n")
    # ruff's cache identifies a file by its time and mode, so it must skip this change.
    info = (disk / "a.py").stat()
    (disk / "a.py").write_text(UNFORMATTED)
    os.utime(disk / "a.py", ns=(info.st_atime_ns, info.st_mtime_ns))
    checks.equal("a successful write is cached", run(*lint, "format", disk).stdout, "4 files left unchanged\n")


def check_signals() -> None:
    old, new = "x=1\n" * 300, "x = 1\n" * 300
    for number in (signal.SIGKILL, signal.SIGINT, signal.SIGTERM) * (10 if FULL else 1):
        shutil.rmtree("killed", ignore_errors=True)
        root = Path("killed")
        files({f"{n}.py": old for n in range(300)})(root)
        unchanged = root.stat().st_mtime_ns
        child = subprocess.Popen([QD, "lint", "format", "-qn", root], preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL))
        while root.stat().st_mtime_ns == unchanged and child.poll() is None:
            pass
        child.send_signal(number)
        status = child.wait(60)
        texts = {path.read_text() for path in root.glob("*.py" if number == signal.SIGKILL else "*")}
        checks.check(f"{number.name} leaves whole files", status in (0, -number) and texts <= {old, new}, status)


def check_watch() -> None:
    path = Path("watched.py")
    path.write_text("import os\nx = 0\n")
    command = [QD, "lint", "check", "-n", "--watch", "--fix", str(path)]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as child:
        try:
            for number in (1, 2):
                wait_for("a fix in watch mode", lambda: "import" not in path.read_text(), 60)
                with path.open("a") as file:
                    file.write(f"import a{number}\n")
            wait_for("a fix in watch mode", lambda: path.read_text() == "x = 0\n", 60)
        finally:
            child.terminate()
    checks.equal("--watch --fix follows a named file until it is stopped", child.returncode, -signal.SIGTERM)


def main() -> None:
    fixtures = os.environ.get("QD_RUFF_FIXTURES") or skip("QD_RUFF_FIXTURES is not set")
    isolate("ruff", "setpriv", "prlimit")
    os.environ["RUST_BACKTRACE"] = "0"
    # The mounts give both programs the same name, at a path that any user can reach.
    for name, program in (("ours", QD), ("peer", str(shutil.which("ruff")))):
        files({"ruff": ""})(Path(name))
        run("mount", "--bind", program, f"{name}/ruff")
    peers.require("ruff", "peer/ruff")
    compare_small_cases()
    compare_writing_flags()
    check_failed_writes()
    check_signals()
    check_watch()
    compare_corpus("the linter's fixtures", Path(fixtures, "ruff_linter/resources/test/fixtures"), "--select ALL")
    if FULL:
        compare_corpus("the formatter's fixtures", Path(fixtures, "ruff_python_formatter/resources/test/fixtures"), "--select ALL")
        compare_corpus("Python's library", Path(sysconfig.get_path("stdlib")), "")
    checks.finish("lint_ruff")


main()
