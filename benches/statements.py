"""The pgbench scripts that are counted and timed."""

from typing import NamedTuple


class Script(NamedTuple):
    text: str
    protocol: str = "prepared"
    # In one run of the script.
    operations: int = 1


ACCOUNT = "\\set a random(1, 100000 * :scale)\n"
READ = ACCOUNT + "SELECT abalance FROM pgbench_accounts WHERE aid = :a;\n"
UPDATE = ACCOUNT + "UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = :a;\n"
TPCB = f"""\\set b random(1, :scale)
\\set t random(1, 10 * :scale)
BEGIN;
{UPDATE}SELECT abalance FROM pgbench_accounts WHERE aid = :a;
UPDATE pgbench_tellers SET tbalance = tbalance + 1 WHERE tid = :t;
UPDATE pgbench_branches SET bbalance = bbalance + 1 WHERE bid = :b;
INSERT INTO pgbench_history (tid, bid, aid, delta, mtime) VALUES (:t, :b, :a, 1, CURRENT_TIMESTAMP);
END;
"""
ORDERED = ACCOUNT + "SELECT aid, abalance FROM pgbench_accounts WHERE aid >= :a ORDER BY aid LIMIT 20;\n"
JOIN = ACCOUNT + "SELECT abalance, bbalance FROM pgbench_accounts JOIN pgbench_branches USING (bid) WHERE aid = :a;\n"
INSERT = "\\set id random(1, 9000000000000000)\nINSERT INTO ins VALUES (:id, 'some payload of a row');\n"
# Beside the tables of `pgbench -i`.
SCHEMA = [
    "CREATE TABLE ins (id bigint PRIMARY KEY, v text)",
    "CREATE TABLE users (id int PRIMARY KEY, code int UNIQUE, team int, visits int CHECK (visits >= 0))",
    "INSERT INTO users SELECT n, n, n / 5, 0 FROM generate_series(1, 20000) n",
    "CREATE INDEX ON users (team)",
    "CREATE TABLE orders (id bigserial PRIMARY KEY, owner int REFERENCES users, note text)",
    "CREATE INDEX ON orders (owner)",
    "ANALYZE users",
    # Like the users, but the five members of a team have distant keys.
    "CREATE TABLE members (id int PRIMARY KEY, code int, team int, visits int)",
    "INSERT INTO members SELECT n, n, n % 4000, 0 FROM generate_series(1, 20000) n",
    "CREATE INDEX ON members (team)",
    "ANALYZE members",
]
USER = "\\set u random(1, 20000)\n\\set t :u / 5\n"
BY_INDEX = USER + "SELECT * FROM users WHERE team = :t;\n"
STEP = "\\set n :n + 320\n\\set a :n - 40 * :client_id\nSELECT abalance FROM pgbench_accounts WHERE aid = :a;\n"
# Eight clients that run it ten times, from n = 0, read every block of the accounts.
WARM_UP = f"\\startpipeline\n{STEP * 32}\\endpipeline\n"
# Those that only read come first.
SCRIPTS = {
    "read": Script(READ),
    "pipeline": Script(f"\\startpipeline\n{READ * 32}\\endpipeline\n", operations=32),
    "unprepared": Script(READ, "extended"),
    "literal": Script(READ, "simple"),
    "ordered": Script(ORDERED),
    "join": Script(JOIN),
    "join-unprepared": Script(JOIN, "extended"),
    "by-unique": Script(USER + "SELECT * FROM users WHERE code = :u;\n"),
    "by-index": Script(BY_INDEX),
    "scattered": Script(USER + "SELECT * FROM members WHERE team = :t;\n"),
    "insert": Script(INSERT),
    "insert-child": Script(USER + "INSERT INTO orders (owner, note) VALUES (:u, 'x') RETURNING id;\n"),
    "upsert": Script(USER + "INSERT INTO ins VALUES (:u, 'x') ON CONFLICT (id) DO UPDATE SET v = excluded.v;\n"),
    "update-checked": Script(USER + "UPDATE users SET visits = visits + 1 WHERE id = :u;\n"),
    "update": Script(UPDATE),
    "tpcb": Script(TPCB),
}
