"""The orders in which PostgreSQL may run the statements of a history. distdb is right if one of them gives its results.

- A statement that has waited may begin at any moment of its wait: distdb can run it again at a newer snapshot.
- Under REPEATABLE READ a write or a lock may move the snapshot forward if all that the transaction has read is unchanged.
  That is the same as running its earlier statements just before that one, with the same results.
- Under SERIALIZABLE the committed transactions run one after the other, each at some moment between its start and its end.
"""
import itertools
import re
from collections.abc import Iterator
from typing import NamedTuple

from .history import CONFLICT, DEADLOCK, Event
from .script import READ_COMMITTED, REPEATABLE_READ, SERIALIZABLE
from .server import Difference


class Action(NamedTuple):
    event: Event
    is_start: bool


Schedule = tuple[Action, ...]
# For the statements of one transaction that leave their place in the history: the places where they start and end.
Places = dict[Event, tuple[int, int]]


def check_aborts(events: list[Event], level: str) -> None:
    """PostgreSQL is not asked about serialization failures and deadlocks, so each needs a possible cause."""
    for event in events:
        if event.outcome.sqlstate == DEADLOCK and not event.has_overlapped:
            raise Difference('deadlock without a waiter', str(event))
        if event.outcome.sqlstate == CONFLICT and level == READ_COMMITTED:
            raise Difference('40001 under read committed', str(event))
        has_moved = event.outcome.message.startswith('rows have moved')
        if event.outcome.sqlstate == CONFLICT and not has_moved and not commits(events, event.transaction[0].began, event.ended):
            raise Difference('40001 without a concurrent commit', str(event))


def commits(events: list[Event], start: int, end: int) -> list[int]:
    """The places just after the commits from `start` to `end`, latest first."""
    return [event.ended + 1 for event in reversed(events[start:end]) if event.is_commit()]


def starts(events: list[Event], event: Event) -> list[int]:
    if event.is_aborted():
        return [event.ended]
    return list(dict.fromkeys([event.ended, event.began, *commits(events, event.began, event.ended)]))


def may_move_snapshot(event: Event) -> bool:
    """A query may do so only if it locks rows or calls a routine. COMMIT may, for its deferred triggers.

    Under an open cursor only a conflict over a row does, and a table lock does not.
    """
    sql = event.step.sql
    so_far = event.transaction[:event.transaction.index(event) + 1]
    if sql.startswith(('LOCK', 'ALTER', 'CREATE', 'DROP', 'TRUNCATE', 'REINDEX')) and any(it.outcome.tag == 'DECLARE CURSOR' for it in so_far):
        return False
    if sql.startswith('SELECT'):
        return ' FOR ' in sql or bool(set(re.findall(r'(\w+)\(', sql)) - {'count', 'sum', 'current_setting'})
    return sql == 'COMMIT' or not event.is_control()


def concurrent_places(events: list[Event], transaction: list[Event], level: str) -> Iterator[Places]:
    moves = [number for number, event in enumerate(transaction) if level == REPEATABLE_READ and may_move_snapshot(event)
             and commits(events, transaction[0].ended, event.ended)]
    for move in [0, *moves]:
        rest = transaction[move:]
        for chosen in itertools.product(*(starts(events, event) for event in rest)):
            places = {event: (chosen[0], chosen[0]) for event in transaction[:move]}
            yield places | {event: (start, event.ended) for event, start in zip(rest, chosen)}


def serial_places(events: list[Event], transaction: list[Event]) -> Iterator[Places]:
    first, last = transaction[0], transaction[-1]
    if not last.is_commit():
        yield {}
        return
    for place in dict.fromkeys([last.ended, first.began, *commits(events, first.began, last.ended)]):
        yield dict.fromkeys(transaction, (place, place))


def schedules(events: list[Event], level: str) -> Iterator[Schedule]:
    """Those that are closest to the history come first."""
    transactions = [event.transaction for event in events if event is event.transaction[0]]
    is_serial = level == SERIALIZABLE and len({event.step.session for event in events}) > 1
    choices = [list(serial_places(events, it) if is_serial else concurrent_places(events, it, level)) for it in transactions]
    for numbers in sorted(itertools.product(*(range(len(it)) for it in choices)), key=sum):
        keyed = []
        for transaction, options, number in zip(transactions, choices, numbers):
            for event, (start, end) in options[number].items():
                # What is moved to a place comes before the transaction whose statement has ended there.
                keyed += [((place, events[place].transaction is transaction, transaction[-1].ended, event.ended, not is_start),
                           Action(event, is_start)) for place, is_start in ((start, True), (end, False))]
        yield tuple(action for _, action in sorted(keyed, key=lambda it: it[0]))
