"""Tests of which suites and lints a change selects, and of what is installed for them."""

import fnmatch
import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from benchmarks import BENCHMARKS
from selection import BINARY, SHELL, Workspace, git, matches, select, select_since_base, suite_files
from suites import RUST_TESTS_NEED, SUITES, Suite

ROOT = Path(__file__).resolve().parents[2]
ALL = {suite.name for suite in SUITES}
COMMIT = "git add -A && git -c user.name=a -c user.email=a@example.com commit -qm change"


def shell(command):
    return subprocess.check_output(["bash", "-ec", command], text=True)


def write(files):
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def crate(name, *dependencies):
    listed = "".join(f'{used} = {{ path = "../{used}" }}\n' for used in dependencies)
    return {f"{name}/Cargo.toml": f'[package]\nname = "{name}"\nedition = "2024"\n[dependencies]\n{listed}', f"{name}/src/lib.rs": ""}


class InRepository(unittest.TestCase):
    def setUp(self):
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(ROOT)


class InScratch(InRepository):
    """Starts in `first`, an empty git repository in a temporary directory."""

    def setUp(self):
        super().setUp()
        self.scratch = Path(self.enterContext(tempfile.TemporaryDirectory())).resolve()
        kept = {name: value for name, value in os.environ.items() if not name.startswith(("GIT_", "CARGO_", "RUSTC_"))}
        self.enterContext(mock.patch.dict(os.environ, kept, clear=True, GIT_CONFIG_GLOBAL=os.devnull, CARGO_HOME=f"{self.scratch}/cargo",
                                          QD_CI_CACHE=f"{self.scratch}/the cache"))
        shell(f"git init -q -b main {self.scratch}/first")
        os.chdir(self.scratch / "first")


class Reach(InRepository):
    def reached(self, *paths):
        for path in paths:
            self.assertTrue(Path(path).exists(), path)
        return set(select(paths, set(), SUITES).suites)

    def test_a_dependency_selects_the_suites_of_its_users(self):
        for path, wanted, unwanted in [
            ("engines/kv/src/store/mod.rs", {"kv-kill", "tikv-client", "guides"}, {"proxy-curl", "vm-linux", "oci-unit", "ssh"}),
            ("engines/containers/kube/client/src/lib.rs", {"kube-pane", "kube-logs", "pod-node"}, {"kv-kill", "lint-ruff"}),
            ("engines/wasm/worker/js/src/lib.rs", {"worker-apis", "proxy-curl"}, {"kv-kill", "vm-linux", "host-faults"}),
            ("engines/proxy/src/lib.rs", {"worker-apis", "http3"}, {"tikv-client", "vm-linux", "containers"}),
            ("assets/guest/demo.c", {"vm-linux"}, {"kv-kill"}),
            ("assets/pipelines/system.yaml", {"kafka"}, {"kv-kill"}),
        ]:
            self.assertEqual(self.reached(path) & (wanted | unwanted), wanted, path)

    def test_the_shell_and_the_build_select_all(self):
        for path in ("app/qd/src/main.rs", "app/cli/src/lib.rs", "engines/base/os/src/lib.rs", "assets/layouts/default.kdl",
                     "themes/nord.toml", "Cargo.lock", "Cargo.toml", ".cargo/config.toml",
                     "engines/pipeline/zones/Cargo.toml", "tests/run"):
            self.assertEqual(self.reached(path), ALL, path)

    def test_an_unknown_file_selects_everything(self):
        for path in ("rust-toolchain.toml", "assets/new.kdl", "engines/new/src/lib.rs", "tests/real/unlisted.py"):
            selection = select(["README.md", path], set(), SUITES)
            self.assertEqual((set(selection.suites), selection.lints_features), (ALL, True), path)

    def test_a_script_or_its_input_selects_its_suites(self):
        for path, wanted in {
            "tests/real/kv/kv_kill.py": {"kv-kill"},
            "tests/real/build/buildlib.py": {"build-turbo", "build-random", "build-remote"},
            "tests/real/lib/certlib.py": {"kv-redis", "kube-logs", "database-postgres", "database-postgres18",
                                          "database-mariadb", "database-mysql"},
            "tests/real/host/outagelib/stage.py": {"outages"},
            "tests/real/logs/otlp.py": {"log-senders"},
            "tests/real/kv/tikv/Cargo.lock": {"tikv-client"},
            "assets/guide/pods.md": {"guides", "vm-guides", "json-fields"},
            "app/oci/Cargo.lock": {suite.name for suite in SUITES if suite.needs_oci_runtime},
            "app/oci/src/main.rs": {suite.name for suite in SUITES if suite.needs_oci_runtime},
            "tests/guest/init": {suite.name for suite in SUITES if suite.needs_guest},
        }.items():
            self.assertEqual(self.reached(path), wanted, path)

    def test_the_base_documents_and_rust_tests_select_nothing(self):
        paths = ".ci/base", "README.md", "BENCHMARKS.md", "engines/proxy/README.md", "tests/e2e/main.rs", "app/kit/tests/pane.rs"
        self.assertEqual(self.reached(*paths), set())
        self.assertFalse(select(paths, set(), SUITES).lints_features)

    def test_feature_lints_follow_manifests_and_crates_with_features(self):
        for path, wanted in {"engines/kv/Cargo.toml": True, "engines/proxy/src/lib.rs": True, "engines/kv/src/lib.rs": False}.items():
            self.assertEqual(select([path], set(), SUITES).lints_features, wanted, path)

    def test_every_listed_name_exists(self):
        crates, files = Workspace().dependencies, git("ls-files", "--cached", "--others", "--exclude-standard")
        self.assertLessEqual({BINARY, SHELL}, set(crates))
        for suite in SUITES:
            self.assertTrue(suite.crates, suite.name)
            for pattern in suite.crates:
                self.assertTrue(fnmatch.filter(crates, pattern), f"{suite.name}: {pattern}")
            for pattern in (*suite.files, *re.findall(r"tests/\S+", f"{suite.short} {suite.full}")):
                self.assertTrue(fnmatch.filter(files, pattern), f"{suite.name}: {pattern}")

    def test_a_suite_lists_the_files_that_its_scripts_name(self):
        workspace = Workspace()
        for suite in SUITES:
            files = suite_files(suite)
            text = "".join(Path(name).read_text() for name in files if name.endswith(".py") and Path(name).exists())
            for name in re.findall(r'(?:/ "|}/)((?:app|assets|engines|tests)/[\w./-]+)', text):
                for path in git("ls-files", name):
                    self.assertTrue(matches(path, files) or workspace.built_from(path) & workspace.used_by(suite), f"{suite.name}: {path}")


