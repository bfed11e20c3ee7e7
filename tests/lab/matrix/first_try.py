"""The row `first-try`: a new user types the command of the README into a terminal, and answers the questions of kup."""

import re
import shutil
import time
from contextlib import closing
from pathlib import Path

from cluster import HERE

COLUMNS, ROWS = 80, 24
MOST_COMMANDS = 2
MOST_SECONDS = 30 * 60
SECONDS_BETWEEN_SCREENS = 30

# As in nearly every cluster, one application has an emptyDir.
CACHE = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: cache}
spec:
  selector: {matchLabels: {app: cache}}
  template:
    metadata: {labels: {app: cache}}
    spec:
      volumes: [{name: cache, emptyDir: {}}]
      containers:
      - name: cache
        image: localhost/web:1
        imagePullPolicy: IfNotPresent
        args: [web, -addr, ":8080"]
        volumeMounts: [{name: cache, mountPath: /cache}]
        resources: {requests: {cpu: 10m, memory: 16Mi}}
"""

# This runs in the mount namespace of `op`. ssh takes the home folder from /etc/passwd, and not from $HOME.
LOGIN = """set -e
cd "$(dirname "$0")"
for file in hosts nsswitch.conf passwd; do mount --bind "$file" "/etc/$file"; done
getent hosts cp1 > resolved || true
user=$PWD
cd home
exec env -i HOME="$PWD" PATH="$user/bin:/usr/bin:/bin" TERM="$TERM" LANG=C.UTF-8 PS1='$ ' \\
  PROMPT_COMMAND="echo \\$? > $user/exit" bash --norc --noprofile
