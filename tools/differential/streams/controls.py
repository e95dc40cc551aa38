"""Scripts with a known verdict. They imitate faults of the stream by giving the servers other statements with the same effect."""
from shortcuts.script import parse

from .compare import compare
from .server import Server

SETUP = ['CREATE TABLE t (id int PRIMARY KEY, u int)', 'CREATE PUBLICATION p FOR TABLE t', 'INSERT INTO t VALUES (1, 1), (2, 2)']
UNIQUE = 'ALTER TABLE t ADD UNIQUE (u) /*postgres: DEFERRABLE*/'


def block(distdb: str, postgres: str) -> str:
    postgres = postgres.replace('|', '*/ /*border*/ /*postgres:')
    return f'DO $$BEGIN /*distdb: {distdb}*/ /*postgres: {postgres}*/ END$$'


ASCENDING = 'INSERT INTO t VALUES (3, 3); INSERT INTO t VALUES (4, 4);'
# What the script shows, the kind of difference that it must give, and its statements. `|` is a border between two statements.
CONTROLS = [
    ('a lost insert and delete', 'missing', [block('', 'INSERT INTO t VALUES (3, 3); DELETE FROM t WHERE id = 3;')]),
    ('a change that nobody made', 'surplus', [block('UPDATE t SET u = u;', '')]),
    ('a wrong value', 'other changes', ['UPDATE t SET u = u + 5 /*distdb: + 1*/', 'DELETE FROM t']),
    ('statements out of order', 'order', [block(ASCENDING, 'INSERT INTO t VALUES (4, 4); | INSERT INTO t VALUES (3, 3);')]),
    ('another order within a statement, which is legal', None, [block(ASCENDING, 'INSERT INTO t VALUES (4, 4), (3, 3);')]),
    ("a trigger's statements out of order", 'order', [
        'ALTER TABLE t ADD s text', block("INSERT INTO t VALUES (3, 3, 'a#2'); INSERT INTO t VALUES (4, 4, 'a#1');",
                                          "INSERT INTO t VALUES (4, 4, 'a#1'), (3, 3, 'a#2');")]),
    ('an update that is split without a cycle', 'split', [
        UNIQUE, block('DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (3, 3);', 'UPDATE t SET id = 3, u = 3 WHERE id = 1;')]),
    ('updates that are split in a cycle, which is legal', None, [
        UNIQUE, block('DELETE FROM t; INSERT INTO t VALUES (1, 2), (2, 1);', 'UPDATE t SET u = 3 - u;')]),
    ('an order that a unique index refuses', 'subscriber', [
        block('UPDATE t SET u = 2 WHERE id = 1; UPDATE t SET u = 3 WHERE id = 2;', 'UPDATE t SET u = u + 1;'), UNIQUE]),
]


def misjudged(distdb: Server, postgres: Server) -> list[str]:
    problems = []
    for name, kind, statements in CONTROLS:
        difference = compare(distdb, postgres, parse([f'A simple sync: {sql}' for sql in SETUP + statements])).difference
        if (difference.kind if difference else None) != kind:
            problems.append(f'{name}: expected {kind or "no difference"}, got {difference}')
    return problems
