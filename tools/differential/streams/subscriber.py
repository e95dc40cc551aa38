"""A model of a subscriber: tables that apply changes one by one, and have the source's unique indexes."""
import re
from collections import Counter, defaultdict
from dataclasses import dataclass, field, replace

from .messages import UNCHANGED, Change, Row, project

Entry = tuple['Index', tuple[str | None, ...]]


@dataclass(frozen=True)
class Index:
    # Each column, and whether the index has it in lower case.
    parts: tuple[tuple[str, bool], ...]
    is_deferrable: bool
    are_nulls_equal: bool
    # A partial index has the rows in which this column is positive.
    positive: str | None

    @staticmethod
    def parse(definition: str, is_deferrable: bool) -> 'Index':
        part = r'(?:\w+|lower\(\w+\))'
        match = re.search(rf'USING btree \(({part}(?:, {part})*)\)( NULLS NOT DISTINCT)?(?: WHERE \((\w+) > 0\))?$', definition)
        if not match:
            raise SystemExit(f'the model of the subscriber cannot evaluate this index: {definition}')
        parts = tuple((name, bool(lower)) for lower, name in re.findall(r'(lower\()?(\w+)', match[1]))
        return Index(parts, is_deferrable, bool(match[2]), match[3])

    def key(self, row: dict[str, str | None]) -> tuple[str | None, ...] | None:
        """None if the row has no entry, or if a column of the index is not published."""
        if any(name not in row for name, _ in self.parts) or (self.positive and int(row.get(self.positive) or 0) <= 0):
            return None
        key = tuple(value.lower() if (value := row[name]) and is_lower else value for name, is_lower in self.parts)
        return key if self.are_nulls_equal or None not in key else None


def entries(indexes: list[Index], row: Row) -> set[Entry]:
    values = dict(row)
    return {(index, key) for index in indexes if row and (key := index.key(values)) is not None}


@dataclass
class Applied:
    """What the changes of one statement do to one table."""
    rows: Counter[Row]
    # The changes with their unchanged values filled in, each with the row that it has replaced.
    changes: list[tuple[Change, Row]] = field(default_factory=list)
    # The first change whose row is missing, and the first that a unique index refuses.
    unmatched: Change | None = None
    refused: Change | None = None
    # Whether the indexes hold after the last change.
    is_unique: bool = True


def apply(before: Counter[Row], indexes: list[Index], changes: list[Change]) -> Applied:
    """Goes on after a conflict, so that the table can follow a stream that leaves out some actions."""
    applied, immediate = Applied(before.copy()), [it for it in indexes if not it.is_deferrable]
    held = Counter(entry for row in before.elements() for entry in entries(immediate, row))
    by_key: dict[Row, list[Row]] = defaultdict(list)
    identity = None
    for change in changes:
        if change.kind == 'truncate':
            applied.rows, held, identity = Counter(), Counter(), None
            applied.changes.append((change, ()))
            continue
        if change.identity != identity:
            identity, by_key = change.identity, defaultdict(list)
            for row in applied.rows.elements():
                by_key[project(row, identity)].append(row)
        old: Row = ()
        if change.kind != 'insert':
            if candidates := by_key[change.key()]:
                old = candidates.pop()
                applied.rows[old] -= 1
                held.subtract(entries(immediate, old))
            else:
                applied.unmatched = applied.unmatched or change
        known = dict(old) | {name: value for name, value in change.old if value is not None}
        new = tuple((name, known.get(name) or value if value == UNCHANGED else value) for name, value in change.new)
        if new:
            applied.rows[new] += 1
            by_key[project(new, change.identity)].append(new)
            held.update(taken := entries(immediate, new))
            if any(held[it] > 1 for it in taken):
                applied.refused = applied.refused or change
        applied.changes.append((replace(change, new=new), old))
    applied.rows, applied.is_unique = +applied.rows, all(count <= 1 for count in held.values())
    return applied


def in_cycles(indexes: list[Index], applied: Applied) -> list[Change]:
    """The updates that no order can apply, because each takes a unique value that another of them frees."""
    updates = [(change, entries(indexes, old), entries(indexes, change.new)) for change, old in applied.changes
               if change.kind == 'update' and old]
    freed_by = defaultdict(list)
    for number, (_, old, new) in enumerate(updates):
        for entry in old - new:
            freed_by[entry].append(number)
    needs = {number: {other for entry in new - old for other in freed_by[entry]} for number, (_, old, new) in enumerate(updates)}
    needed_by: dict[int, set[int]] = {number: set() for number in needs}
    for number, others in needs.items():
        for other in others:
            needed_by[other].add(number)
    # An update that needs no other can go first, and one that no other needs can go last.
    pending = list(needs)
    while pending:
        if (number := pending.pop()) in needs and not (needs[number] and needed_by[number]):
            for edges, opposite in ((needs, needed_by), (needed_by, needs)):
                for other in edges.pop(number):
                    opposite[other].discard(number)
                    pending.append(other)
    return [updates[number][0] for number in needs]
