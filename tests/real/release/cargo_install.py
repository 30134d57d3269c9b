#!/usr/bin/env python3
"""`cargo install --locked` of HEAD from a path with gcc and from a git URL with clang: cargo_install.py [path] [git]

Each binary must run `qd why`, the default layout and the demo after its checkout is deleted. Each install is a cold build, unless
CARGO_TARGET_DIR is set.
"""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib.screen import check_demo, check_installed, installed_command, shell

REPOSITORY = Path(__file__).resolve().parents[3]
FORMS = {"path": "CC=gcc cargo install --path checkout/app/qd", "git": "CC=clang cargo install --git file://$PWD/checkout"}

for form in sys.argv[1:] or FORMS:
    with tempfile.TemporaryDirectory() as directory:
        work = Path(directory)
        subprocess.run(["git", "clone", "--quiet", REPOSITORY, work / "checkout"], check=True)
        # Its own CARGO_HOME, so that cargo's copy of the git checkout can be deleted too.
        cargo_home = Path(shell('echo "${CARGO_HOME:-$HOME/.cargo}"').strip())
        (work / "cargo").mkdir()
        for shared in ("registry", "config.toml"):
            if (cargo_home / shared).exists():
                (work / "cargo" / shared).symlink_to(cargo_home / shared)
        shell(f"CARGO_HOME=$PWD/cargo {FORMS[form]} --quiet --locked --root installed", cwd=work)
        shutil.rmtree(work / "checkout")
        shutil.rmtree(work / "cargo")
        qd = work / "installed/bin/qd"
        version, commit = shell(f"{qd} --version"), shell("git rev-parse HEAD", cwd=REPOSITORY)
        assert f"({commit[:8]}" in version, version
        check_installed(work, qd)
        check_demo(work, installed_command(work, qd))
    print(f"ok: {form}")
