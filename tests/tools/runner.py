"""Runs the Rust tests and the tests against real programs, and accounts for every skip. `tests/run` starts it."""

import argparse
import contextlib
import itertools
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from background import BackgroundJob
from benchmarks import BENCHMARKS
from emulator import Harness, emulator, has_kvm, needing_kvm
from results import EXCERPT_LINES, Results, count_tests, report
from suites import RUST_TESTS_NEED, SUITES, Suite

TARGET = Path(os.environ.get("CARGO_TARGET_DIR", "target")).resolve()
TOOLS = TARGET / "tools"
BUILD_GUEST = ["tests/guest/build", str(TOOLS / "guest")]
SHORT_TIMEOUT = 15 * 60
FULL_TIMEOUT = 3 * 60 * 60
PROCESSORS = len(os.sched_getaffinity(0))
# The short forms wait for much of their time, so more of them run at once than there are processors.
PARALLEL_SUITES = min(PROCESSORS + 1, 6)
# `nohup` and a shell's `&` ignore these signals. Children inherit that, and the tests send them.
DEFAULT_SIGNALS = ["env", "--default-signal=HUP,INT,QUIT"]
# Set when the run is interrupted, to end the suites in other threads.
STOP = threading.Event()


def profile() -> str:
    """Returns cargo's name for the profile under test. The suites read it from the environment too."""
    return os.environ.get("QD_TEST_PROFILE", "dev")


def build(*arguments: str) -> bool:
    command = ["cargo", "build", "--locked", "--profile", profile(), "--target-dir", str(TARGET), *arguments]
    return subprocess.run(command, check=False).returncode == 0


def run_emulated(prefix: list[str], wanted: list[tuple[Harness, list[str]]], results: Results) -> list[tuple[str, str]]:
    """Runs the named tests of each harness in an emulated machine, one machine per processor. Returns their skips."""

    def run(harness: Harness, names: list[str]) -> subprocess.CompletedProcess[str]:
        command = ["timeout", str(SHORT_TIMEOUT), *prefix, harness.executable, "--exact", *names]
        return subprocess.run(command, cwd=harness.directory, env=harness.environment(), stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, text=True, errors="replace", check=False)

    skips = []
    with ThreadPoolExecutor(PROCESSORS) as pool:
        for (harness, names), tests in zip(wanted, pool.map(lambda pair: run(*pair), wanted), strict=True):
            print(f"\n-- {len(names)} tests of {harness.package} on emulated KVM", flush=True)
            passed, failures = results.passed, len(results.failed)
            skips += count_tests(tests.stdout.splitlines(keepends=True), results)
            if (tests.returncode != 0 or results.passed - passed != len(names)) and len(results.failed) == failures:
                results.failed.append(f"{harness.package} on emulated KVM")
    return skips


def default_packages(arguments: list[str]) -> list[str]:
    """Returns the flag that selects all packages, unless the arguments select some: cargo ignores `-p` beside it."""
    for_cargo = itertools.takewhile(lambda word: word != "--", arguments)
    return [] if any(word.startswith(("-p", "--package", "--workspace")) for word in for_cargo) else ["--workspace"]


