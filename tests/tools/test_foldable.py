"""Tests of .ci/foldable.py, with the assembler and readelf."""

import re
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

SCRIPT = Path(__file__).resolve().parents[2] / ".ci/foldable.py"


class Foldable(unittest.TestCase):
    def setUp(self):
        self.object = Path(self.enterContext(tempfile.TemporaryDirectory()), "a.o")

    def mark(self):
        return subprocess.run([sys.executable, SCRIPT, self.object], capture_output=True, text=True, check=False)

    def test_only_exception_tables_become_code(self):
        # From 65,280 sections on, their number does not fit in the file header.
        for constants in (1, 66_000):
            names = [*(f".rodata.c{index}" for index in range(constants)), ".gcc_except_table.f"]
            source = "".join(f'.section {name},"a"\n.byte 1\n' for name in names)
            subprocess.run(["as", "-o", self.object], input=source, text=True, check=True)
            self.assertEqual(self.mark().returncode, 0)
            listing = subprocess.check_output(["readelf", "--sections", "--wide", self.object], text=True)
            self.assertEqual(re.findall(r"\] (\S+) .* AX ", listing), [".text", ".gcc_except_table.f"])

    def test_another_kind_of_file_is_refused_and_unchanged(self):
        self.object.write_text("text")
        self.assertIn("a.o: not a 64-bit little-endian ELF file", self.mark().stderr)
        self.assertEqual(self.object.read_text(), "text")
