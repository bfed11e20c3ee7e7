"""Starts kup as an operator does, and keeps the output of each command in a file."""

import atexit
import itertools
import shlex
import subprocess
from pathlib import Path

from main import expect

# The exit codes of kup.
DONE = 0
PAUSED = 3
BLOCKED = 4

# The time limit for a command, in seconds. Only a broken run reaches it.
LIMIT = 600


class Command:
    def __init__(self, words: list[str], env: dict[str, str], log: Path) -> None:
        self.line = shlex.join(["kup", *words[1:]])
        self.log = log
        with log.open("w") as output:
            print(f"$ {self.line}", file=output, flush=True)
            self.process = subprocess.Popen(words, cwd=log.parent, env=env, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        atexit.register(self.process.kill)

    def output(self) -> str:
        return self.log.read_text().partition("\n")[2]

    def has_ended(self) -> bool:
        return self.process.poll() is not None

    def wait(self) -> None:
        self.process.wait(LIMIT)

    def ends_with(self, code: int) -> str:
        """Waits for the end of the command, and returns its output."""
        self.wait()
        expect(self.process.returncode == code, f"`{self.line}` ends with {self.process.returncode}, not {code}:\n{self.output()}")
        return self.output()


class Terminal:
    def __init__(self, program: str, folder: Path, env: dict[str, str]) -> None:
        self.program = program
        self.folder = folder
        self.numbers = itertools.count(1)
        # Nothing comes from the caller's environment, which can have real credentials.
        self.env = {"PATH": f"{folder}/bin:/usr/bin:/bin", "HOME": str(folder), "USER": "tester", "LANG": "C.UTF-8", **env}

    def kup(self, *words: str) -> Command:
        return Command([self.program, *words], self.env, self.folder / f"kup-{next(self.numbers)}.log")