def run_cargo(arguments: list[str], results: Results, on_built: Callable[[], None], prefix: list[str]) -> None:
    """Runs the Rust tests, which report their skips to the file that QD_SKIP_LOG names. Those that need KVM run again
    after `prefix`, if it is not empty."""
    messages = [] if any(word.startswith("--message-format") for word in arguments) else ["--message-format=json-render-diagnostics"]
    command = ["cargo", "test", "--profile", profile(), *default_packages(arguments), "--no-fail-fast", *messages, *arguments]
    failures = len(results.failed)
    harnesses: list[Harness] = []

    def output_of_tests(lines: Iterable[str]) -> Iterator[str]:
        for line in lines:
            if not (messages and line.startswith('{"reason":')):
                on_built()
                yield line
            elif harness := Harness.from_message(line):
                harnesses.append(harness)

    with tempfile.NamedTemporaryFile("r") as log:
        with subprocess.Popen(command, stdout=subprocess.PIPE, env={**os.environ, "QD_SKIP_LOG": log.name}, text=True,
                              errors="replace") as cargo:
            skips = count_tests(output_of_tests(cargo.stdout or []), results)
        skips += [(test, reason) for test, _, reason in (line.rstrip("\n").partition("\t") for line in log)]
    if cargo.returncode != 0 and len(results.failed) == failures:
        results.failed.append("cargo test")
    if prefix:
        wanted = list(needing_kvm(harnesses, skips))
        # Only the second run of these tests counts.
        repeated = [f"{harness.package}::{name}" for harness, names in wanted for name in names]
        results.passed -= len(repeated)
        skips = [skip for skip in skips if skip[0] not in repeated] + run_emulated(prefix, wanted, results)
    for test, reason in skips:
        results.skip(test, reason)
    results.passed -= len({test for test, _ in skips})


def has_oci_libraries() -> bool:
    command = ["pkg-config", "--exists", "libseccomp", "libelf", "zlib"]
    return shutil.which(command[0]) is not None and subprocess.run(command, check=False).returncode == 0


def missing_requirement(suite: Suite, is_emulated: bool) -> str | None:
    if missing := [program for program in suite.programs if not shutil.which(program)]:
        return f"{', '.join(missing)} is not installed"
    if suite.needs_root and os.geteuid() != 0:
        return "needs root"
    if suite.needs_oci_runtime and not has_oci_libraries():
        return "needs pkg-config and the headers of libseccomp, libelf and zlib"
    if not suite.needs_guest:
        return None
    if not has_kvm() and not is_emulated and not suite.emulates_guest:
        return "needs /dev/kvm on x86-64"
    if "GUEST" not in os.environ:
        if subprocess.run(BUILD_GUEST, check=False).returncode != 0:
            return "tests/guest/build failed"
        os.environ["GUEST"] = BUILD_GUEST[1]
    return None


def other_peer_version(suite: Suite) -> str:
    """Returns the reason to skip a benchmark whose peer has another version, or an empty string."""
    command = [sys.executable, str(Path(__file__).resolve().parents[1] / "real/lib/peers.py"), *suite.programs]
    return subprocess.check_output(command, text=True).removeprefix("skipped:").strip()


def run_script(command: str, timeout: int) -> tuple[int | None, str]:
    """Runs a shell command and ends what it leaves behind. Returns its exit status, or None after a timeout, and its output."""
    qd = TARGET / ("debug" if profile() == "dev" else profile()) / "qd"
    deadline = time.monotonic() + timeout
    with tempfile.TemporaryDirectory() as scratch, tempfile.TemporaryFile("w+", errors="replace") as log:
        env = {**os.environ, "QD": str(qd), "PROXY": f"{qd} proxy --headless", "SCRATCH": scratch, "PYTHONUNBUFFERED": "1"}
        script = subprocess.Popen([*DEFAULT_SIGNALS, "sh", "-c", command], env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                  start_new_session=True)
        try:
            while (status := script.poll()) is None and time.monotonic() < deadline and not STOP.wait(0.1):
                pass
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(script.pid, signal.SIGKILL)
            script.wait()
        log.seek(0)
        return status, log.read()


