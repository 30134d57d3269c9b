"""Tests of how the runner counts passes, failures and skips."""

import contextlib
import io
import json
import os
import signal
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from background import BackgroundJob
from results import Results, report
from runner import default_packages, run_cargo, run_suite, run_suites, selected
from suites import Suite


def outcome(command, expected=(), is_strict=True, timeout=60, group="real", **needs):
    output = io.StringIO()
    with contextlib.redirect_stdout(output):
        results = run_suite(Suite("sample", command, **needs), command, timeout, group)
        status = report(results, list(expected), is_strict)
    return status, output.getvalue().splitlines()[-1]


class Accounting(unittest.TestCase):
    def test_exit_status_decides(self):
        self.assertEqual(outcome("true"), (0, "1 passed, 0 failed, 0 skipped"))
        self.assertEqual(outcome("false"), (1, "0 passed, 1 failed, 0 skipped"))
        self.assertEqual(outcome("sleep 60", timeout=0), (1, "0 passed, 1 failed, 0 skipped"))

    def test_a_skip_is_not_a_pass(self):
        self.assertEqual(outcome("echo 'skipped: no disk'", is_strict=False), (0, "0 passed, 0 failed, 1 skipped"))

    def test_a_missed_goal_is_neither_a_pass_nor_a_failure(self):
        self.assertEqual(outcome("echo 'goal MISSED'", group="bench"), (0, "0 passed, 0 failed, 0 skipped, 1 missed"))

    def test_only_expected_skips_pass_in_ci(self):
        skip = "echo 'skipped: no disk'"
        self.assertEqual(outcome(skip, ["real::sample: no *"])[0], 0)
        self.assertEqual(outcome(skip, ["real::sample: no network"])[0], 1)
        self.assertEqual(outcome("true", programs=("no-such-program",)), (1, "0 passed, 1 failed, 1 skipped"))

    def test_another_version_of_a_peer_is_a_skip(self):
        with tempfile.TemporaryDirectory() as directory, mock.patch.dict(os.environ, PATH=f"{directory}:{os.environ['PATH']}"):
            rg = Path(directory, "rg")
            for version, passed in {"15.2.0 (rev 1)": 1, "15.2": 1, "13.0.0 PCRE2 15.2": 0, "15.20.0": 0, "115.2.0": 0, "": 0}.items():
                rg.write_text(f"#!/bin/sh\necho 'ripgrep {version}'")
                rg.chmod(0o755)
                totals = outcome("true", group="bench", programs=("sh", "rg"))[1]
                self.assertEqual(totals, f"{passed} passed, {1 - passed} failed, {1 - passed} skipped", version)

    def test_a_suite_does_not_inherit_nohup(self):
        self.addCleanup(signal.signal, signal.SIGHUP, signal.signal(signal.SIGHUP, signal.SIG_IGN))
        self.assertEqual(outcome("sh -c 'kill -HUP $$'; [ $? = 129 ]"), (0, "1 passed, 0 failed, 0 skipped"))


class Packages(unittest.TestCase):
    def test_a_named_package_replaces_the_workspace(self):
        for arguments in (["-p", "qd-ui"], ["--lib", "-pqd-ui"], ["--package", "qd-ui"], ["--package=qd-ui"], ["--workspace"]):
            self.assertEqual(default_packages(arguments), [], arguments)
        for arguments in ([], ["--test", "e2e", "pane"], ["--exclude", "qd-ui"], ["--", "-p"]):
            self.assertEqual(default_packages(arguments), ["--workspace"], arguments)


class SideBySide(unittest.TestCase):
    def test_short_forms_overlap_and_a_measuring_suite_follows_them(self):
        with tempfile.TemporaryDirectory() as directory:
            def meet(own, other):
                return f"cd {directory}; touch {own}; timeout 60 sh -c 'until [ -e {other} ]; do sleep 0.05; done' && touch {own}.done"

            suites = [Suite("alone", f"cd {directory}; [ -e a.done -a -e b.done ]", needs_idle_machine=True),
                      Suite("a", meet("a", "b")), Suite("b", meet("b", "a")), Suite("fails", "false"), Suite("long", None, "false")]
            results = Results()
            with BackgroundJob([]) as beside, contextlib.redirect_stdout(io.StringIO()):
                run_suites(selected(suites, None, False), beside, results)
        self.assertEqual((results.passed, results.failed), (3, ["real::fails"]))


class Emulated(unittest.TestCase):
    """cargo reports three passes, of which `boots` skipped for lack of KVM and `signs` for another reason."""

    def outcome(self, second_run, prefix=("env",)):
        with tempfile.TemporaryDirectory() as directory:
            harness, cargo = Path(directory, "harness"), Path(directory, "cargo")
            message = {"reason": "compiler-artifact", "package_id": "path+file:///vm#qd-vm@0.1.0", "profile": {"test": True},
                       "manifest_path": f"{directory}/Cargo.toml", "executable": str(harness)}
            harness.write_text(f"""#!/bin/sh
                [ "$1" != --list ] || exec printf '%s: test\\n' boots signs parses
                [ "$*" = "--exact boots" ] || exit 9
                {second_run}""")
            cargo.write_text(f"""#!/bin/sh
                echo '{json.dumps(message)}'
                printf 'qd-vm::%s\\t%s\\n' boots 'no /dev/kvm' signs 'no key' >$QD_SKIP_LOG
                echo 'test result: ok. 3 passed'""")
            harness.chmod(0o755)
            cargo.chmod(0o755)
            results = Results()
            with mock.patch.dict(os.environ, PATH=f"{directory}:{os.environ['PATH']}"), contextlib.redirect_stdout(io.StringIO()):
                run_cargo([], results, lambda: None, list(prefix))
        return results.passed, results.failed, sorted(results.skipped)

    def test_the_second_run_decides(self):
        self.assertEqual(self.outcome("echo 'test result: ok. 1 passed'"), (2, [], ["qd-vm::signs"]))
        self.assertEqual(self.outcome("echo 'test boots ... FAILED'; exit 101"), (1, ["boots"], ["qd-vm::signs"]))

    def test_a_test_that_did_not_run_again_is_not_a_pass(self):
        for second_run in ["exit 1", "echo 'test result: ok. 0 passed'"]:
            self.assertEqual(self.outcome(second_run), (1, ["qd-vm on emulated KVM"], ["qd-vm::signs"]))

    def test_a_skip_stays_a_skip(self):
        skipped = (1, [], ["qd-vm::boots", "qd-vm::signs"])
        self.assertEqual(self.outcome("exit 1", prefix=()), skipped)
        self.assertEqual(self.outcome("printf 'test boots ... skipped: qd-vm::boots: no tap\\nok\\ntest result: ok. 1 passed\\n'"), skipped)


class Background(unittest.TestCase):
    def test_a_job_that_was_never_started_still_runs(self):
        with BackgroundJob(["sh", "-c", "nice; exit 3"]) as job:
            self.assertEqual(job.finish(), (3, "19\n"))

    def test_a_job_stops_while_paused_and_ends_with_its_block(self):
        with BackgroundJob(["sleep", "600"]) as job:
            job.start()
            with job.paused():
                self.assertTrue(os.WIFSTOPPED(os.waitpid(job.process.pid, os.WUNTRACED)[1]))
        self.assertLess(job.process.returncode, 0)
