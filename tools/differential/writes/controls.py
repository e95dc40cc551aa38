"""Scripts with a known verdict. Those that give the two servers different text must fail, each in its own way."""
from collections.abc import Callable

from .compare import Verdict
from .script import Script, parse

SETUP = ['setup: CREATE TABLE t (id int PRIMARY KEY, n int)', 'setup: INSERT INTO t VALUES (1, 0), (2, 0)']

# What the script shows, the kind of difference that it must give, and its lines.
CONTROLS = [
    ('a wrong answer', 'result', """
        round: read committed
        A: SELECT n /*distdb: + 1*/ FROM t"""),
    ('a wrong row', 'rows', """
        round: read committed
        A: UPDATE t SET n = 1 /*distdb: + 1*/ WHERE id = 1"""),
    ('a missing row lock', 'missing wait', """
        round: read committed
        A: BEGIN
        A: SELECT n FROM t WHERE id = 1 /*postgres: FOR UPDATE*/
        B: DELETE FROM t WHERE id = 1"""),
    ('a conflict that reaches the client', '40001 under read committed', """
        round: read committed
        A: BEGIN /*distdb: ISOLATION LEVEL REPEATABLE READ*/
        A: SELECT n FROM t WHERE id = 1
        B: UPDATE t SET n = 5 WHERE id = 1
        A: UPDATE t SET n = 1 WHERE id = 1"""),
    ('a lost update', 'success instead of 40001', """
        round: repeatable read
        A: BEGIN /*distdb: ISOLATION LEVEL READ COMMITTED*/
        A: SELECT n FROM t WHERE id = 1
        B: UPDATE t SET n = 5 WHERE id = 1
        A: UPDATE t SET n = 1 WHERE id = 1"""),
    ('write skew', 'rows', """
        round: serializable
        A: BEGIN /*distdb: ISOLATION LEVEL REPEATABLE READ*/
        A: SELECT n FROM t WHERE id = 1
        B: UPDATE t SET n = 1 + (SELECT n FROM t WHERE id = 2) WHERE id = 1
        A: UPDATE t SET n = 5 WHERE id = 2"""),
    # Once the planner knows that a table is small, it scans the table instead of the index.
    ('a stale index entry', 'index', """
        setup: INSERT INTO t SELECT g, 2000000 + g FROM generate_series(3, 3000) g
        setup: CREATE SCHEMA aside
        setup: CREATE FUNCTION aside.step(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1 + 1'
        setup: CREATE FUNCTION step(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT nullif($1, 0)'
        setup: CREATE FUNCTION shifted(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT step($1)'
        setup: DO $$ BEGIN PERFORM set_config('search_path', 'aside, ' || current_schema, true); CREATE INDEX ON t (shifted(n)); END $$
        setup: DROP SCHEMA aside CASCADE
        setup: ANALYZE t"""),
    ('a child without a parent', 'constraint', """
        setup: CREATE TABLE child (id int REFERENCES t)
        setup: ALTER TABLE child DISABLE TRIGGER ALL
        setup: INSERT INTO child VALUES (3)"""),
    ('a snapshot that moves after a lock, which is legal', None, """
        round: repeatable read
        A: BEGIN /*distdb: ISOLATION LEVEL READ COMMITTED*/
        A: SELECT n FROM t WHERE id = 1
        B: UPDATE t SET n = 5 WHERE id = 2
        A: SELECT n FROM t WHERE id = 1 FOR UPDATE
        A: SELECT n FROM t WHERE id = 2"""),
    ('a snapshot that moves although a row that was read has changed', 'result', """
        round: repeatable read
        A: BEGIN /*distdb: ISOLATION LEVEL READ COMMITTED*/
        A: SELECT n FROM t WHERE id = 2
        B: UPDATE t SET n = 5 WHERE id = 2
        A: SELECT n FROM t WHERE id = 1 FOR UPDATE
        A: SELECT n FROM t WHERE id = 2"""),
]


def misjudged(run: Callable[[Script], Verdict]) -> list[str]:
    problems = []
    for name, kind, text in CONTROLS:
        verdict = run(parse(SETUP + text.splitlines()))
        if verdict.undecided or (verdict.difference.kind if verdict.difference else None) != kind:
            problems.append(f'{name}: expected {kind or "no difference"}, got {verdict.difference or verdict.undecided}')
    return problems
