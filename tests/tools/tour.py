#!/usr/bin/env python3
"""Retakes the README's animation and the pictures of assets/guide/tour.md from the binary that QD names.

Usage: QD=target/release/qd tests/tools/tour.py [animation] [tour]
Needs root, tmux, and the font and libraries of gallery.py. Every frame is a real screen, with the waits cut out.
Both scenes run `qd demo` without root. `tour` presses the keys of that page, and fails if a step does not show what the page describes.
"""

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from gallery import ISOLATE, ROOT
from own_load import show_own_load
from PIL import Image
from terminal_image import render

sys.path.append(str(ROOT / "tests"))
from real.lib.screen import shell, start
from real.lib.session import QD, Session, enter_home

GALLERY = ROOT / "assets/gallery"
COLUMNS, ROWS = 120, 40
LEADER = "C-Space"
# tmux takes a bare one for the end of its command.
SEMICOLON = "\\;"
OUTAGE = "quorum.*shop answers 500"
KEY_LABELS = {LEADER: "Ctrl-Space", SEMICOLON: ";", "Down": "↓", "Up": "↑", "Right": "→", "Escape": "Esc"}
# Keeps Esc and the next key from being read as one sequence.
KEY_GAP_SECONDS = 0.6


@contextlib.contextmanager
def terminal_with(command: str) -> Iterator[Session]:
    terminal = start(Path.cwd(), f"COLORTERM=truecolor {command}")
    try:
        terminal.tmux("resize-window", "-x", str(COLUMNS), "-y", str(ROWS))
        terminal.wait("host>")
        yield terminal
    finally:
        subprocess.run([QD, "kill", "--all"], check=False, capture_output=True)
        terminal.tmux("kill-server")


def press(terminal: Session, *keys: str, shows: str) -> None:
    for key in keys:
        terminal.keys(key)
        time.sleep(KEY_GAP_SECONDS)
    terminal.wait(shows)


def capture(terminal: Session) -> str:
    """Returns the screen with its colours, at a time when it reports no slow link to the terminal."""
    terminal.wait(r"(?s)\A(?!.*link \d)")
    screen: str = terminal.tmux("capture-pane", "-p", "-e", "-N")
    if "fills at" in screen:
        sys.exit("other work fills this machine's disk, which shows as a finding: try again")
    return screen


class Animation:
    """Screens of a terminal, each above a line with a caption and the keys that led to it."""

    def __init__(self, terminal: Session) -> None:
        self.terminal = terminal
        self.caption = ""
        self.screens: list[str] = []
        self.milliseconds: list[int] = []

    def hold(self, seconds: float, *keys: str) -> None:
        caps = " ".join(f"\x1b[1;7;38;2;249;226;175m {KEY_LABELS.get(key, key)} \x1b[0m" for key in keys)
        self.screens.append(f"{capture(self.terminal)}\x1b[0m\n  \x1b[1m{self.caption:<76}\x1b[0m{caps}")
        self.milliseconds.append(round(seconds * 1000))

    def press(self, seconds: float, *keys: str, shows: str) -> None:
        press(self.terminal, *keys, shows=shows)
        self.hold(seconds, *keys)

    def save(self, path: Path) -> None:
        frames = [render(screen, COLUMNS, ROWS + 3, is_paletted=False) for screen in self.screens]
        # With one palette for all frames, each stores only the pixels that changed.
        width, height = frames[0].size
        strip = Image.new("RGB", (width, height * len(frames)))
        for index, frame in enumerate(frames):
            strip.paste(frame, (0, index * height))
        strip = strip.quantize(255)
        first, *rest = (strip.crop((0, top, width, top + height)) for top in range(0, strip.height, height))
        first.save(path, save_all=True, append_images=rest, duration=self.milliseconds, loop=0, optimize=True)


@contextlib.contextmanager
def demo() -> Iterator[Session]:
    """Starts `qd demo` without root, and waits until the shop's tab has its panes."""
    del os.environ["QD_TEST_MACHINE"]
    # The user may not be able to reach the binary where it was built.
    shell(f"chown -R 65534 . && touch qd && mount --bind '{QD}' qd")
    try:
        with terminal_with("setpriv --reuid=65534 --regid=65534 --clear-groups sh") as terminal:
            press(terminal, "./qd demo", "Enter", shows="(?s)POST /checkout +200.*invoice for order|Checkouts fail")
            yield terminal
    finally:
        shell("umount -l qd")


