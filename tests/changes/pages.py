"""Runs the `console` blocks of a page of the manual. They have the format of tests/tutorial.py."""

import re
import sys
from collections.abc import Callable, Mapping
from pathlib import Path

from servers import Process, Servers, postgres_program

sys.path.append(str(Path(__file__).resolve().parents[1]))
from tutorial import matches, parse

DOCS = Path(__file__).resolve().parents[2] / "docs"


def run_page(
    servers: Servers,
    name: str,
    replacements: Mapping[str, str],
    env: Mapping[str, str] | None = None,
    keeps_running: Callable[[str], bool] = lambda _: False,
) -> None:
    """Runs each command, with `distdb` and PostgreSQL 18's programs on the PATH, and compares all its output.

    `replacements` put the test's addresses in place of the page's. A command must fail if a line of its output begins
    with `error` or `ERROR`. One that `keeps_running` stays in the background once it has printed its output.
    """
    blocks = re.findall(r"^```console\n.*?^```$", (DOCS / name).read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL)
    assert blocks, f"{name} has no commands"
    page = re.sub("|".join(map(re.escape, replacements)), lambda found: replacements[found[0]], "\n".join(blocks))
    (servers.folder / "bin").mkdir()
    (servers.folder / "bin/distdb").symlink_to(servers.binary)
    path = f"{servers.folder / 'bin'}:{postgres_program('psql').parent}:{servers.environment['PATH']}"
    for step in parse(page):
        process = servers.spawn("page", ["bash", "-o", "pipefail", "-c", step.command], {"PATH": path, **(env or {})})
        check(process, step.command, step.output, keeps_running(step.command))


def check(process: Process, command: str, expected: str, keeps_running: bool) -> None:
    if keeps_running:
        process.wait_for(f"the output of {command}", lambda: matches(expected, process.output()))
        return
    must_fail = re.search("^(error|ERROR)", expected, re.MULTILINE) is not None
    status, output = process.wait(), process.output()
    assert (status != 0) == must_fail and matches(expected, output), f"{command}\nended with {status} and:\n{output}"
