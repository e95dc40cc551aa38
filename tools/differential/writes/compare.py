"""Runs one script on both servers, round by round."""
from collections import Counter
from dataclasses import dataclass, field

from .history import Event, record
from .integrity import check_constraints, check_indexes
from .oracle import Oracle, Undecided
from .schedules import check_aborts
from .script import Script
from .server import Difference, Server


@dataclass
class Verdict:
    difference: Difference | None = None
    undecided: Undecided | None = None
    # How many rounds were begun, and the history of the last.
    rounds: int = 0
    events: list[Event] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)


def compare(distdb: Server, postgres: Server, script: Script) -> Verdict:
    verdict = Verdict()
    try:
        oracle = Oracle(postgres, script.setup)
        for sql, found, expected in zip(script.setup, distdb.reset(script.setup), oracle.setup_outcomes):
            if not found.agrees_with(expected):
                raise Difference('setup', f'{sql} => {found}, PostgreSQL: {expected}')
        try:
            play_rounds(distdb, oracle, script, verdict)
        except Undecided as undecided:
            verdict.undecided = undecided
            verdict.counts['rounds undecided'] += 1
        check_constraints(distdb.observer)
        verdict.counts['indexes read'] += check_indexes(distdb.observer)
    except Difference as difference:
        verdict.difference = difference
    return verdict


def play_rounds(distdb: Server, oracle: Oracle, script: Script, verdict: Verdict) -> None:
    for played in script.rounds:
        verdict.rounds, verdict.events = verdict.rounds + 1, []
        events = verdict.events = record(distdb, played)
        check_aborts(events, played.level)
        oracle.explain(events, played.level, distdb.contents())
        verdict.counts.update({
            'rounds': 1, 'statements': len(events), 'waits': sum(event.began < event.ended for event in events),
            'refusals': sum(event.outcome.is_refusal() for event in events),
            'aborts': sum(event.is_aborted() for event in events)})
