#!/usr/bin/env python3
"""Prints the linker script that keeps code which runs together in neighbouring pages: order.py > app/qd/order.ld

Linux maps 64 KiB around every page of a binary that is touched, so scattered functions cost many times their size in resident
memory. Callgrind (Debian: valgrind) tells which functions each scenario runs. A stale script costs memory and nothing else.
Empty the script and build first: Valgrind does not see the functions that it has moved.
"""
import bisect, glob, itertools, os, re, subprocess, sys, textwrap, time

sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)) + "/../real")
from session import QD, Session, enter_home, qd, until

home = enter_home()
# The server is started as /proc/self/exe, which under Valgrind's own launcher would be Valgrind.
with open("launcher", "w") as file:
    file.write(f'#!/bin/bash\nVALGRIND_LAUNCHER=$0 PS1="host> " exec /usr/libexec/valgrind/callgrind-amd64-linux "${{@//\\/proc\\/self\\/exe/{QD}}}"\n')
os.chmod("launcher", 0o755)
TRACE = [f"{home}/launcher", "--log-file=/dev/null", "--tool=callgrind", "--demangle=no", "--fair-sched=yes", "--trace-children=yes",
         "--trace-children-skip=*/sh", f"--callgrind-out-file={home}/trace.%p"]
# Bytes of code that did not run which a shorter pattern may bring along.
SLACK = 1000
# A generic function whose other instances are larger than this goes behind all scenarios.
GENERIC = 40_000


def command():
    subprocess.run([*TRACE, QD, "ls"], capture_output=True)


def search():
    with open("large", "w") as file:
        file.write("some words\n" * 1_000_000 + "needle\n")
    for place in ("large", "."):
        subprocess.run([*TRACE, QD, "search", "needle", place], capture_output=True, check=True)


def proxy():
    origin = subprocess.Popen([sys.executable, "-m", "http.server", "-b", "127.0.0.1", "-p", "HTTP/1.1", "18110"],
                              stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    front = subprocess.Popen([*TRACE, QD, "proxy", "--headless", "--listen", "127.0.0.1:18111", "--to", "127.0.0.1:18110"],
                             stdout=subprocess.DEVNULL)
    ask = ["curl", "-f", "--noproxy", "*", "--retry", "8", "--retry-all-errors", "http://127.0.0.1:18111/?[1-100]"]
    subprocess.run(ask, capture_output=True)
    for process in (front, origin):
        process.terminate()
        process.wait()


def shells():
    with Session(TRACE) as session:
        qd("action", "new-pane")
        session.type("seq 20000")
        session.wait("19999")
        qd("action", "new-tab")
        time.sleep(3)  # The recorder and the saved session are written by timers.


def vm():
    with Session(TRACE) as session:
        qd("action", "new-pane", "--kind=vm")
        time.sleep(5)


def traced(scenario):
    """The names of the functions that a scenario runs."""
    scenario()
    until(lambda: all(map(os.path.getsize, glob.glob("trace.*"))), 5)
    ran = set()
    for path in glob.glob("trace.*"):
        ran.update(re.findall(r"fn=\(\d+\) ([^'\s]+)", open(path).read()))
        os.remove(path)
    return ran


def text_symbols(path):
    """Name, address and size of each function. The suffix that link-time optimisation gives to some is left out."""
    rows = map(str.split, subprocess.run(["nm", "--target=elf64-x86-64", "-S", path], capture_output=True, text=True).stdout.splitlines())
    return [(row[3].split(".llvm.")[0], row[0], int(row[1], 16)) for row in rows if len(row) == 4 and row[2] in "tT"]


def cover(functions, hot):
    """Short prefixes for the hot ones of these sorted functions, each with the bytes of other code that it brings along."""
    names = [name for name, _, _ in functions]
    cold = [0, *itertools.accumulate(0 if address in hot else size for _, address, size in functions)]
    along = lambda prefix: cold[bisect.bisect(names, prefix + "~")] - cold[bisect.bisect_left(names, prefix)]
    # Hashes differ from build to build. Only the standard library has names of the `_R` kind.
    stems = {"_R" if name[:2] == "_R" else re.sub(r"(?<=17h)[0-9a-f]{16}E.*", "", name) for name, address, _ in functions if address in hot}
    prefixes = {next((stem[:n] for n in range(4, len(stem)) if along(stem[:n]) <= SLACK), stem) for stem in stems}
    return {prefix: along(prefix) for prefix in sorted(prefixes)}


def statement(files, prefixes):
    patterns = textwrap.fill(" ".join(f".text*.{prefix}*" for prefix in prefixes), 500, break_long_words=False)
    return f"{files}({patterns})\n" if prefixes else ""


# Instances of a generic function have one name but for the hash, so they are told apart by the crate that made them.
owners = {name: f"*/{os.path.basename(rlib).split('-')[0]}-*"
          for rlib in glob.glob(f"{os.path.dirname(QD)}/deps/*.rlib") for name, _, _ in text_symbols(rlib)}
crates, generic = {}, ""
for function in sorted(text_symbols(QD)):
    crates.setdefault(owners.get(function[0], "*/deps/qd-*" if function[0][:3] == "_ZN" else "*"), []).append(function)
print("/* Generated by tests/bench/order.py. */\nSECTIONS { .text.hot : {")
for scenario in (command, shells, proxy, vm, search):
    ran = {name.split(".llvm.")[0] for name in traced(scenario)}
    print(f"/* {scenario.__name__} */")
    for files, functions in sorted(crates.items()):
        prefixes = cover(functions, {address for name, address, _ in functions if name in ran})
        print(statement(files, [prefix for prefix, cold in prefixes.items() if cold <= GENERIC]), end="")
        generic += "".join(statement(files, [prefix]) for prefix, cold in prefixes.items() if cold > GENERIC)
        placed = tuple(prefixes)
        crates[files] = [function for function in functions if not function[0].startswith(placed)]
print(f"/* generic */\n{generic}}} }} INSERT BEFORE .text;")
