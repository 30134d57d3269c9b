#!/usr/bin/env python3
"""The checks of the release files and of `cargo install`, on $QD: `qd why`, and each tab of the default layout. Needs root."""

from pathlib import Path

from containerlib import isolate
from screen import check_installed
from session import QD

check_installed(Path(isolate()), Path(QD))
print("qd why and the default layout work")
