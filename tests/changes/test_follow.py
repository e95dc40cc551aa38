"""`distdb backup --follow` and `distdb restore --to`, on real processes. test_object_storage.py has those in a bucket.

With DISTDB_MAKE_FIXTURE=FILE, the test `damage` saves its backup as a fixture.
"""

import hashlib
import json
import os
import re
import shutil
import signal
import sys
import tarfile
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from datetime import UTC, datetime, timedelta
from http.client import HTTPConnection
from pathlib import Path
from threading import Event
from typing import Any

import psycopg
from servers import HOST, PATIENCE_SECONDS, Node, Process, Row, Servers, main, wait_for

FIXTURE = Path(__file__).parent.parent / "formats/backups/changes-1.tar.xz"
State = dict[str, list[Row]]


def post(node: Node, route: str, parameters: str) -> Any:
    """A request for the test's own slot. None if the node refuses it."""
    with closing(HTTPConnection(HOST, node.http_port, timeout=PATIENCE_SECONDS)) as http:
        http.request("POST", f"/backup/{route}?slot=probe&reader=test&{parameters}", headers={"x-distdb-command": "1"})
        response = http.getresponse()
        return json.load(response) if response.status == 200 else None


def sampled_time(node: Node) -> str:
    """Waits for a clock sample that has all commits so far, which no sleep could guarantee, and returns its time."""
    high, low = node.value("SELECT distdb_stream_position()::text").split("/")

    def sample() -> int | None:
        slot = post(node, "follow", "create=true")
        position = max(int(high, 16) << 32 | int(low, 16), slot["confirmed"] if slot else 0)
        while slot and (page := post(node, "changes", f"stored={position}")):
            for found in page["samples"]:
                if found["snapshot"] >= position:
                    return int(found["wall_micros"])
            if page["is_caught_up"]:
                break
        return None

    micros = wait_for("a clock sample", sample)
    wait_for("its time", lambda: time.time_ns() // 1000 > micros)
    return str(datetime.fromtimestamp(0, UTC) + timedelta(microseconds=micros))


def state(node: Node) -> State:
    """The definitions, and a hash of each table's rows."""
    queries = [
        "SELECT rolname FROM pg_roles ORDER BY 1",
        "SELECT datname FROM pg_database ORDER BY 1",
        "SELECT indexdef FROM pg_indexes WHERE schemaname = 'public' ORDER BY 1",
    ]
    tables = node.sql("SELECT tablename FROM pg_tables WHERE schemaname = 'public' UNION ALL SELECT 'kv.records'")
    for (name,) in tables:
        queries.append(f"SELECT count(*), md5(string_agg(h, '' ORDER BY h)) FROM (SELECT md5(r::text) h FROM {name} r) s")
    return {query: node.sql(query) for query in queries}


def run(node: Node, script: str) -> None:
    """Each line is a transaction."""
    for line in script.strip().splitlines():
        node.sql(line)


class Backup:
    def __init__(self, servers: Servers, place: str = "backups", env: Mapping[str, str] | None = None) -> None:
        self.servers, self.place, self.env = servers, place, env
        self.data = servers.folder / "replayed"
        self.node: Node | None = None
        self.output = ""

    def command(self, name: str, *flags: str | int | Path, fails: bool = False) -> str:
        self.output = self.servers.distdb(name, self.place, *flags, env=self.env, fails=fails)
        return self.output

    def follow(self, node: Node, *flags: str | int, until: str = "following with slot") -> Process:
        flags += ("--follow", "--interval", 1, "--http-port", node.http_port)
        process = self.servers.spawn("follow", [self.servers.binary, "backup", self.place, *flags], self.env)
        process.wait_for_output(until)
        return process

    def files(self) -> list[Path]:
        return sorted((self.servers.folder / self.place).glob("changes/*/0*"))

    def restore(self, *flags: str) -> Node:
        """A verified node, which replaces that of the last call."""
        if self.node:
            self.node.kill()
            shutil.rmtree(self.data)
        cores = re.findall(r"--cores (\d+)", self.command("restore", "--data-dir", self.data, *flags))
        self.node = self.servers.node(data=self.data, cores=int(cores[0]))
        self.servers.distdb("verify", "--http-port", self.node.http_port)
        return self.node

    def refuses(self, cause: str, *flags: str) -> None:
        assert cause in self.command("restore", "--data-dir", "refused", *flags, fails=True), self.output
        assert not list(self.servers.folder.glob("refused/*"))


def stop(follower: Process) -> None:
    assert follower.stop() == 0, follower.output()


SETUP = """
CREATE TABLE a (id serial PRIMARY KEY, v int, u text UNIQUE)
INSERT INTO a (v, u) SELECT g, 'u' || g FROM generate_series(1, 5) g
CREATE TABLE log (line text); INSERT INTO log SELECT 'line ' || g FROM generate_series(1, 200) g
CREATE TABLE gone (id int PRIMARY KEY); INSERT INTO gone VALUES (1)
CREATE TABLE doc (id int PRIMARY KEY, v int UNIQUE, body text) PARTITION BY RANGE (id) WITH (bounds = '{3}')
INSERT INTO doc SELECT g, g, repeat(md5(g::text), 1000) FROM generate_series(1, 5) g
INSERT INTO kv.records SELECT convert_to('k' || g, 'UTF8'), '', 'old' FROM generate_series(1, 200) g
"""
STEPS = [
    # The sequence stays within the block that it had reserved before the full backup.
    """
    INSERT INTO a (v, u) VALUES (6, 'u6'), (7, 'u7'); DELETE FROM a WHERE id = 2; UPDATE a SET u = 'u2' WHERE id = 3
    DELETE FROM log WHERE line LIKE '%7'; INSERT INTO log VALUES (repeat('long', 100000))
    UPDATE doc SET v = -v WHERE id < 3; UPDATE doc SET id = 0 WHERE id = 5
    DELETE FROM kv.records WHERE partition_key < 'k13'; UPDATE kv.records SET value = 'new' WHERE partition_key > 'k7'
    """,
    """
    CREATE INDEX ON a (v); ALTER TABLE a ADD w int DEFAULT 4; DROP TABLE gone; CREATE ROLE clerk
    BEGIN; CREATE INDEX ON a (w); INSERT INTO a (v) VALUES (-1); ROLLBACK
    CREATE DATABASE shop
    ALTER INDEX doc_v_key SET (placement = 'global')
    DELETE FROM doc WHERE id = 4; REINDEX TABLE a
    CREATE INDEX CONCURRENTLY ON log (length(line))
    INSERT INTO a (v) SELECT generate_series(1, 300)
    """,
    """
    ALTER TABLE a ALTER v TYPE numeric(9, 2); TRUNCATE log; INSERT INTO log VALUES ('after')
    ALTER SEQUENCE a_id_seq RESTART 5000; INSERT INTO a (v) VALUES (0)
    CREATE TABLE big AS SELECT g, repeat(md5(g::text), 3000) filler FROM generate_series(1, 100) g
    """,
]


def every_moment(servers: Servers) -> None:
    node, backup = servers.node(cores=2), Backup(servers)
    run(node, SETUP)
    follower, moments = backup.follow(node), []
    for number, step in enumerate(STEPS):
        run(node, step)
        moments.append((state(node), sampled_time(node)))
        if number == 0:
            follower.kill()
        elif number == 1:
            node.kill()
            node.start()
            follower = backup.follow(node)
    node.sql("CREATE TABLE items (id int PRIMARY KEY); INSERT INTO items VALUES (7)", "shop")
    with_items = sampled_time(node)
    run(node, "DROP TABLE big\nDROP DATABASE shop WITH (FORCE)")
    stop(follower)
    assert "gap" not in follower.output() and "are saved in" not in follower.output()

    for number, (expected, moment) in enumerate(moments):
        restored = backup.restore("--to", moment)
        assert state(restored) == expected, f"step {number}"
        assert restored.value("SELECT nextval('a_id_seq') > max(id) FROM a")
        restored.sql("INSERT INTO log SELECT 'more' FROM generate_series(1, 10)")
    restored = backup.restore()
    assert "the latest moment" in backup.output and state(restored) == state(node)
    restored.sql("UPDATE a SET w = 5 WHERE id = 1")
    assert state(restored) != state(node), "the control: one lost change shows"

    backup.command("restore", "--to", moments[0][1], "--table", "gone", "--http-port", node.http_port)
    backup.command("restore", "--to", with_items, "--database", "shop", "--http-port", node.http_port)
    assert (node.sql("TABLE gone"), node.sql("TABLE items", "shop")) == ([(1,)], [(7,)])
    for uncovered in ["2001-01-01", "-1 day", "2101-01-01"]:
        backup.refuses("It covers 2", "--to", uncovered)
    # The restored table was filled while it was hidden.
    stop(backup.follow(node))
    assert state(backup.restore()) == state(node)


def transfer(node: Node, done: Event) -> None:
    number = 0
    while not done.wait(0.02):
        number += 1
        with suppress(psycopg.Error):
            change = "UPDATE bank SET balance = balance + {} WHERE id = {};"
            node.sql(change.format(number, number % 20) + change.format(-number, number * 7 % 20))


def cluster(servers: Servers) -> None:
    nodes, backup, done = servers.cluster(), Backup(servers), Event()
    node = nodes[2]
    setup = """
    CREATE TABLE bank (id int PRIMARY KEY, balance int); INSERT INTO bank SELECT generate_series(0, 19), 100
    CREATE TABLE led (id serial PRIMARY KEY, v int) WITH (replication = 'leader')
    CREATE TABLE many (id int PRIMARY KEY, v int) WITH (replication = 'multi')
    CREATE TABLE joins (id int PRIMARY KEY, v int UNIQUE) WITH (replication = 'leader')
    INSERT INTO led (v) VALUES (NULL), (-1), (-1)
    INSERT INTO many VALUES (1, 1)
    INSERT INTO joins VALUES (1, 1), (2, 2)
    """
    run(node, setup)
    first = backup.follow(nodes[0])
    assert all(f"public.{name} is covered only" in first.output() for name in ["led", "many", "joins"])
    second = backup.follow(nodes[1], until="another command reads the slot")
    changes = """
    TRUNCATE led RESTART IDENTITY
    INSERT INTO led VALUES (9, 9)
    ALTER TABLE led ALTER v SET NOT NULL, ADD CHECK (v > 0), ADD UNIQUE (v)
    CREATE TABLE child (id int REFERENCES led); INSERT INTO child VALUES (9)
    ALTER TABLE many ADD w int
    CREATE INDEX ON many (v)
    CREATE TABLE late (id int PRIMARY KEY) WITH (replication = 'leader')
    DELETE FROM joins WHERE id = 1
    ALTER TABLE joins SET (replication = 'raft')
    INSERT INTO joins VALUES (3, 3)
    """
    run(node, changes)
    with ThreadPoolExecutor() as pool:
        workload = pool.submit(transfer, node, done)
        try:
            busy = sampled_time(node)
            nodes[0].kill()
            second.wait_for_output("following with slot")
        finally:
            done.set()
        workload.result()
    first.kill()
    expected = node.sql("SELECT * FROM bank ORDER BY id FOR UPDATE")
    stop(second)
    assert "gap" not in first.output() + second.output()
    for lost in nodes:
        lost.kill()

    assert backup.restore("--to", busy).value("SELECT sum(balance) FROM bank") == 2000
    restored = backup.restore()
    assert restored.sql("SELECT * FROM bank ORDER BY id") == expected
    for note in ["many is covered only", "it is empty", "lost NOT NULL", "until REINDEX", '"child_id_fkey" is NOT VALID']:
        assert note in backup.output, backup.output
    assert restored.sql("SELECT id FROM joins ORDER BY v") == [(2,), (3,)]
    assert restored.sql("SELECT * FROM many WHERE v = 1") == [(1, 1, None)]
    assert restored.sql("SELECT count(*), nextval('led_id_seq') > 3 FROM led WHERE v = -1") == [(2, True)]


def check_small_backup(backup: Backup, moment: str) -> None:
    assert backup.restore("--to", moment).sql("SELECT id FROM t ORDER BY 1") == [(1,), (2,)]
    assert backup.restore().sql("SELECT *, nextval('t_id_seq') > 2 FROM t") == [(2, 5, True)]


def make_small_backup(node: Node, backup: Backup) -> str:
    node.sql("CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t DEFAULT VALUES")
    follower = backup.follow(node)
    node.sql("INSERT INTO t DEFAULT VALUES")
    moment = sampled_time(node)
    stop(follower)
    for change in ["DELETE FROM t WHERE id = 1", "ALTER TABLE t ADD v int DEFAULT 5"]:
        node.sql(change)
        stop(backup.follow(node))
    return moment


def damage(servers: Servers) -> None:
    backup = Backup(servers)
    moment = make_small_backup(servers.node(), backup)
    if target := os.environ.get("DISTDB_MAKE_FIXTURE"):
        (servers.folder / "time").write_text(moment)
        with tarfile.open(target, "x:xz") as archive:
            for name in ["backups", "time"]:
                archive.add(servers.folder / name, name)
    files = backup.files()
    servers.distdb("scrub", "--data-dir", "backups")
    for file in [files[0], files[-1], files[0].with_name("HEAD")]:
        intact = file.read_bytes()
        for wrong in [intact[:-1], intact[:-1] + bytes([intact[-1] ^ 1]), files[1].read_bytes()]:
            file.write_bytes(wrong)
            backup.refuses(f"{file.name} is damaged")
        file.unlink()
        backup.refuses(f"{file.name} is missing")
        assert file.name in servers.distdb("scrub", "--data-dir", "backups", fails=True)
        if file == files[0]:
            backup.refuses(f"{file.name} is missing", "--to", moment)
        elif file == files[-1]:
            assert backup.restore("--to", moment).value("SELECT count(*) FROM t") == 2
        file.write_bytes(intact)


def fixture(servers: Servers) -> None:
    servers.run(["tar", "-xf", FIXTURE.resolve()])
    check_small_backup(Backup(servers), (servers.folder / "time").read_text())


def wait_for_lost_slots(node: Node) -> None:
    wait_for("lost slots", lambda: node.value("SELECT bool_and(wal_status = 'lost') FROM pg_replication_slots"))


def gaps_and_keep(servers: Servers) -> None:
    node, backup = servers.node(cores=2), Backup(servers)
    before = make_small_backup(node, backup)
    # History begins anew when a node gives up a core.
    node.stop()
    node = servers.node(data=node.data)
    wait_for_lost_slots(node)
    in_gap = node.value("INSERT INTO t VALUES (3) RETURNING now()::text")
    follower = backup.follow(node)
    assert "the backup has a gap" in follower.output()
    node.sql("INSERT INTO t VALUES (4)")
    stop(follower)
    backup.refuses(", and ", "--to", in_gap)
    other = backup.restore("--to", before)
    assert "--start-over" in backup.command("backup", "--follow", "--http-port", other.http_port, fails=True)

    old = backup.files()
    strangers = [servers.folder / "backups" / name / "MANIFEST" for name in ["backup-2019", "backup-mine"]]
    for file in strangers:
        file.parent.mkdir()
        file.write_text("mine")
    follower = backup.follow(node, "--full-every", 2, "--keep", 1, until="removed")
    node.sql("INSERT INTO t VALUES (5)")
    stop(follower)
    backup.command("backup", "--keep", 2, "--http-port", node.http_port)
    assert not any(file.exists() for file in old) and all(file.exists() for file in strangers)
    node.sql("INSERT INTO t VALUES (6)")
    follower = backup.follow(node)
    stop(follower)
    backup.refuses("does not cover", "--to", before)
    assert state(backup.restore()) == state(node)

    node.sql(re.findall(r"SELECT pg_drop.*", follower.output())[0])
    assert node.sql("SELECT slot_name FROM pg_replication_slots") == [("probe",)]
    assert "--start-over" in backup.command("backup", "--follow", "--http-port", node.http_port, fails=True)
    follower = backup.follow(node, "--start-over")
    assert "the backup has a gap" in follower.output()

    # Two commands meet the same gap, and agree on one new slot.
    retention = ["setting", "set", "--http-port", str(node.http_port), "slot-retention"]
    follower.child.send_signal(signal.SIGSTOP)
    servers.distdb(*retention, 1)
    wait_for_lost_slots(node)
    servers.distdb(*retention, 1000)
    second = backup.follow(node)
    follower.child.send_signal(signal.SIGCONT)
    # It takes the slot over if the second command stalls.
    wanted = [re.findall(r"with slot \w+", second.output())[0], "another command reads the slot"]
    follower.wait_for("the new slot", lambda: any(text in follower.output() for text in wanted))
    assert node.value("SELECT count(*) FROM pg_replication_slots WHERE wal_status <> 'lost'") == 1


def sources(servers: Servers) -> None:
    node, backup = servers.node(), Backup(servers)
    moment = make_small_backup(node, backup)
    # As release 0.4 has written it. Its slot proves whose it is.
    (old,) = servers.folder.glob("backups/backup-*/MANIFEST")
    manifest = json.loads(old.read_text().split("\n", 1)[1])
    del manifest["source"]
    body = json.dumps(manifest)
    old.write_text(f"distdb-logical-backup 1 {hashlib.sha256(body.encode()).hexdigest()}\n{body}")
    empty = servers.node()
    assert "records no source" in backup.command("backup", "--follow", "--http-port", empty.http_port, fails=True)
    backup.command("backup", "--keep", 2, "--http-port", node.http_port)
    assert backup.restore("--to", moment).sql("SELECT id FROM t ORDER BY 1") == [(1,), (2,)]
    backup.command("backup", "--keep", 1, "--http-port", node.http_port)
    assert not old.exists()

    node.sql("INSERT INTO t VALUES (3)")
    stop(backup.follow(node))
    refusal = backup.command("backup", "--follow", "--http-port", empty.http_port, fails=True)
    (source,) = re.findall(r"of the source (\w+)", refusal)
    stop(backup.follow(empty, "--start-over", "--keep", 1))
    stop(backup.follow(empty))
    backup.refuses("--source")
    assert state(backup.restore("--source", source)) == state(node)


if __name__ == "__main__":
    sys.exit(main([every_moment, cluster, damage, fixture, gaps_and_keep, sources]))
