"""Runs scripts and prints what failed, in the form that `--replay` reads."""
from collections import Counter
from collections.abc import Iterable

from .compare import Verdict, compare
from .controls import misjudged
from .script import Script
from .server import Server
from .shrink import shrink


def check_writes(distdb: Server, postgres: Server, scripts: Iterable[tuple[str, Script]], shrink_seconds: float) -> tuple[int, int]:
    """Returns how many scripts have passed and failed."""
    def run(script: Script) -> Verdict:
        return compare(distdb, postgres, script)

    if problems := misjudged(run):
        raise SystemExit('\n'.join(['a control was misjudged, so the comparison proves nothing', *problems]))
    passed, failed, counts = 0, 0, Counter[str]()
    for name, script in scripts:
        verdict = run(script)
        counts.update(verdict.counts)
        if verdict.difference:
            failed += 1
            print(f'# FAIL {name}, round {verdict.rounds}', flush=True)
            script, verdict = shrink(script, verdict, run, shrink_seconds)
            history = [f'#   {event}' for event in verdict.events]
            print(*script.lines(), '# The last round on distdb:', *history, f'# {verdict.difference}\n', sep='\n', flush=True)
            continue
        passed += 1
        if verdict.undecided:
            print(f'# {name} ends undecided in round {verdict.rounds}: {verdict.undecided}', flush=True)
    print(', '.join(f'{count} {what}' for what, count in counts.items()))
    return passed, failed