def run_suite(suite: Suite, command: str, timeout: int, group: str = "real") -> Results:
    """Runs one script. It fails by its exit status, and skips by printing a line that starts with `skipped`."""
    name, results = f"{group}::{suite.name}", Results()
    # The benchmarks and the long forms measure time, so they need KVM itself.
    prefix = emulator(TOOLS) if suite.needs_guest and not suite.emulates_guest and group == "real" and command == suite.short else []
    if reason := missing_requirement(suite, bool(prefix)) or (other_peer_version(suite) if group == "bench" else ""):
        results.skip(name, reason)
        return results
    print(f"-- {name} starts{' on emulated KVM' if prefix else ''}\n", end="", flush=True)
    start = time.monotonic()
    status, output = run_script(shlex.join([*prefix, "sh", "-c", command]) if prefix else command, timeout)
    outcome = "timed out" if status is None else f"exit status {status}"
    print(f"\n-- {name}\n{output}-- {name}: {outcome} after {time.monotonic() - start:.0f} s\n", end="", flush=True)
    reasons = re.findall(r"^skipped:? (.*)", output, re.MULTILINE)
    for reason in reasons:
        results.skip(name, reason)
    missed = [f"{name}: {line.strip()}" for line in output.splitlines() if group == "bench" and "MISSED" in line]
    results.missed += missed
    if status != 0:
        results.failed.append(name)
        lines = output.splitlines()
        # A script that waited for a screen prints it after the reason.
        marked = [line for line in lines if line.startswith(("FAILED", "no `", "timed out"))]
        results.excerpts[name] = marked[:EXCERPT_LINES] + lines[-EXCERPT_LINES:] + [f"({outcome})"]
    elif not reasons and not missed:
        results.passed += 1
    return results


def selected(suites: list[Suite], names: list[str] | None, is_full: bool) -> list[tuple[Suite, str]]:
    """Returns the named suites, or all that have the wanted form, each with its command."""
    chosen = [suite for suite in suites if suite.name in names] if names else suites
    return [(suite, command) for suite in chosen if (command := suite.command(is_full) or (names and suite.full))]


def planned_suites(options: argparse.Namespace) -> list[tuple[Suite, str]]:
    if options.bench is not None:
        return selected(BENCHMARKS, options.bench, options.full)
    return selected([suite for suite in SUITES if suite.name not in options.without], options.real, options.full)


def requirements(options: argparse.Namespace, has_suites: bool) -> set[str]:
    """Returns the names of what tests/run installs for a run with real programs."""
    names = set() if options.real or options.bench is not None else set(RUST_TESTS_NEED)
    for suite, _ in planned_suites(options) if has_suites else []:
        names.update(suite.programs, suite.installs)
        names.update(("guest", "emulator", "busybox") if suite.needs_guest else (), ("qd-oci",) if suite.needs_oci_runtime else ())
    return names


def run_suites(suites: list[tuple[Suite, str]], beside: BackgroundJob, results: Results) -> None:
    """Runs the short forms side by side, and then one at a time those that measure time or the whole machine."""
    together = [(suite, command) for suite, command in suites if command == suite.short and not suite.needs_idle_machine]
    # The slowest go first, so that none of them runs alone at the end.
    together.sort(key=lambda pair: not (pair[0].is_slow or pair[0].needs_guest))
    with ThreadPoolExecutor(PARALLEL_SUITES) as pool:
        try:
            for outcome in pool.map(lambda pair: run_suite(pair[0], pair[1], SHORT_TIMEOUT), together):
                results.add(outcome)
        except KeyboardInterrupt:
            STOP.set()
            raise
    for suite, command in suites:
        if (suite, command) not in together:
            with beside.paused() if suite.needs_idle_machine else contextlib.nullcontext():
                results.add(run_suite(suite, command, SHORT_TIMEOUT if command == suite.short else FULL_TIMEOUT))


def build_programs(suites: list[tuple[Suite, str]], results: Results) -> bool:
    """Builds qd, and qd-oci if one of the suites can use it."""
    needs_runtime = any(suite.needs_oci_runtime for suite, _ in suites) and has_oci_libraries()
    is_built = build() and (not needs_runtime or build("--manifest-path", "app/oci/Cargo.toml"))
    if not is_built:
        results.failed.append("cargo build")
    return is_built