"""


def prepare_user(cluster) -> Path:
    """Returns a folder with the machine of a user: a kubeconfig, a key and the known host keys, but no names of nodes."""
    user, lab = cluster.folder / "user", Path(cluster.vars["LAB"])
    home = user / "home"
    for folder in [user / "bin", home / ".ssh", home / ".kube"]:
        folder.mkdir(parents=True)
    (user / "bin/kup").symlink_to(cluster.program)
    shutil.copy(cluster.vars["ADMIN_CONF"], home / ".kube/config")
    for name in ["id_ed25519", "known_hosts"]:
        shutil.copy(lab / "ssh" / name, home / ".ssh")

    names = (lab / "op/hosts").read_text().splitlines(keepends=True)
    (user / "hosts").write_text("".join(line for line in names if not re.search(r" (cp|w|e)\d$", line)))
    (user / "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")
    (user / "passwd").write_text(f"root:x:0:0:root:{home}:/bin/bash\n")
    (user / "login.sh").write_text(LOGIN)
    (user / "tmux.conf").write_text("set -g status off\nset -g history-limit 10000\nset -g remain-on-exit on\n")
    return user


class Terminal:
    """A terminal with the shell of the user. It keeps its screens in the folder `screens`."""

    def __init__(self, cluster) -> None:
        self.cluster, self.user, self.screens = cluster, prepare_user(cluster), cluster.folder / "screens"
        self.screens.mkdir()
        self.tmux("new-session", "-d", "-x", COLUMNS, "-y", ROWS, HERE / "op", "bash", self.user / "login.sh")

    def close(self) -> None:
        self.keep("last")
        (self.screens / "all.txt").write_text("\n".join(self.rows()) + "\n")
        self.tmux("kill-server")

    def tmux(self, *words: object) -> str:
        return self.cluster.call("tmux", "-u", "-f", self.user / "tmux.conf", "-S", self.user / "tmux", *words)

    def rows(self) -> list[str]:
        """Returns all rows, also those that have left the screen."""
        return self.tmux("capture-pane", "-p", "-S", "-").rstrip().splitlines()

    def question(self) -> str:
        """Returns the row of the cursor, after the row above it, in which a long question begins."""
        row = int(self.tmux("display-message", "-p", "#{cursor_y}"))
        rows = self.tmux("capture-pane", "-p").splitlines()[max(row - 1, 0) : row + 1]
        return " ".join(" ".join(rows).split()) if rows[-1].strip() else ""

    def keep(self, name: str) -> None:
        """Saves the screen with its colors; `cat` shows it again."""
        number = len(list(self.screens.iterdir()))
        (self.screens / f"{number:02}-{name}.txt").write_text(self.tmux("capture-pane", "-p", "-e"))

    def type(self, line: str) -> None:
        self.tmux("send-keys", "-l", line)
        self.tmux("send-keys", "Enter")

    def exit_code(self) -> int | None:
        """Returns the exit code of the last command once the shell is back, and forgets it."""
        file = self.user / "exit"
        code = file.read_text() if file.exists() else ""
        if not code:
            return None
        file.unlink()
        return int(code)

    def await_prompt(self, questions: list[str]) -> int:
        """Answers the questions of a command, adds them to the list, and returns its exit code."""
        start = kept = time.monotonic()
        while (code := self.exit_code()) is None:
            assert time.monotonic() - start < MOST_SECONDS, "the command does not end"
            assert self.tmux("display-message", "-p", "#{pane_dead}").strip() == "0", "the shell has ended"

            question = self.question()
            if answer := answer_to(question, self.cluster):
                self.keep("question")
                questions.append(question)
                self.type(answer)
            elif time.monotonic() - kept > SECONDS_BETWEEN_SCREENS:
                self.keep("running")
                kept = time.monotonic()
            time.sleep(1)
        return code


def answer_to(question: str, cluster) -> str | None:
    """Agrees to the upgrade and to the loss of the emptyDir, and to nothing optional, such as a newer containerd."""
    if question.endswith("sudo password for the nodes:"):
        return Path(cluster.vars["RUN"], "sudo-password").read_text().strip()
    if not question.endswith("[y/N]"):
        return None
    return "y" if re.search(r"(emptyDirs\?|\[d\]etails or|Continue run [^?]*\?) \[y/N\]$", question) else "n"


def command_of_readme(version: str) -> str:
    """Returns the command for a real cluster, with the version and the user of the lab."""
    readme = (HERE / "../../README.md").read_text()
    command = re.search(r"^kup upgrade v[\d.]+ --ssh ubuntu@[^#\n]*", readme, re.MULTILINE)
    assert command, "the README has no command with `--ssh`"
    return re.sub(r"v[\d.]+", version, command[0].strip(), count=1).replace("ubuntu@", "ops@")


def proposal(terminal: Terminal) -> str:
    """Returns the command on the screen that resumes the run, or else the last one for a new run, which has all fixes."""
    screen = terminal.tmux("capture-pane", "-p", "-J")
    # Commands in backticks are part of a sentence.
    commands = re.findall(r"^(?!\$ )[^`\n]*?(kup (?:upgrade|resume)\b.*?) *$", screen, re.MULTILINE)
    assert commands, "kup has stopped, and the screen has no next command"
    return next((command for command in commands if command.startswith("kup resume")), commands[-1])


def first_try(trial) -> None:
    """a new user with the README, a terminal and a sudo password; the names of the nodes do not resolve"""
    cluster = trial.cluster
    cluster.kubectl("apply", "-f", "-", text=CACHE)
    cluster.kubectl("rollout", "status", "deployment/cache", "--timeout=3m")

    commands: list[str] = []
    questions: list[str] = []
    seen = trial.figures["terminal"] = {"commands": commands, "questions": questions}
    with closing(Terminal(cluster)) as terminal:
        terminal.await_prompt(questions)
        assert terminal.tmux("display-message", "-p", "#{pane_width} #{pane_height}").split() == [str(COLUMNS), str(ROWS)]
        assert not (terminal.user / "resolved").read_text(), "the names of the nodes resolve"

        code = None
        while code != 0 and len(commands) < MOST_COMMANDS:
            commands.append(proposal(terminal) if commands else command_of_readme(trial.new))
            terminal.type(commands[-1])
            code = terminal.await_prompt(questions)
            # The last row is the next prompt.
            seen |= {"command_count": len(commands), "rows": len(terminal.rows()) - 1}
        print("\n".join(terminal.rows()), flush=True)

    assert code == 0, f"`{commands[-1]}` ends with {code}"
    trial.expect(trial.new)
    trial.passed.append("std/kubeadm-minor")
