"""A reader of the manual: pages whose blocks are taken in order, and terminals to paste them into."""
import os
import re
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import ClassVar, NamedTuple, Self

ROOT = Path(__file__).resolve().parents[4]
PATIENCE_SECONDS = 60


def until(what: str, holds: Callable[[], object], seconds: int = PATIENCE_SECONDS) -> None:
    deadline = time.monotonic() + seconds
    while not holds():
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(0.05)


class Block(NamedTuple):
    code: str
    # The lines of the `text` block that follows, in which … stands for anything.
    output: tuple[str, ...] = ()


class Page:
    """As a context manager, it fails unless all of its blocks were taken."""

    def __init__(self, path: str, languages: str = "sh python go rust toml") -> None:
        self.path = path
        found = re.findall(r"^```(\w+)\n(.*?)^```\n(?:\n```text\n(.*?)^```)?", (ROOT / path).read_text(), re.MULTILINE | re.DOTALL)
        self.blocks = [Block(code, tuple(output.splitlines())) for language, code, output in found if language in languages.split()]

    def take(self, words: str) -> Block:
        """The next block, which must have these words."""
        assert self.blocks and words in self.blocks[0].code, f"the next block of {self.path} lacks `{words}`: {self.blocks[:1]}"
        return self.blocks.pop(0)

    def rest(self) -> list[Block]:
        assert self.blocks, f"{self.path} has no further block"
        blocks, self.blocks = self.blocks, []
        return blocks

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        assert failure or not self.blocks, f"no test runs these blocks of {self.path}: {self.blocks}"


class Terminal:
    """A shell that exits at the first command that fails."""

    opened: ClassVar[list["Terminal"]] = []

    def __init__(self, directory: Path, host: str = "") -> None:
        directory.mkdir(exist_ok=True)
        self.log = Path(f"terminal-{len(self.opened)}{host and '-'}{host}").resolve()
        enter = ["ip", "netns", "exec", host, "unshare", "--uts"] if host else []
        with self.log.open("w") as log:
            self.shell = subprocess.Popen([*enter, "bash", "-eo", "pipefail"], cwd=directory, text=True, bufsize=1,
                                          stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True)
        self.opened.append(self)
        # Like an interactive shell, it outlives Ctrl-C.
        self.run("trap : INT" + (f"; hostname {host}; HOME=$PWD" if host else ""))

    def text(self) -> str:
        return self.log.read_text(errors="replace")

    def start(self, block: Block | str) -> "Terminal":
        """Pastes a block, and does not wait for it."""
        self.block = Block(block) if isinstance(block, str) else block
        self.offset = len(self.text())
        self.log.with_suffix(".done").unlink(missing_ok=True)
        self.shell.stdin.write(f"{{ {self.block.code}\n}} </dev/null; test $? = 0; : >{self.log}.done\n")
        return self

    def run(self, block: Block | str, seconds: int = PATIENCE_SECONDS) -> str:
        """Pastes a block, and waits until it has succeeded and its output has appeared."""
        self.start(block).wait("its end", self.log.with_suffix(".done").exists, seconds)
        return self.expect_output()

    def expect_output(self) -> str:
        for line in self.block.output:
            pattern = ".*".join(r"\s+".join(map(re.escape, part.split())) for part in line.split("…"))
            self.wait(f"`{line}`", lambda pattern=pattern: re.search(pattern, self.text()[self.offset:]))
        return self.text()[self.offset:]

    def wait(self, what: str, holds: Callable[[], object], seconds: int = PATIENCE_SECONDS) -> None:
        until(f"{what} after:\n{self.block.code}", lambda: self.shell.poll() is not None or holds(), seconds)
        assert self.shell.poll() is None, f"this has failed:\n{self.block.code}"

    def wait_for_exit(self) -> int:
        """Returns the status of the command whose failure ends the shell."""
        return self.shell.wait(PATIENCE_SECONDS)

    def close(self) -> None:
        """Presses Ctrl-C, and waits for the command in the foreground."""
        os.killpg(self.shell.pid, signal.SIGINT)
        self.shell.stdin.close()
        self.shell.wait(PATIENCE_SECONDS)