def run_with_suites(options: argparse.Namespace, beside: BackgroundJob, results: Results) -> None:
    """Runs the suites, and the Rust tests unless suites are named. `beside` starts after the last build, because it may
    hold cargo's lock."""
    suites = planned_suites(options)
    can_boot = os.geteuid() == 0 and (has_kvm() or emulator(TOOLS))
    needs_guest = can_boot and "GUEST" not in os.environ and any(suite.needs_guest for suite, _ in suites)
    # A failure to build the guest's kernel is reported when a suite needs it.
    with BackgroundJob(BUILD_GUEST if needs_guest else []) as guest:
        guest.start()
        if not build_programs(suites, results):
            return
        run_suites([pair for pair in suites if pair[0].runs_cargo], beside, results)
        if not options.real:
            run_cargo([], results, beside.start, emulator(TOOLS))
        if "cargo test" in results.failed:
            return
        guest.finish()
    run_suites([pair for pair in suites if not pair[0].runs_cargo], beside, results)


def run_benchmarks(options: argparse.Namespace, results: Results) -> None:
    """Runs the named benchmarks, or all of them, one at a time."""
    benchmarks = planned_suites(options)
    if build_programs(benchmarks, results):
        for benchmark, command in benchmarks:
            results.add(run_suite(benchmark, command, FULL_TIMEOUT, "bench"))


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/run", allow_abbrev=False, epilog="Other arguments go to `cargo test`.")
    parser.add_argument("--all", action="store_true", help="also run the tests against real programs")
    parser.add_argument("--release", action="store_true", help="test the release build")
    parser.add_argument("--full", action="store_true", help="run the long forms of the tests against real programs")
    parser.add_argument("--real", nargs="+", metavar="NAME", choices=[suite.name for suite in SUITES], help="run only these")
    parser.add_argument("--without", nargs="*", default=[], metavar="NAME", choices=[suite.name for suite in SUITES],
                        help="leave out these tests against real programs")
    parser.add_argument("--requirements", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--bench", nargs="*", metavar="NAME", choices=[benchmark.name for benchmark in BENCHMARKS],
                        help="run these benchmarks, or all of them, instead of the tests")
    parser.add_argument("--no-install", action="store_true", help="install nothing")
    parser.add_argument("--install", action="store_true", help="install what is missing, also without root")
    parser.add_argument("--beside", metavar="COMMAND", help="also run this command, in the time that the tests leave idle")
    separator = sys.argv.index("--") if "--" in sys.argv else len(sys.argv)
    options, cargo_arguments = parser.parse_known_args(sys.argv[1:separator])
    cargo_arguments += sys.argv[separator:]
    # A shell starts background jobs with SIGINT ignored, and the tests would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    os.environ["QD_TEST_PROFILE"] = "release" if options.release or options.full or options.bench is not None else "dev"
    has_all_programs = options.all or options.full or options.real or options.bench is not None
    has_suites = options.real or options.bench is not None or (has_all_programs and not cargo_arguments)
    if options.requirements:
        print(*sorted(requirements(options, has_suites)))
        return 0

    results = Results()
    with BackgroundJob(shlex.split(options.beside or "")) as beside:
        if options.bench is not None:
            run_benchmarks(options, results)
        elif has_suites:
            run_with_suites(options, beside, results)
        else:
            run_cargo(cargo_arguments, results, beside.start, emulator(TOOLS) if has_all_programs else [])
            for suite, _ in [] if cargo_arguments else selected(SUITES, None, False):
                results.skip(f"real::{suite.name}", "needs tests/run --all")
        status, output = beside.finish()
    print(output, end="")
    if options.without:
        print("left out:", *options.without)
    if status != 0:
        results.failed.append(options.beside)
        results.excerpts[options.beside] = output.splitlines()[-2 * EXCERPT_LINES:]
    lines = Path("tests/expected-skips").read_text().splitlines()
    expected = [line for line in lines if line and not line.startswith("#")]
    is_ci = os.environ.get("CI", "") not in ("", "0", "false")
    return report(results, expected, is_strict=is_ci and has_all_programs)


if __name__ == "__main__":
    sys.exit(main())
