"""Tests of .ci/cached on a small workspace."""

import json
import os

from test_selection import COMMIT, ROOT, InScratch, crate, shell, write

MAIN = 'fn main() { print!("{} {}", low::WORD.trim(), env!("CARGO_MANIFEST_DIR")) }'
EVERY_CRATE = {"low", "other", "top"}


class Cached(InScratch):
    def setUp(self):
        super().setUp()
        write({"Cargo.toml": '[workspace]\nresolver = "3"\nmembers = ["top"]\n', **crate("top", "low", "other"), **crate("low"),
               **crate("other"), "top/src/main.rs": MAIN, "low/src/lib.rs": 'pub const WORD: &str = include_str!("../../word");',
               "word": "one\n", ".ci/clippy": "", "tests/tools/rustc-wrapper": "", ".gitignore": "ignored\n"})
        shell(f"cp '{ROOT}/.ci/cached' .ci/; cargo generate-lockfile -q --offline; {COMMIT}")

    def build(self):
        """Returns the word that the program prints, and the crates that were compiled."""
        *lines, output = shell(".ci/cached cargo run -q --offline --message-format=json").splitlines()
        word, directory = output.split(" ", 1)
        self.assertEqual(directory, f"{os.environ['QD_CI_CACHE']}/source/top")
        return word, {message["target"]["name"] for message in map(json.loads, lines) if message.get("fresh") is False}

    def test_content_decides_what_is_rebuilt(self):
        self.assertEqual(self.build(), ("one", EVERY_CRATE))
        shell("git clone -q --depth 1 file://$PWD ../second; mv ../first ../moved")
        os.chdir("../second")
        self.assertEqual(self.build(), ("one", set()))
        shell("echo two >word; touch -d 2001-01-01 word")
        self.assertEqual(self.build(), ("two", {"low", "top"}))
        os.chdir("../moved")
        self.assertEqual(self.build(), ("one", {"low", "top"}))
        shell("echo >.ci/clippy")
        self.assertEqual(self.build(), ("one", EVERY_CRATE))

    def test_a_build_from_another_directory_is_not_fresh(self):
        self.build()
        write({"low/src/lib.rs": 'pub const WORD: &str = "two";'})
        self.assertRegex(shell('cargo run -q --offline --target-dir "$QD_CI_CACHE/target"; git checkout -q .'), "^two ")
        self.assertEqual(self.build(), ("one", {"low", "top"}))

    def test_the_copy_has_the_files_and_history_of_the_checkout(self):
        listing = "sh -c 'git rev-parse HEAD; find . -name .git -prune -o -printf \"%p %y%l\\n\" -executable -print | sort; cat low/*.toml'"
        for change in ("touch 'né w' ignored; git add -f ignored; " + COMMIT, "git checkout -q --detach; mv other renamed",
                       "rm word; mkdir word; touch word/file", "rm -r word; ln -s top word", "chmod +x Cargo.toml"):
            shell(f".ci/cached sh -c 'touch left top/ignored; echo >low/Cargo.toml'; {change}")
            status = shell("git status --porcelain")
            self.assertEqual(shell(f".ci/cached {listing}"), shell(listing), change)
            self.assertEqual(shell("git status --porcelain"), status)

    def test_the_command_runs_under_the_lock_and_gives_its_status(self):
        self.assertEqual(shell(".ci/cached flock -n -E 7 ../lock true || echo $?"), "7\n")
        self.assertNotIn("cache/lock", shell(".ci/cached ls -l /proc/self/fd"))
