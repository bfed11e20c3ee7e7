#!/usr/bin/env python3
"""Writes docs/run.svg, the picture in the README: all that a terminal shows of a simulated upgrade that pauses at a broken worker.

    tests/docs/picture.py            # with target/release/kup
    KUP=/usr/bin/kup tests/docs/picture.py

It needs tmux, which is the terminal.
"""
import html
import os
import re
import shlex
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
KUP = Path(os.environ.get("KUP", REPOSITORY / "target/release/kup")).resolve()
SHAPE = Path(__file__).with_name("prod-eu.toml")
ARGUMENTS = f"upgrade v1.37 --sim {SHAPE.name} --fault F71@w1"
PAUSED = 3  # the exit code
COLUMNS, ROWS = 80, 24
TIMEOUT = 120

# The size of a character, and the colors on the dark background, which readers see in light and in dark mode.
WIDTH, HEIGHT = 8.43, 19
MARGIN = 16
COLORS = {"1": "#ff7b72", "2": "#3fb950", "3": "#d29922", "6": "#39c5cf"}
TEXT, DIM, BACKGROUND = "#e6edf3", "#8b949e", "#0d1117"


def wait_until(condition, problem):
    end = time.monotonic() + TIMEOUT
    while not condition():
        if time.monotonic() > end:
            raise SystemExit(problem)
        time.sleep(0.1)


def screen(folder):
    """Runs kup in a new terminal, and agrees to its plan. Returns all rows with their colors."""
    environment = {"HOME": folder, "PATH": os.environ["PATH"], "LANG": "C.UTF-8"}

    def tmux(*words):
        command = ["tmux", "-u", "-f", "/dev/null", "-S", f"{folder}/tmux", *words]
        return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=True).stdout

    shutil.copy(SHAPE, folder)
    line = f"{shlex.quote(str(KUP))} {ARGUMENTS}; [ $? = {PAUSED} ] && touch paused; sleep {TIMEOUT}"
    tmux("new-session", "-d", "-x", str(COLUMNS), "-y", str(ROWS), line)
    try:
        wait_until(lambda: "[y/N]" in tmux("capture-pane", "-p"), "kup does not ask")
        tmux("send-keys", "y", "Enter")
        wait_until(Path(folder, "paused").exists, "the upgrade does not pause")
        time.sleep(0.5)
        return tmux("capture-pane", "-p", "-e", "-S", "-").rstrip()
    finally:
        tmux("kill-server")


def colored(text):
    """Returns the text of a screen as SVG, with a `tspan` for each color. Each one has its own position, because the
    width of a character depends on the reader's font."""
    color, styles, column, out = None, set(), 0, ""
    for piece in re.split(r"(\x1b\[[0-9;]*m|\n| {2,})", text):
        if piece.startswith("\x1b"):
            codes = re.sub(r"38;5;(\d)", r"3\1", piece[2:-1])  # two ways to write the same color
            for code in codes.split(";"):
                if code in ("", "0"):
                    color, styles = None, set()
                elif code in ("1", "2"):
                    styles.add(code)
                elif code == "22":
                    styles = set()
                elif code.startswith("3"):
                    color = COLORS.get(code[1:])
        elif piece == "\n":
            column, out = 0, out + piece
        else:
            fill = color or (DIM if "2" in styles else None)
            style = (f' fill="{fill}"' if fill else "") + (' font-weight="bold"' if "1" in styles else "")
            at = f'x="{MARGIN + column * WIDTH:.1f}"'
            out += f"<tspan {at}{style}>{html.escape(piece, quote=False)}</tspan>" if piece.strip() else piece
            column += len(piece)
    return out


def picture(screen):
    """Returns a screen as an SVG, below the command."""
    lines = [f"$ kup {ARGUMENTS}", *colored(screen).split("\n")]
    width, height = COLUMNS * WIDTH + 2 * MARGIN, len(lines) * HEIGHT + 24
    out = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width:.0f} {height}" role="img" aria-labelledby="title">',
        "<!-- written by tests/docs/picture.py -->",
        '<title id="title">A terminal in which kup stops an upgrade at a broken worker</title>',
        f'<rect width="100%" height="100%" rx="8" fill="{BACKGROUND}"/>',
        f'<g fill="{TEXT}" font-family="ui-monospace, Menlo, Consolas, \'DejaVu Sans Mono\', monospace" font-size="14" xml:space="preserve">',
    ]
    for number, line in enumerate(lines):
        if line:
            out.append(f'<text x="{MARGIN}" y="{(number + 1) * HEIGHT + 8}">{line}</text>')
    return "\n".join([*out, "</g>", "</svg>", ""])


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        svg = picture(screen(folder))
    Path(REPOSITORY, "docs/run.svg").write_text(svg)
