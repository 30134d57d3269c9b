#!/usr/bin/env python3
"""Builds small BUCK projects with `qd build` and the system's compilers (g++ or clang++, binutils, rustc), pkg-config, curl and git.

Usage: tests/real/build/build_buck.py
"""

import hashlib
import io
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import threading
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib.session import QD

FILES = {
    ".buckconfig": "[cells]\nroot = .\ntoolchains = toolchains\nprelude = prelude\n[external_cells]\nprelude = bundled\n",
    "toolchains/BUCK": 'load("@prelude//toolchains:demo.bzl", "system_demo_toolchains")\nsystem_demo_toolchains()\n',
    "my_app/BUCK": """
cxx_binary(name = "my_app", srcs = glob(["src/**/*.cpp"]), headers = [":version"], deps = ["//libs/net:client"], tests = [":check"])
genrule(name = "version", out = "version.h", cmd = "echo '#define VERSION {}' > $OUT".format(read_config("app", "version", "1")))
cxx_test(name = "check", srcs = ["check.c"], env = {"CODE": read_config("app", "code", "0")})
""",
    "my_app/check.c": '#include <stdlib.h>\nint main(void) { return atoi(getenv("CODE")); }\n',
    "my_app/src/main.cpp": '#include <stdio.h>\n#include "util.h"\n#include "my_app/version.h"\n#include <net/client.h>\n'
    'int main() { printf("%d %d %d\\n", UTIL, client(), VERSION); }\n',
    "my_app/src/util.h": "#define UTIL 10\n",
    "libs/net/BUCK": 'cxx_library(name = "client", srcs = ["client.cpp"], exported_headers = ["client.h"], header_namespace = "net",\n'
    '    deps = ["//libs/base:base"], visibility = ["//my_app:", "//rust/..."])\n',
    "libs/net/client.h": 'extern "C" int client();\n',
    "libs/net/client.cpp": '#include "client.h"\n#include "libs/base/base.h"\nint client() { return base() + 1; }\n',
    "libs/base/BUCK": 'cxx_library(name = "base", srcs = ["base.cpp"], exported_headers = ["base.h"], visibility = ["PUBLIC"])\n',
    "libs/base/base.h": "int base();\n",
    "libs/base/base.cpp": '#define NAME(x) #x\n#include NAME(value.inc)\nint base() { return VALUE; }\n',
    "libs/base/value.inc": "#define VALUE 20\n",
    "rust/BUCK": """
rust_library(name = "inner", srcs = ["inner.rs"], features = ["double"], deps = ["//libs/net:client"])
rust_library(name = "my-lib", srcs = glob(["src/**"]), named_deps = {"renamed": ":inner"})
rust_binary(name = "main", srcs = ["main.rs"], deps = [":my-lib"], env = {"WORD": "rust"})
rust_test(name = "test", srcs = ["main.rs"], deps = [":my-lib"], env = {"WORD": "test"})
""",
    "rust/inner.rs": 'extern "C" { fn client() -> i32; }\n#[cfg(feature = "double")]\npub fn get() -> i32 { 2 * unsafe { client() } }\n',
    "rust/src/lib.rs": "pub mod part;\n",
    "rust/src/part.rs": "pub fn get() -> i32 { renamed::get() }\n",
    "rust/main.rs": 'fn main() { println!("{} {}", env!("WORD"), my_lib::part::get()); }\n#[test]\nfn runs() { main() }\n',
    "text/defs.bzl": """
def _upper(ctx):
    out = ctx.actions.declare_output("upper.txt")
    script = ctx.actions.write("upper.sh", ["#!/bin/sh", 'tr a-z A-Z < "$1" > "$2"'], is_executable = True)
    ctx.actions.run([script, ctx.attrs.src, out.as_output()], category = "upper")
    return [DefaultInfo(default_output = out)]

upper = rule(impl = _upper, attrs = {"src": attrs.source()})
""",
    "text/BUCK": r"""
load(":defs.bzl", "upper")
export_file(name = "a b.txt".replace(" ", "-"), src = "a b.txt")
filegroup(name = "group", srcs = glob(["data/*"]))
genrule(name = "parts", outs = {"one": ["one.txt"]}, cmd = "echo \\$(echo one) > $OUT/one.txt")
genrule(name = "tool", out = "tool", executable = True, cmd = "printf '#!/bin/sh\\necho tool' > $OUT; chmod +x $OUT")
genrule(
    name = "all",
    srcs = ["data/x", ":parts[one]"],
    out = "all.txt",
    cmd = "(cat $SRCS $SRCDIR/one.txt $(location :a-b.txt) $(location :group)/data/x; $(exe :tool)) > $OUT",
)
upper(name = "upper", src = ":all")
alias(name = "text", actual = ":upper")
""",
    "text/a b.txt": "ab\n",
    "text/data/x": "x\n",
}