def animation() -> None:
    with demo() as terminal:
        film = Animation(terminal)
        film.caption = "A shop behind a proxy, with its carts in a store of three nodes."
        film.hold(2.5, "qd demo")
        terminal.wait(OUTAGE)
        time.sleep(6)
        film.caption = "Checkouts fail. The map names the cause, and marks the broken hop."
        film.hold(4)
        film.caption = "The panes follow the shop. Only POST /checkout answers 500."
        film.press(2.2, LEADER, "Down", shows="Only POST /checkout fails")
        film.caption = "Its log says that it cannot save the carts."
        film.press(2.2, LEADER, "Down", shows="cannot save its carts")
        film.caption = "Two of the store's three nodes are down."
        film.press(2.7, LEADER, "Right", LEADER, "Up", shows="restarts the store")
        film.caption = "Restart it. qd shows the exact command, and asks."
        film.press(2.7, SEMICOLON, "r", shows="svc -tu")
        film.caption = "Then it watches the real traffic."
        film.press(1.2, "y", shows="watching for")
        terminal.wait("recovered: 0 of")
        film.hold(2.7)
        film.caption = "The shop works again."
        film.press(2.2, "Escape", shows="✓ shop serves its requests")
        film.caption = "One key writes the incident up."
        film.press(5, LEADER, "R", shows="Cause:.*quorum")
    film.save(GALLERY / "incident.gif")


def tour() -> None:
    screens = {}
    with demo() as terminal:
        terminal.wait(OUTAGE)
        time.sleep(10)
        screens["finding"] = capture(terminal)
        press(terminal, "d", shows="no region has a leader|cannot save cart \\d+ in the store at")
        press(terminal, "Escape", LEADER, shows="INCIDENT")
        screens["menu"] = capture(terminal)
        press(terminal, "Down", shows="Only POST /checkout fails")
        press(terminal, LEADER, "Down", LEADER, "z", shows="in the store at .*: timed out")
        during = time.strftime("%T")
        press(terminal, LEADER, "z", LEADER, "Right", LEADER, "Up", shows="restarts the store")
        press(terminal, SEMICOLON, "r", shows="y restart qd-kv")
        press(terminal, "y", shows="recovered: 0 of")
        screens["recovered"] = capture(terminal)
        press(terminal, "Escape", shows="✓ shop serves its requests")
        press(terminal, LEADER, "R", shows=r"(?s)bundle +/.*\.qdb.*Cause:[^\n]*quorum")
        screens["write-up"] = capture(terminal)
        press(terminal, "Escape", LEADER, "1", LEADER, "e", "t", ":", during, "Enter", shows="qd-kv.* cannot write")
        screens["timeline"] = capture(terminal)
        press(terminal, "G", "Escape", shows="TERMINAL")
        press(terminal, LEADER, "p", "demo cluster", "Enter", shows="3 of 3 nodes respond")
        press(terminal, LEADER, "d", "y", shows="The demo has ended")
    for name, screen in screens.items():
        render(screen, COLUMNS, ROWS).save(GALLERY / f"tour-{name}.png", optimize=True)


SCENES = {scene.__name__: scene for scene in (animation, tour)}


def main(arguments: list[str]) -> None:
    if arguments[:1] == ["--capture"] and os.getpid() == 1:
        shell("hostname web1 && ip link set lo up && mount -t tmpfs none /var/log")
        show_own_load(Path(enter_home()))
        SCENES[arguments[1]]()
    elif unknown := [name for name in arguments if name not in SCENES]:
        sys.exit(f"invalid scene `{unknown[0]}`: expected {', '.join(SCENES)}")
    else:
        for name in arguments or SCENES:
            subprocess.run([*ISOLATE, sys.executable, "-B", __file__, "--capture", name], check=True,
                           env={**os.environ, "QD": QD, "QD_HOST_TRACE": "off"})


if __name__ == "__main__":
    main(sys.argv[1:])
