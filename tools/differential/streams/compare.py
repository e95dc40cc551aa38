"""Runs one script on both servers, and compares its results, its tables and each of its streams."""
from collections import Counter
from dataclasses import dataclass, field

from shortcuts.script import Step, without
from shortcuts.session import Result
from writes.server import Difference, Outcome

from .judge import Judge
from .server import Server

# Whether a statement that changes the keys of several rows fails can depend on their order. `--writes` judges conflicts and waits.
# A deferred check can be pending on one server only, where it keeps a table from being altered (55006).
UNCERTAIN = {'23503', '23505', '23P01', '40001', '55P03', '55006'}
# A table lacks a replica identity that its publications can use.
NO_IDENTITY = {'55000', '42P10'}


@dataclass
class Verdict:
    steps: list[Step]
    results: list[Result] = field(default_factory=list)
    difference: Difference | None = None
    counts: Counter[str] = field(default_factory=Counter)


def outcome_of(result: Result) -> Outcome:
    return Outcome(result.tag, tuple(sorted(result.rows)), result.sqlstate, result.message)


def agree(ours: Outcome, theirs: Outcome) -> bool:
    # SQL leaves open which of several errors a statement reports.
    return ours == theirs or all(it.is_refusal() or it.sqlstate in NO_IDENTITY for it in (ours, theirs))


def compare(distdb: Server, postgres: Server, steps: list[Step]) -> Verdict:
    verdict = Verdict(steps)
    try:
        play(distdb, postgres, verdict)
        found, expected = distdb.contents(), postgres.contents()
        if tables := [it for it in found | expected if found.get(it) != expected.get(it)]:
            raise Difference('rows', f'at the end these tables differ: {", ".join(tables)}')
        indexes = distdb.indexes()
        for stream in postgres.streams():
            theirs = postgres.read(stream)
            Judge(stream, indexes, verdict.counts).compare(distdb.read(stream), theirs, verdict.steps)
            verdict.counts['streams'] += 1
    except Difference as difference:
        verdict.difference = difference
    return verdict


def play(distdb: Server, postgres: Server, verdict: Verdict) -> None:
    """Drops the steps that only one of the servers has to refuse, and starts again without each."""
    while True:
        waits: dict[int, str] = {}
        verdict.results = distdb.play(verdict.steps, waits)
        pairs = zip(map(outcome_of, verdict.results), map(outcome_of, postgres.play(verdict.steps, waits)))
        mismatch = next(((index, ours, theirs) for index, (ours, theirs) in enumerate(pairs) if not agree(ours, theirs)), None)
        if not mismatch:
            verdict.counts.update({'statements': len(verdict.steps), 'waits': len(waits),
                                   'statements succeeded': sum(bool(it.tag) for it in verdict.results)})
            return
        index, ours, theirs = mismatch
        if not UNCERTAIN & {ours.sqlstate, theirs.sqlstate}:
            raise Difference(f'result {ours.sqlstate}/{theirs.sqlstate}', f'step {index + 1} gives {ours}, and in PostgreSQL {theirs}')
        verdict.steps = without(verdict.steps, {index})
        verdict.counts['statements dropped'] += 1
