"""Drops steps of a failing script, and sends the others more plainly, for as long as it fails in the same way."""
import re
import time
from dataclasses import replace

from .compare import Verdict, compare
from .script import Ending, Form, Step, normalize, without
from .server import Server


def shrink(distdb: Server, verdict: Verdict, seconds: float) -> Verdict:
    original, deadline = verdict.difference, time.monotonic() + seconds
    assert original

    def accept(steps: list[Step]) -> bool:
        nonlocal verdict
        lacks_failing_step = original.index is not None and all(step.sql != original.sql for step in steps)
        if steps == verdict.steps or lacks_failing_step or time.monotonic() > deadline:
            return False
        tried = compare(distdb, [original.reference], steps, reads_state=original.index is None)
        if not tried.difference or tried.difference.kind() != original.kind():
            return False
        verdict = tried
        return True

    def drop(indexes: set[int]) -> bool:
        return accept(without(verdict.steps, indexes))

    def sweep(size: int) -> bool:
        # From the end, because later steps depend on earlier ones.
        dropped = [drop(set(range(end - size, end))) for end in range(len(verdict.steps), 0, -size)]
        return any(dropped)

    if original.index is not None:
        drop(set(range(original.index + 1, len(verdict.steps))))
    for size in (32, 12):
        sweep(size)
    # An object can go only together with the steps that use it.
    for name in dict.fromkeys(name for step in verdict.steps for name in re.findall(r'\b[a-z_]+\d+\b', step.sql)):
        drop({index for index, step in enumerate(verdict.steps) if re.search(rf'\b{name}\b', step.sql)})
    sweep(3)
    while sweep(1):
        pass
    # The longest beginning of the script that can be sent as lone simple queries.
    for end in range(len(verdict.steps), 0, -1):
        plain = [replace(step, form=Form.SIMPLE, ending=Ending.SYNC) for step in verdict.steps[:end]]
        if accept(normalize(plain + verdict.steps[end:])):
            break
    return verdict
