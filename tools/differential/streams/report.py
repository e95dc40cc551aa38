"""Runs scripts and prints those that fail, in the form that `--replay` reads."""
from collections import Counter
from collections.abc import Iterable

from shortcuts.script import Step
from shortcuts.server import POSTGRES, ServerFailure
from shortcuts.shrink import reduce

from .compare import Verdict, compare
from .controls import misjudged
from .server import Server


def is_script(lines: list[str]) -> bool:
    """Tells these scripts from those of `--shortcuts`, which have the same form."""
    return any('CREATE PUBLICATION' in line for line in lines)


def shrink(distdb: Server, postgres: Server, verdict: Verdict, seconds: float) -> Verdict:
    def fails(steps: list[Step]) -> list[Step] | None:
        nonlocal verdict
        tried = compare(distdb, postgres, steps)
        if not (tried.difference and verdict.difference and tried.difference.kind == verdict.difference.kind):
            return None
        verdict = tried
        return tried.steps

    reduce(verdict.steps, fails, seconds)
    return verdict


def check_streams(nodes: list[str], reference: list[str], scripts: Iterable[tuple[str, list[Step]]], shrink_seconds: float) -> tuple[int, int]:
    """Returns how many scripts have passed and failed."""
    distdb, postgres = Server('distdb', nodes), Server(POSTGRES, reference)
    if problems := misjudged(distdb, postgres):
        raise SystemExit('\n'.join(['a control was misjudged, so the comparison proves nothing', *problems]))
    passed, failed, counts = 0, 0, Counter[str]()
    for name, steps in scripts:
        try:
            verdict = compare(distdb, postgres, steps)
            counts.update(verdict.counts)
            if verdict.difference:
                verdict = shrink(distdb, postgres, verdict, shrink_seconds)
        except (ServerFailure, ConnectionError) as failure:
            print(f'# FAIL {name}', *steps, f'# The run ends here: {failure}', sep='\n')
            return passed, failed + 1
        if verdict.difference:
            failed += 1
            lines = [f'{step}\n#   {result}' if result.sqlstate else str(step) for step, result in zip(verdict.steps, verdict.results)]
            print(f'# FAIL {name}', *lines, *(f'# {line}' for line in str(verdict.difference).splitlines()), '', sep='\n', flush=True)
        else:
            passed += 1
    for server in (distdb, postgres):
        server.reset()
    print(*(f'# {count} {what}' for what, count in counts.items()), sep='\n')
    return passed, failed