class Changes(InScratch):
    SUITES = [Suite("a", "python3 tests/real/a/a.py", crates=("a",)), Suite("b", "true", crates=("b",)), Suite("c", "true", crates=("c",))]

    def setUp(self):
        super().setUp()
        write({"Cargo.toml": '[workspace]\nresolver = "3"\nmembers = ["a", "b", "c"]\n', ".gitignore": "target/\n", ".ci/base": "",
               **crate("a", "low"), **crate("b"), **crate("c"), **crate("low"), "low/src/old.rs": "fn old() {}\n",
               "b/src/gate.rs": '#[cfg(feature = "x")]\n', "c/src/lib.rs": 'include_str!("../../help.md");', "help.md": "",
               "tests/real/a/a.py": "from real.lib import first, library\n", "tests/real/lib/library.py": ""})
        shell(f"{COMMIT}; git rev-parse HEAD >.ci/base; {COMMIT}; git tag start")

    def selected(self):
        selection = select_since_base(self.SUITES)
        return "".join(sorted(selection.suites)), selection.lints_features

    def test_a_change_counts_before_and_after_its_commit(self):
        for command, wanted in {
            "mkdir target; touch target/ignored NOTES.md a/src/lib.rs": ("", False),
            "echo >>low/src/lib.rs": ("a", False),
            "touch 'b/src/né w.rs'": ("b", False),
            "git mv low/src/old.rs b/src/": ("ab", False),
            "rm low/src/old.rs": ("a", False),
            "rm tests/real/lib/library.py": ("a", False),
            "chmod +x tests/real/a/a.py": ("a", False),
            "echo >>help.md": ("c", False),
            "echo >>b/src/gate.rs": ("b", True),
            "echo >b/src/gate.rs": ("b", True),
            "cp b/src/gate.rs c/src/": ("c", True),
            "touch unknown": ("abc", True),
        }.items():
            for step in (f"git reset -q --hard start; {command}", COMMIT):
                shell(step)
                self.assertEqual(self.selected(), wanted, command)

    def test_an_unknown_base_selects_everything(self):
        for command in (f"echo {'1' * 40} >.ci/base", "echo HEAD >.ci/base", ": >.ci/base", "rm .ci/base"):
            shell(command)
            self.assertEqual(self.selected(), ("abc", True), command)

    def test_a_shallow_clone_selects_everything(self):
        shell("git clone -q --depth 1 file://$PWD ../shallow")
        os.chdir("../shallow")
        self.assertEqual(self.selected(), ("abc", True))


class Installs(InRepository):
    # Every machine that builds qd has these.
    PRESENT = {"cc", "flock", "gcc", "nm", "prlimit", "ps", "rustc", "setpriv", "ss", "unshare"}

    def requirements(self, *arguments):
        return set(shell(f"python3 -B tests/tools/runner.py --requirements {' '.join(arguments)}").split())

    def test_requirements_follow_the_suites(self):
        self.assertEqual(self.requirements("--all", "--without", *ALL), set(RUST_TESTS_NEED))
        self.assertEqual(self.requirements("--real", "kafka", "oci-unit"), {"kcat", "qd-oci"})
        self.assertLess({"guest", "qd-oci", "workerd", *RUST_TESTS_NEED}, self.requirements("--all", "--without"))

    def test_every_requirement_has_an_installer(self):
        known = {*re.findall(r"[\w+/-]+", shell("grep -v '^ *#' tests/run")), *self.PRESENT, "h2spec"}
        wanted = {name for suite in SUITES + BENCHMARKS for name in suite.programs + suite.installs}
        self.assertEqual({*wanted, *RUST_TESTS_NEED} - known, set())

    def test_the_programs_of_rust_tests_are_installed_without_any_suite(self):
        basics = re.findall(r"[\w.]+", shell("sed -n '/^install_basics/,/^}/p' tests/run"))
        wanted = shell(r"""git grep -ohE '\b(installed|has_version)\("[^"]+' -- '*.rs' | cut -d'"' -f2""").split()
        self.assertIn("etcd", wanted)
        self.assertEqual(set(wanted) - {*basics, *RUST_TESTS_NEED, *self.PRESENT}, set())
