#!/usr/bin/env python3
"""Writes docs/run.svg, the picture of a run in the README: the screen of a terminal in the middle of an upgrade.

    tests/docs/picture.py            # with target/release/kup
    KUP=/usr/bin/kup tests/docs/picture.py

It runs kup on a simulated cluster, in a terminal of its own. It needs tmux, which converts the output to a screen.
"""
import fcntl
import html
import os
import pty
import re
import select
import signal
import struct
import subprocess
import tempfile
import termios
import time
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
KUP = Path(os.environ.get("KUP", REPOSITORY / "target/release/kup")).resolve()
ARGUMENTS = "run std/kubeadm-minor --set target=v1.37.3 --set batch=2 --sim --yes"
COLUMNS, ROWS = 100, 17
END = "✓w5drain"  # the picture shows the screen before this step is done

END_OF_FRAME = b"\x1b[?25h"  # kup shows the cursor again when it has drawn the view

# The size of a character, and the colors on the dark background, which readers see in light and in dark mode.
WIDTH, HEIGHT = 8.4, 19
COLORS = {"1": "#ff7b72", "2": "#3fb950", "3": "#d29922", "6": "#39c5cf"}
TEXT, DIM, BACKGROUND = "#e6edf3", "#8b949e", "#0d1117"


def visible(output):
    """Returns the text of an output, without spaces, because kup moves the cursor instead of writing them."""
    return re.sub(rb"\x1b\[[0-9;?]*[A-Za-z]|\s", b"", output).decode(errors="ignore")


def output(folder):
    """Runs kup in a new terminal, and returns its output up to END."""
    terminal, side = pty.openpty()
    fcntl.ioctl(side, termios.TIOCSWINSZ, struct.pack("HHHH", ROWS, COLUMNS, 0, 0))
    environment = {"HOME": folder, "KUP_STATE_DIR": f"{folder}/state", "PATH": os.environ["PATH"], "TERM": "xterm-256color"}
    kup = subprocess.Popen(
        [KUP, *ARGUMENTS.split()], stdin=side, stdout=side, stderr=side, cwd=folder, env=environment,
        start_new_session=True, preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
    )
    seen = b""
    while END not in visible(seen):
        if kup.poll() is not None:
            raise SystemExit(f"kup has ended before `{END}`")
        # kup draws the view at most every 50 ms, and simulates minutes in this time. So let it run in short steps.
        kup.send_signal(signal.SIGCONT)
        time.sleep(0.001)
        kup.send_signal(signal.SIGSTOP)
        while select.select([terminal], [], [], 0.05)[0]:
            piece = os.read(terminal, 4096)
            if b"\x1b[6n" in piece:  # kup asks for the position of the cursor, which is in the last row
                os.write(terminal, f"\x1b[{ROWS};1R".encode())
            seen += piece
    kup.kill()
    kup.wait()
    frames = seen.split(END_OF_FRAME)
    number = next(n for n in range(len(frames)) if END in visible(b"".join(frames[: n + 1])))
    return END_OF_FRAME.join(frames[:number])


def screen(folder, output):
    """Returns the screen of a terminal that has shown the output, with its colors."""
    Path(folder, "output").write_bytes(b"\r\n" * ROWS + output)
    tmux = ["tmux", "-u", "-f", "/dev/null", "-S", f"{folder}/tmux"]
    show = f"stty -echo; cat {folder}/output; touch {folder}/shown; sleep 60"
    subprocess.run([*tmux, "new-session", "-d", "-x", str(COLUMNS), "-y", str(ROWS), show], check=True)
    subprocess.run([*tmux, "set-option", "-g", "status", "off"], check=True)
    while not Path(folder, "shown").exists():
        time.sleep(0.1)
    time.sleep(0.5)
    text = subprocess.run([*tmux, "capture-pane", "-p", "-e"], capture_output=True, text=True, check=True).stdout
    subprocess.run([*tmux, "kill-server"], check=True)
    rows = text.rstrip().split("\n")
    while not re.sub(r"\x1b\[[0-9;]*m", "", rows[0]).startswith("  "):
        rows.pop(0)  # the end of a long line whose beginning is above the screen
    return "\n".join(rows)


def colored(text):
    """Returns the text of a screen as SVG, with a `tspan` for each color."""
    color, styles, out = None, set(), ""
    for piece in re.split(r"(\x1b\[[0-9;]*m|\n)", text):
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
        else:
            fill = color or (DIM if "2" in styles else None)
            style = (f' fill="{fill}"' if fill else "") + (' font-weight="bold"' if "1" in styles else "")
            piece = html.escape(piece, quote=False)
            out += f"<tspan{style}>{piece}</tspan>" if style and piece.strip() else piece
    return out


def picture(screen):
    """Returns a screen as an SVG, below the command."""
    lines = [f"$ kup {ARGUMENTS}", "...", *colored(screen).split("\n")]
    width, height = COLUMNS * WIDTH + 32, len(lines) * HEIGHT + 24
    out = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width:.0f} {height}" role="img" aria-labelledby="title">',
        "<!-- written by tests/docs/picture.py -->",
        '<title id="title">A terminal in which kup upgrades a cluster</title>',
        f'<rect width="100%" height="100%" rx="8" fill="{BACKGROUND}"/>',
        f'<g fill="{TEXT}" font-family="ui-monospace, Menlo, Consolas, \'DejaVu Sans Mono\', monospace" font-size="14" xml:space="preserve">',
    ]
    for number, line in enumerate(lines):
        columns = len(html.unescape(re.sub("<[^>]*>", "", line)))
        if columns:  # textLength makes the width independent of the font
            at = f'x="16" y="{(number + 1) * HEIGHT + 8}" textLength="{columns * WIDTH:.1f}"'
            out.append(f"<text {at}>{line}</text>")
    return "\n".join([*out, "</g>", "</svg>", ""])


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        svg = picture(screen(folder, output(folder)))
    Path(REPOSITORY, "docs/run.svg").write_text(svg)