def write(path: str, text: str) -> None:
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text)


def build(*arguments: str, status: int = 0) -> subprocess.CompletedProcess[str]:
    result = subprocess.run([QD, "build", "--headless", *arguments], capture_output=True, text=True, timeout=240, check=False)
    assert result.returncode == status, result
    return result


def executed(*arguments: str) -> list[str]:
    """Builds, and returns the actions that were not cached."""
    events = [json.loads(line) for line in build("--json", *arguments).stdout.splitlines()]
    return sorted(event["task"] for event in events if event["event"] == "finished" and event["state"] != "cached")


def check_cxx() -> None:
    assert build("//my_app:my_app", "--run").stdout == "10 21 1\n"
    assert executed("//my_app") == []
    write("my_app/src/util.h", "#define UTIL 11\n")
    # base.cpp has a computed include, so it depends on every header. client.cpp does not.
    changed = ["//libs/base:base (compile base.cpp)", "//my_app:my_app (compile src/main.cpp)", "//my_app:my_app (link)"]
    assert executed("//my_app") == changed
    write("libs/base/value.inc", "#define VALUE 30\n")
    assert build(":my_app", "--cwd", "my_app", "-c", "app.version=2", "--run").stdout == "11 31 2\n"
    build("//my_app", "--test")
    build("//my_app", "--test", "-c", "app.code=3", status=1)


def check_compiler_identity(directory: str) -> None:
    name = "clang++" if shutil.which("clang++") else "g++"
    write(f"{directory}/{name}", f'#!/bin/sh\nexec {shutil.which(name)} "$@"\n')
    os.chmod(f"{directory}/{name}", 0o755)
    assert executed("//libs/base") == []
    os.environ["PATH"] = f"{directory}:{os.environ['PATH']}"
    assert executed("//libs/base") == ["//libs/base:base (compile base.cpp)"]
    os.remove(f"{directory}/{name}")


def check_flags() -> None:
    """A header counts if it is declared, or if the flags lead to it."""
    write("flags/list.txt", "-Iflags/inc\n")
    write("flags/main.c", '#ifndef LIMIT\n#include <limit.h>\n#endif\n#include <stdio.h>\nint main(void) { printf("%d", LIMIT); }\n')
    for flags, headers in [
        (["@flags/list.txt"], []),
        (["--include=flags/inc/limit.h"], []),
        (["-Wp,-Iflags/inc"], []),
        (["-iprefix", "flags/", "-iwithprefix", "inc"], ["inc/limit.h"]),
    ]:
        write("flags/BUCK", f"cxx_binary(name = 'flags', srcs = ['main.c'], headers = {headers}, preprocessor_flags = {flags})")
        for limit in ("1", "2"):
            write("flags/inc/limit.h", f"#define LIMIT {limit}\n")
            assert build("//flags", "--run").stdout == limit, flags


def check_dry_run(directory: str) -> None:
    """rustup would run the rustc in the directory that rust-toolchain.toml names."""
    for name in ("rustc", "cargo"):
        write(f"own/bin/{name}", f"#!/bin/sh\ntouch {directory}/ran\n")
        os.chmod(f"own/bin/{name}", 0o755)
    write("rust-toolchain.toml", f'[toolchain]\npath = "{os.getcwd()}/own"\n')
    build("//rust:main", "--dry")
    build("--list")
    assert not os.path.exists(f"{directory}/ran")
    os.remove("rust-toolchain.toml")


