"""Runs scripts and prints those that fail, in the form that `--replay` reads."""
from collections import Counter
from collections.abc import Iterable

from .compare import compare
from .controls import misjudged
from .script import Step
from .server import ON, POSTGRES, Server, ServerFailure
from .shrink import shrink


def check_shortcuts(nodes: list[str], postgres: list[str], against: list[str], scripts: Iterable[tuple[str, list[Step]]],
                    shrink_seconds: float) -> tuple[int, int]:
    """Returns how many scripts have passed and failed."""
    distdb, references = Server(ON, nodes), [Server(name, postgres if name == POSTGRES else nodes) for name in against]
    if problems := misjudged(distdb, references):
        raise SystemExit('\n'.join(['the controls have failed, so no script was run', *problems]))
    passed, failed, counts = 0, 0, Counter[str]()
    for name, steps in scripts:
        try:
            verdict = compare(distdb, references, steps)
            counts.update(verdict.counts)
            if verdict.difference:
                verdict = shrink(distdb, verdict, shrink_seconds)
        except ServerFailure as failure:
            print(f'# FAIL {name}', *steps, f'# The run ends here: {failure}', sep='\n')
            return passed, failed + 1
        if verdict.difference:
            failed += 1
            lines = [f'{step}\n#   {result}' for step, result in zip(verdict.steps, verdict.trace.results)]
            print(f'# FAIL {name}', *lines, *verdict.difference.lines(), '', sep='\n', flush=True)
        else:
            passed += 1
    for server in (distdb, *references):
        server.reset()
    print(*(f'# {count} {what}' for what, count in counts.items()), sep='\n')
    return passed, failed
