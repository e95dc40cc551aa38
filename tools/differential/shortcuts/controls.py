"""Scripts that imitate faults by giving distdb with shortcuts another text. Each must fail, at the given statement."""
from .compare import compare
from .script import parse
from .server import OFF, Server

CONTROLS = {
    'a lost schema change': ('FROM pg_class', """
        A unnamed more: DO $$BEGIN CREATE VIEW v AS SELECT 1; /*on: DROP VIEW v;*/ END$$
        A unnamed sync: SELECT 1"""),
    'a setting that outlives its transaction': ('current_setting', """
        B prepared sync: SELECT set_config('app.s', ${'b'}, /*on: NOT*/ true)"""),
    # No other order of the steps may excuse it.
    'a lost update': ('SET n = 1', """
        A simple sync: CREATE TABLE t AS SELECT 0 AS n
        A simple sync: SELECT /*on: FROM set_config('default_transaction_isolation', 'read committed', false)*/
        A bound flush: SELECT n FROM t
        B simple sync: UPDATE t SET n = n + 10
        A bound sync: UPDATE t SET n = 1"""),
}


def misjudged(distdb: Server, references: list[Server]) -> list[str]:
    problems = []
    for reference in references:
        if reference.name == OFF:
            problems += [f'distdb.shortcuts is not {it.name}' for it in (distdb, reference)
                         if it.column('SHOW distdb.shortcuts') != [it.name]]
        for name, (statement, text) in CONTROLS.items():
            difference = compare(distdb, [reference], parse(text.splitlines()), reads_state=statement not in text).difference
            if not difference or statement not in difference.sql:
                problems += [f'{name} is not found against {reference.name}', *(difference.lines() if difference else [])]
    return problems