def check_rust() -> None:
    assert build("//rust:main", "--run").stdout == "rust 62\n"
    assert "1 passed" in build("//rust:test", "--test").stdout
    write("rust/src/part.rs", "pub fn get() -> i32 { missing }\n")
    assert "--> rust/src/part.rs:1:23" in build("//rust:main", status=1).stdout


def check_text() -> None:
    label, path = build("//text", "--show-output").stdout.split()
    assert (label, Path(path).read_text()) == ("//text:text", "X\nONE\nONE\nAB\nX\nTOOL\n")
    write("text/data/x", "y\n")
    shutil.rmtree("buck-out")
    build("//text")
    assert Path(path).read_text() == "Y\nONE\nONE\nAB\nY\nTOOL\n"


def shell(command: str) -> str:
    return subprocess.run(command, shell=True, check=True, capture_output=True, text=True).stdout


def check_shared_libraries() -> None:
    write("so/BUCK", """
cxx_library(name = "base", srcs = ["base.c"], soname = "libbase.$(ext 2)")
cxx_library(name = "fixed", srcs = ["fixed.c"], preferred_linkage = "static")
cxx_library(name = "top", srcs = ["top.c"], deps = [":base", ":fixed"], preferred_linkage = read_config("so", "linkage", "any"))
cxx_binary(name = "so", srcs = ["main.c"], deps = [":top"], link_style = read_config("so", "style", "shared"))
genrule(name = "use", out = "out", cmd = "$(exe :so) > $OUT")
""")
    write("so/base.c", "int base(void) { return 1; }\n")
    write("so/fixed.c", "int fixed(void) { return 20; }\n")
    write("so/top.c", "int base(void), fixed(void);\nint top(void) { return base() + fixed(); }\n")
    write("so/main.c", '#include <stdio.h>\nint top(void);\nint main(void) { printf("%d", top()); }\n')
    both = ["libbase.so.2", "libso_top.so"]
    for flags, loaded in [([], both), (["-c", "so.style=static"], []), (["-c", "so.style=static", "-c", "so.linkage=shared"], both)]:
        assert build("//so", "--run", "--cwd", "so", *flags).stdout == "21"
        names = [line.split()[0] for line in shell("ldd buck-out/v2/gen/root/so/__so__/so").splitlines() if "buck-out" in line]
        assert sorted(names) == loaded, (flags, names)
    for value in (2, 3):
        write("so/base.c", f"int base(void) {{ return {value}; }}\n")
        assert Path(build("//so:use", "--show-output").stdout.split()[1]).read_text() == f"2{value}"
    shutil.rmtree("buck-out")
    assert executed("//so") == [] and shell("cd / && $OLDPWD/buck-out/v2/gen/root/so/__so__/so") == "23"


def check_prebuilt_libraries(prefix: str) -> None:
    """A replaced library or header, and a new answer of pkg-config, are all misses."""
    write("pre/BUCK", """
load("@prelude//third-party:pkgconfig.bzl", "external_pkgconfig_library")
prebuilt_cxx_library(name = "static", static_lib = "libanswer.a", header_dirs = ["include"])
prebuilt_cxx_library(name = "shared", shared_lib = "libanswer.so", header_dirs = ["include"])
external_pkgconfig_library(name = "answer")
external_pkgconfig_library(name = "absent-package")
[cxx_binary(name = name + "-app", srcs = ["main.c"], deps = [":" + name]) for name in ("static", "shared", "answer", "absent-package")]
""")
    write("pre/main.c", '#include <stdio.h>\n#include <answer.h>\n#ifndef FLAG\n#define FLAG 0\n#endif\n'
          'int main(void) { printf("%d %d %d", answer(), HEADER, FLAG); }\n')
    os.environ["PKG_CONFIG_PATH"] = prefix
    for library, header, flag in [(1, 1, 1), (2, 1, 1), (2, 2, 1), (2, 2, 2)]:
        write("answer.c", f"int answer(void) {{ return {library}; }}\n")
        write("pre/include/answer.h", f"int answer(void);\n#define HEADER {header}\n")
        write(f"{prefix}/answer.pc", "Name: a\nDescription: a\nVersion: 1\n"
              f"Cflags: -I{prefix} -DFLAG={flag}\nLibs: -L{prefix} -lanswer\n")
        shell("cc -fPIC -c answer.c && ar rcD pre/libanswer.a answer.o && cc -shared -Wl,-soname,libanswer.so.7 -o pre/libanswer.so"
              f" answer.o && cp pre/libanswer.a pre/include/answer.h {prefix}")
        build("//pre:static-app", "//pre:shared-app", "//pre:answer-app")
        for name, expected in [("static", 0), ("shared", 0), ("answer", flag)]:
            assert shell(f"buck-out/v2/gen/root/pre/__{name}-app__/{name}-app") == f"{library} {header} {expected}", name
    assert executed("//pre:static-app", "//pre:shared-app", "//pre:answer-app") == []
    assert "pre/BUCK:6: //pre:absent-package: `pkg-config --cflags" in build("//pre:absent-package-app", status=1).stderr


