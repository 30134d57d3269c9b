#!/usr/bin/env python3
"""The checks of the release files and of `cargo install`, on $QD: `qd why`, and each tab of the default layout. Needs root."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from real.lib.containerlib import isolate
from real.lib.screen import check_installed
from real.lib.session import QD

check_installed(Path(isolate()), Path(QD))
print("qd why and the default layout work")
