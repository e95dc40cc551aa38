"""Drops steps of a failing script, and sends the others more plainly, for as long as it fails in the same way."""
import re
import time
from collections.abc import Callable
from dataclasses import replace

from .compare import Verdict, compare
from .script import Ending, Form, Step, normalize, without
from .server import Server


def shrink(distdb: Server, verdict: Verdict, seconds: float) -> Verdict:
    original = verdict.difference
    assert original

    def fails(steps: list[Step]) -> list[Step] | None:
        nonlocal verdict
        if original.index is not None and all(step.sql != original.sql for step in steps):
            return None
        tried = compare(distdb, [original.reference], steps, reads_state=original.index is None)
        if not tried.difference or tried.difference.kind() != original.kind():
            return None
        verdict = tried
        return tried.steps

    reduce(verdict.steps, fails, seconds, original.index)
    return verdict


def reduce(steps: list[Step], fails: Callable[[list[Step]], list[Step] | None], seconds: float, failing: int | None = None) -> None:
    """Offers ever simpler scripts to `fails`, which returns the steps that it has run if they still show the fault."""
    deadline = time.monotonic() + seconds

    def accept(tried: list[Step]) -> bool:
        nonlocal steps
        if tried == steps or time.monotonic() > deadline or not (kept := fails(tried)):
            return False
        steps = kept
        return True

    def drop(indexes: set[int]) -> bool:
        return accept(without(steps, indexes))

    def sweep(size: int) -> bool:
        # From the end, because later steps depend on earlier ones.
        dropped = [drop(set(range(end - size, end))) for end in range(len(steps), 0, -size)]
        return any(dropped)

    if failing is not None:
        drop(set(range(failing + 1, len(steps))))
    for size in (32, 12):
        sweep(size)
    # An object can go only together with the steps that use it.
    for name in dict.fromkeys(name for step in steps for name in re.findall(r'\b[a-z_]+\d+\b', step.sql)):
        drop({index for index, step in enumerate(steps) if re.search(rf'\b{name}\b', step.sql)})
    sweep(3)
    while sweep(1):
        pass
    # The longest beginning of the script that can be sent as lone simple queries.
    for end in range(len(steps), 0, -1):
        plain = [replace(step, form=Form.SIMPLE, ending=Ending.SYNC) for step in steps[:end]]
        if accept(normalize(plain + steps[end:])):
            break