def check_scripts() -> None:
    write("sh/BUCK", """
sh_binary(name = "show", main = "show.sh", resources = ["data.txt"])
command_alias(name = "alias", exe = ":show", args = ["it's $HOME"], env = {"FILE": "$(source data.txt)"})
python_library(name = "words", srcs = ["words.py"])
python_binary(name = "python", main = "main.py", deps = [":words"])
genrule(name = "use", out = "out", cmd = "($(exe :alias); $(exe :python) x) > $OUT")
sh_test(name = "test", test = "test.sh", args = ["$(location :use)", read_config("sh", "word", "two")])
test_suite(name = "suite", tests = [":test"])
""")
    write("sh/show.sh", '#!/bin/sh\ncd /\necho "$1" $(cat "$BUCK_PROJECT_ROOT/data.txt" $FILE)\n')
    write("sh/test.sh", '#!/bin/sh\ngrep -q "$2" "$1"\n')
    # The file stays open until the interpreter ends.
    write("sh/main.py", "import sys\nfrom sh import words\nout = open(1, 'w')\n"
          "def main(): print(words.WORD, sys.argv[1:], file=out)\nmain()\n")
    shell("chmod +x sh/*.sh")
    for word in ("one", "two"):
        write("sh/data.txt", word + "\n")
        write("sh/words.py", f"WORD = '{word}'\n")
        assert Path(build("//sh:use", "--show-output").stdout.split()[1]).read_text() == f"it's $HOME {word} {word}\n{word} ['x']\n"
    assert build("//sh:show", "--cwd", "sh", "--run", "--", "a  b").stdout == "a  b two\n"
    build("//sh:suite", "--test")
    build("//sh:suite", "--test", "-c", "sh.word=absent", status=1)


CRATE = {
    "build.rs": """fn main() {
    let var = |name| std::env::var(name).unwrap();
    let text = format!("{} {} {}", var("CARGO_FEATURE_A_B"), var("CARGO_CFG_TARGET_OS"), std::fs::read_to_string("data").unwrap());
    std::fs::write(var("OUT_DIR") + "/text", text).unwrap();
    println!("cargo:rustc-cfg=probed\\ncargo::rustc-env=TEXT={}/text", var("OUT_DIR"));
}""",
    "src/lib.rs": """#[cfg(all(probed, on_linux))]
pub const TEXTS: [&str; 2] = [include_str!(env!("TEXT")), include_str!(concat!(env!("OUT_DIR"), "/text"))];""",
    "data": "data",
}
CRATE_TARGETS = """
load("@prelude//rust:cargo_buildscript.bzl", "buildscript_run")
load("@prelude//rust:cargo_package.bzl", "cargo")
http_archive(name = "dep-1.0.0.crate", urls = [URL], sha256 = read_config("crate", "sum", SUM), strip_prefix = "dep-1.0.0")
cargo.rust_binary(name = "build", srcs = [":dep-1.0.0.crate"], crate = "build_script_build", crate_root = "dep-1.0.0.crate/build.rs")
buildscript_run(name = "run", package_name = "dep", version = "1.0.0", buildscript_rule = ":build", features = ["a-b"])
cargo.rust_library(
    name = "dep",
    srcs = [":dep-1.0.0.crate"],
    crate_root = "dep-1.0.0.crate/src/lib.rs",
    env = {"OUT_DIR": "$(location :run[out_dir])"},
    rustc_flags = ["@$(location :run[rustc_flags])"],
    platform = {name: {"rustc_flags": ["--cfg=on_linux"]} for name in ("linux-arm64", "linux-x86_64")} |
        {"windows-gnu": {"deps": [":absent"]}},
)
rust_binary(name = "crates", srcs = ["main.rs"], deps = [":dep"])
git_fetch(name = "repository.git", repo = REPOSITORY, rev = COMMIT, sub_targets = ["file"])
"""


