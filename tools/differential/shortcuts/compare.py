"""Compares distdb with its shortcuts against a reference: distdb without them, or PostgreSQL."""
from collections import Counter
from dataclasses import dataclass, field, replace

from .documented import Mismatch, documented, is_same_refusal, other_orders
from .script import Step, normalize, without
from .server import POSTGRES, Server, Trace
from .session import Result


@dataclass
class Difference:
    reference: Server
    # The step, or None for a query of the final state.
    index: int | None
    sql: str
    found: Result
    expected: Result

    def kind(self) -> tuple[str, str, str]:
        """Shrinking keeps this, so that it does not drift to another fault."""
        return self.sql, self.found.sqlstate, self.expected.sqlstate

    def lines(self) -> list[str]:
        found, expected = self.found, self.expected
        if self.index is None:
            found, expected = (replace(one, rows=list((Counter(one.rows) - Counter(other.rows)).elements()))
                               for one, other in ((found, expected), (expected, found)))
        shows_types = found.tag and expected.tag and found.types != expected.types
        return [f'# {"At the end, without equal rows" if self.index is None else f"Step {self.index + 1}"}: {self.sql}',
                *(f'#   {name}: {result}{f" of types {result.types}" if shows_types else ""}'
                  for name, result in (('on', found), (self.reference.name, expected)))]


@dataclass
class Verdict:
    steps: list[Step]
    trace: Trace
    difference: Difference | None = None
    counts: Counter[str] = field(default_factory=Counter)


def compare(distdb: Server, references: list[Server], steps: list[Step], reads_state: bool = True) -> Verdict:
    traces = {}
    for reference in references:
        if reference.name == POSTGRES:
            steps, traces[reference] = play_without_waits(reference, steps, reads_state)
    verdict = Verdict(steps, distdb.play(steps, reads_state))
    results = verdict.trace.results
    verdict.counts.update({'statements': len(results), 'statements succeeded': sum(bool(it.tag) for it in results)})
    for reference in references:
        verdict.difference = judge(verdict, reference, traces.get(reference) or reference.play(steps, reads_state))
        if verdict.difference:
            break
    return verdict


def play_without_waits(postgres: Server, steps: list[Step], reads_state: bool) -> tuple[list[Step], Trace]:
    """Drops the steps that wait for the other session. `--writes` tests what happens after a wait."""
    while True:
        trace = postgres.play(steps, reads_state)
        if not (waits := {index for index, result in enumerate(trace.results) if result.sqlstate == '55P03'}):
            return steps, trace
        steps = without(steps, waits)


def judge(verdict: Verdict, reference: Server, expected: Trace) -> Difference | None:
    def first_mismatch(other: Trace) -> int:
        return next((index for index, (one, two) in enumerate(zip(found.results, other.results))
                     if one != two and not is_same_refusal(one, two)), len(steps))

    steps, found = verdict.steps, verdict.trace
    order = list(range(len(steps)))
    while (index := first_mismatch(expected)) < len(steps):
        difference = Difference(reference, index, steps[index].sql, found.results[index], expected.results[index])
        mismatch = Mismatch(steps, found, index, expected.results[index], reference.version)
        if name := documented(mismatch, reference.name):
            verdict.counts[f'comparisons with {reference.name} ended early: {name}'] += 1
            return None
        if reference.name != POSTGRES and mismatch.expected.sqlstate != '40001':
            return difference
        for candidate in dict.fromkeys(tuple(it) for it in other_orders(mismatch, order) if it != order):
            trace = reference.play(normalize([steps[it] for it in candidate]), bool(found.state))
            trace.results = [result for _, result in sorted(zip(candidate, trace.results))]
            if first_mismatch(trace) > index:
                order, expected = list(candidate), trace
                verdict.counts[f'transactions reordered on {reference.name}'] += 1
                break
        else:
            return difference
    for sql in found.state | expected.state:
        if (one := found.state.get(sql, Result())) != (two := expected.state.get(sql, Result())):
            return Difference(reference, None, sql, one, two)
    return None
