"""Leaves out lines of a failing script for as long as it fails in the same way."""
import itertools
import time
from collections.abc import Callable

from .compare import Verdict
from .script import Script, parse


def shrink(script: Script, verdict: Verdict, run: Callable[[Script], Verdict], seconds: float) -> tuple[Script, Verdict]:
    assert verdict.difference
    kind, deadline = verdict.difference.kind, time.monotonic() + seconds
    lines = Script(script.setup, script.rounds[:verdict.rounds]).lines()

    def drop(start: int, end: int) -> bool:
        nonlocal lines, verdict
        # The lines that begin rounds stay, so that no step changes its isolation level.
        shorter = [line for number, line in enumerate(lines) if not start <= number < end or line.startswith('round')]
        if len(shorter) == len(lines) or time.monotonic() > deadline:
            return False
        tried = run(without_empty_rounds(shorter))
        if not tried.difference or tried.difference.kind != kind:
            return False
        lines, verdict = without_empty_rounds(shorter).lines(), tried
        return True

    def sweep(size: int) -> bool:
        # From the end, because later lines depend on earlier ones.
        dropped = [drop(max(0, end - size), end) for end in range(len(lines), 0, -size)]
        return any(dropped)

    rounds = [number for number, line in enumerate(lines) if line.startswith('round')]
    if len(rounds) > 1 and not drop(rounds[0], rounds[-1]):
        for start, end in reversed(list(itertools.pairwise(rounds))):
            drop(start, end)
    for size in (8, 3):
        sweep(size)
    while sweep(1):
        pass
    return parse(lines), verdict


def without_empty_rounds(lines: list[str]) -> Script:
    script = parse(lines)
    return Script(script.setup, [it for it in script.rounds if it.steps])
