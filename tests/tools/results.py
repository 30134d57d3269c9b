"""Counts passes, failures and skips, and reports them."""

import fnmatch
import re
from collections.abc import Iterable
from dataclasses import dataclass, field

# The reason of an ignored test that is only the entry point of another test's child process.
HELPER = "helper process of other tests"
# Lines of a failure's output that are repeated at the end, where a truncated log still has them.
EXCERPT_LINES = 12


@dataclass
class Results:
    passed: int = 0
    failed: list[str] = field(default_factory=list)
    excerpts: dict[str, list[str]] = field(default_factory=dict)
    # Reasons by test. A test that ran in part is here, and not among the passed.
    skipped: dict[str, set[str]] = field(default_factory=dict)
    # The lines in which benchmarks reported a missed goal. Timing depends on the machine, so they do not fail the run.
    missed: list[str] = field(default_factory=list)

    def skip(self, test: str, reason: str) -> None:
        self.skipped.setdefault(test, set()).add(reason)

    def add(self, other: "Results") -> None:
        self.passed += other.passed
        self.failed += other.failed
        self.missed += other.missed
        self.excerpts |= other.excerpts
        self.skipped |= other.skipped


def count_tests(lines: Iterable[str], results: Results) -> list[tuple[str, str]]:
    """Prints and counts the output of Rust tests. Returns the skips that they wrote there."""
    excerpt: list[str] | None = None
    skips = []
    for line in lines:
        print(line, end="", flush=True)
        if excerpt is not None and len(excerpt) < EXCERPT_LINES and not line.startswith(("----", "failures:")):
            excerpt.append(line.rstrip("\n"))
        else:
            excerpt = None
        if match := re.match(r"thread '(.+)'.* panicked at", line):
            excerpt = results.excerpts[match[1]] = [line.rstrip("\n")]
        elif match := re.match(r"test result: \w+\. (\d+) passed", line):
            results.passed += int(match[1])
        elif match := re.match(r"test (.+) \.\.\. FAILED", line):
            results.failed.append(match[1])
        elif (match := re.match(r"test (.+) \.\.\. ignored(?:, (.*))?", line)) and match[2] != HELPER:
            results.skip(match[1], match[2] or "ignored")
        elif match := re.match(r"(?:test .+ \.\.\. )?skipped: (\S+): (.*)", line):
            skips.append((match[1], match[2]))
    return skips


def report(results: Results, expected: list[str], is_strict: bool) -> int:
    """Prints skips, failures and totals, and returns the exit status. `expected` has patterns for `test: reason`."""
    print()
    failed = list(results.failed)
    for test, reasons in sorted(results.skipped.items()):
        for line in (f"{test}: {reason}" for reason in sorted(reasons)):
            print(f"skipped {line}")
            if is_strict and not any(fnmatch.fnmatchcase(line, pattern) for pattern in expected):
                failed.append(f"unexpected skip of {line}")
    for line in results.missed:
        print(line)
    for failure in failed:
        print(f"FAILED {failure}")
        for line in results.excerpts.get(failure, []):
            print(f"    {line[:400]}")
    missed = f", {len(results.missed)} missed" if results.missed else ""
    print(f"{results.passed} passed, {len(failed)} failed, {len(results.skipped)} skipped{missed}")
    return 1 if failed else 0
