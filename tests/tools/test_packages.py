"""Tests of how packages.sh builds an earlier release, with a stand-in for cargo."""

import os
import subprocess
from pathlib import Path

from test_selection import COMMIT, ROOT, InScratch, shell, write

# It writes the binary before it runs $THEN, as a build does that is interrupted while it links.
CARGO = '''#!/bin/sh
mkdir -p target/debug
cp program target/debug/qd
eval "$THEN"
'''


class Release(InScratch):
    def setUp(self) -> None:
        super().setUp()
        write({"program": "old", "../bin/cargo": CARGO})
        shell(f"chmod +x ../bin/cargo; mkdir ../tmp; {COMMIT}; echo new >program; {COMMIT}")
        self.commit, self.binary = shell("git rev-parse HEAD~").strip(), self.scratch / "release/qd"

    def install(self, **variables: str) -> subprocess.CompletedProcess[str]:
        # tests/run calls it before `||`, where a failing command does not end the function.
        script = f". '{ROOT}/tests/tools/packages.sh'; release_install {self.commit} kv '{self.binary}' || exit"
        environment = {**os.environ, "PATH": f"{self.scratch}/bin:{os.environ['PATH']}", "TMPDIR": f"{self.scratch}/tmp", **variables}
        return subprocess.run(["bash", "-euo", "pipefail", "-c", script], env=environment, capture_output=True, text=True, check=False)

    def files(self) -> list[Path]:
        return [*self.scratch.glob("release/*"), *self.scratch.glob("tmp/*")]

    def test_it_is_announced_and_built_once_and_only_the_binary_is_kept(self) -> None:
        self.assertIn(self.commit, self.install(plan="yes").stdout)
        self.assertEqual(self.files(), [])
        self.assertEqual(self.install().returncode, 0)
        self.assertEqual((self.files(), self.binary.read_text()), ([self.binary], "old"))
        self.assertEqual(self.install(plan="yes").stdout, "")
        self.assertEqual(self.install(THEN="exit 1").returncode, 0)

    def test_a_failed_or_interrupted_build_leaves_nothing(self) -> None:
        for ending in ("exit 1", "kill $PPID"):
            self.assertNotEqual(self.install(THEN=ending).returncode, 0, ending)
            self.assertEqual(self.files(), [], ending)

    def test_a_shallow_clone_is_reported(self) -> None:
        shell("git clone -q --depth 1 file://$PWD ../shallow")
        os.chdir("../shallow")
        result = self.install()
        self.assertEqual((result.returncode, self.files()), (1, []))
        self.assertIn("git fetch --unshallow", result.stderr)
