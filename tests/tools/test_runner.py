"""Tests of how the runner counts passes, failures and skips."""

import contextlib
import io
import os
import unittest

from background import BackgroundJob
from runner import Results, report, run_suite
from suites import Suite


def outcome(command, expected=(), is_strict=True, timeout=60, group="real", **needs):
    results, output = Results(), io.StringIO()
    with contextlib.redirect_stdout(output):
        run_suite(Suite("sample", command, **needs), command, timeout, results, group)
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