def check_downloads(served: str) -> None:
    """Builds a crate as Reindeer declares it, from a server on loopback."""
    with tarfile.open(f"{served}/download", "w:gz") as archive:
        for name, text in CRATE.items():
            entry = tarfile.TarInfo(f"dep-1.0.0/{name}")
            entry.size = len(text)
            archive.addfile(entry, io.BytesIO(text.encode()))
    checksum = hashlib.sha256(Path(served, "download").read_bytes()).hexdigest()
    commit = "git add file && git -c user.name=a -c user.email=a@example.com -c commit.gpgsign=false commit -qm a"
    first = shell(f"git init -q {served}/git && cd {served}/git && echo old > file && {commit} && git rev-parse HEAD").strip()
    shell(f"cd {served}/git && echo new > file && {commit}")
    os.environ["no_proxy"] = "127.0.0.1"
    with HTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=served)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/download"
        values = {"URL": url, "SUM": checksum, "REPOSITORY": f"{served}/git", "COMMIT": first}
        write("crates/BUCK", "".join(f"{name} = {value!r}\n" for name, value in values.items()) + CRATE_TARGETS)
        write("crates/main.rs", 'fn main() { print!("{}", dep::TEXTS.join(",")); }\n')
        assert f"expected {'0' * 64}, found {checksum}" in build("//crates", "-c", f"crate.sum={'0' * 64}", status=1).stdout
        assert build("//crates", "--run").stdout == "1 linux data,1 linux data"
        server.shutdown()
    shutil.rmtree("buck-out")
    assert executed("//crates") == []
    assert Path(build("//crates:repository.git[file]", "--show-output").stdout.split()[1]).read_text() == "old\n"


def check_errors() -> None:
    for text, setting, expected in [
        ("\nunknown_rule(name = 'bad')", "", "bad/BUCK:2: unknown rule"),
        ("\nalias(name = 'bad', actual = ':bad')", "", "bad/BUCK:2: //bad:bad: dependency cycle: //bad:bad -> //bad:bad"),
        ("\nalias(name = 'bad', actual = '//libs/net:client')", "", "bad/BUCK:2: //bad:bad: `//libs/net:client` is not visible"),
        ("for a in range(2000000000):\n  for b in range(2000000000): pass", "qd.evaluation_timeout=1", "timed out after 1 s"),
        ("x = [0] * 2000000000", "", "evaluation of bad/BUCK exceeded the memory limit of 2048 MiB"),
        ("x = 'x'\nfor _ in range(99): x += x", "qd.evaluation_memory=128", "exceeded the memory limit of 128 MiB"),
        ("x = " + "[" * 900000 + "]" * 900000, "", "nested too deeply"),
    ]:
        write("bad/BUCK", text)
        result = build("//text", "//bad", "--force", *(["-c", setting] if setting else []), status=1)
        assert expected in result.stderr and "//text" not in result.stdout, (expected, result)


def main() -> None:
    missing = [name for name in ("c++", "ar", "rustc", "pkg-config", "curl", "git") if not shutil.which(name)]
    if missing:
        print(f"skipped: {', '.join(missing)} not found")
        sys.exit()
    with tempfile.TemporaryDirectory() as root, tempfile.TemporaryDirectory() as programs:
        os.chdir(root)
        for path, text in FILES.items():
            write(path, text)
        check_cxx()
        check_compiler_identity(programs)
        check_flags()
        check_dry_run(programs)
        check_rust()
        check_text()
        check_shared_libraries()
        check_prebuilt_libraries(programs)
        check_scripts()
        check_downloads(programs)
        check_errors()
    print("ok")


if __name__ == "__main__":
    main()
