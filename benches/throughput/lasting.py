"""The tables and scripts of loads that run for months: a job queue, hot rows, a log, and reads beside steady ingest."""

from dataclasses import dataclass, replace

from clients import Pgbench


@dataclass
class Load:
    title: str
    schema: list[str]
    script: Pgbench
    # A REPEATABLE READ transaction runs this query before each turn, and stays open until its end.
    report: str | None = None


QUEUE = Load(
    "Job queue, jobs",
    [
        "CREATE TABLE job (id bigserial PRIMARY KEY, payload text NOT NULL)",
        "INSERT INTO job (payload) SELECT 'waiting' FROM generate_series(1, 50)",
    ],
    Pgbench(
        "INSERT INTO job (payload) VALUES ('new');\n"
        "DELETE FROM job WHERE id = (SELECT id FROM job ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING payload;\n",
        clients=8,
        logged=1,
    ),
)
KEPT_QUEUE = Load(
    "Job queue beside an old snapshot, jobs",
    [statement.replace("job", "kept_job") for statement in QUEUE.schema],
    replace(QUEUE.script, script=str(QUEUE.script.script).replace("job", "kept_job")),
    report="SELECT count(*) FROM kept_job",
)
HOT = Load(
    "Update and sum of 100 hot rows",
    [
        "CREATE TABLE hot (id int PRIMARY KEY, n bigint NOT NULL)",
        "INSERT INTO hot SELECT id, 0 FROM generate_series(1, 100) id",
    ],
    Pgbench("\\set id random(1, 100)\nUPDATE hot SET n = n + 1 WHERE id = :id;\nSELECT sum(n) FROM hot;\n", 8, logged=1),
)
LOG_LINES = ", ".join(f"(:source::int + {97 * n}, '{n:x>100}')" for n in range(10))
LOG = Load(
    "Log table with two indexes, rows",
    [
        "CREATE TABLE log (id bigserial PRIMARY KEY, at timestamptz NOT NULL DEFAULT now(), source int, line text)",
        "CREATE INDEX ON log (at)",
        "CREATE INDEX ON log (source)",
    ],
    Pgbench(f"\\set source random(1, 10000)\nINSERT INTO log (source, line) VALUES {LOG_LINES};\n", 8, 10, 1),
)
LOADS = {"queue": QUEUE, "snapshot": KEPT_QUEUE, "hot": HOT, "log": LOG}
PACED_READS = Load(
    "2,000 reads a second beside 40,000 inserted rows, with p99.9",
    [
        "CREATE TABLE looked_up (id int PRIMARY KEY, value text)",
        "INSERT INTO looked_up SELECT id, md5(id::text) FROM generate_series(1, 100000) id",
        "ANALYZE looked_up",
    ],
    Pgbench("\\set id random(1, 100000)\nSELECT * FROM looked_up WHERE id = :id;\n", 4, logged=1, rate=2000, quantile=0.999),
)
