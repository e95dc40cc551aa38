#!/usr/bin/env python3
"""Runs the load tester's commands against a single node and a cluster of three.

    tests/loadtest.py target/release/distdb target/release/loadtest

Each function whose name begins with `test_` is a test. etcd is a target too if it is on PATH.
"""

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

TIMEOUT_S = 120
SHORT = "--clients 3 --operations 60"
# Conflicts, and what an election on a busy machine causes.
TRANSIENT = ("40", "57P03")
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def wait_until(condition: Callable[[], object]) -> None:
    """A server that does not answer yet counts as false."""
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        with suppress(OSError):
            if condition():
                return
        time.sleep(0.05)
    raise TimeoutError


@dataclass
class Node:
    """Its PostgreSQL port is `port`, its HTTP port 10 higher and its UDP port 20 higher."""

    port: int
    certs: Path

    @property
    def pg(self) -> str:
        return f"postgresql://distdb@127.0.0.1:{self.port}/distdb"

    @property
    def http(self) -> str:
        return f"http://127.0.0.1:{self.port + 10}"

    @property
    def driver(self) -> str:
        return f"distdb://127.0.0.1:{self.port + 20}?certs={self.certs}"

    def post(self, path: str, body: object) -> Any:
        with HTTP.open(self.http + path, json.dumps(body).encode(), TIMEOUT_S) as response:
            return json.load(response)

    def sql(self, text: str) -> Any:
        return self.post("/sql", {"sql": text})["rows"]

    def wait(self) -> None:
        wait_until(lambda: HTTP.open(self.http + "/ready", timeout=TIMEOUT_S).read())


@dataclass
class Process:
    popen: "subprocess.Popen[bytes]"
    stdout: Path
    stderr: Path

    def finish(self, status: int = 0) -> str:
        """Checks the exit status, and returns standard output followed by standard error."""
        found = self.popen.wait(TIMEOUT_S)
        text = self.stdout.read_text() + self.stderr.read_text()
        assert found == status, f"{self.popen.args!r}: status {found}, not {status}\n{text}"
        return text

    def interrupt(self, status: int = 0) -> str:
        self.popen.send_signal(signal.SIGINT)
        return self.finish(status)

    def report(self) -> Any:
        """The JSON report of a run that answered requests and verified them."""
        self.finish()
        report = json.loads(self.stdout.read_text())
        for target in report["targets"]:
            errors = [error for error in target["errors"] if not error["kind"].startswith(TRANSIENT)]
            assert target["operations"] and target["verifications"] and not errors, (self.popen.args, errors)
        return report

    def kill(self) -> None:
        self.popen.kill()
        self.popen.wait()


@dataclass
class Bench:
    """Starts each server when a test first uses it. Commands run in `folder`, and are split at spaces."""

    distdb: str
    loadtest: str
    port: int
    folder: Path
    processes: ExitStack

    def spawn(self, program: str, line: str) -> Process:
        logs = Path(tempfile.mkdtemp(dir=self.folder))
        with open(logs / "out", "wb") as out, open(logs / "err", "wb") as err:
            popen = subprocess.Popen([program, *line.split()], stdout=out, stderr=err, cwd=self.folder)
        process = Process(popen, logs / "out", logs / "err")
        self.processes.callback(process.kill)
        return process

    def run(self, line: str, status: int = 0) -> str:
        return self.spawn(self.loadtest, line).finish(status)

    def reports(self, *lines: str) -> list[Any]:
        """Makes short runs at the same time."""
        return [run.report() for run in [self.spawn(self.loadtest, f"{line} {SHORT} --json -") for line in lines]]

    def report(self, line: str) -> Any:
        return self.reports(line)[0]

    @contextmanager
    def running(self, line: str) -> Iterator[Process]:
        """A run whose clients have started, and that goes on until it is stopped."""
        run = self.spawn(self.loadtest, f"{line} --clients 3 --rate 50 --warm-up 0 --duration 1000")
        try:
            wait_until(lambda: "op/s" in run.stderr.read_text() or run.popen.poll() is not None)
            assert run.popen.poll() is None, run.stderr.read_text()
            yield run
        finally:
            run.kill()

    def start_nodes(self, ports: list[int]) -> list[Node]:
        certs = Path(f"certs{ports[0]}")
        for request in ["init", "client --name client", *(f"node --node-id n{it} --host 127.0.0.1" for it in ports)]:
            self.spawn(self.distdb, f"cert {request} --certs-dir {certs}").finish()
        members = "--cluster-nodes " + ",".join(f"n{it}@127.0.0.1:{it + 20}" for it in ports) if ports[1:] else ""
        for port in ports:
            identity = f"--data-dir n{port} --node-id n{port} --certs-dir {certs} {members}"
            listeners = f"--pg-port {port} --http-port {port + 10} --port {port + 20}"
            self.spawn(self.distdb, f"start --cores 1 --memory 512MiB {identity} {listeners}")
        nodes = [Node(port, certs) for port in ports]
        for node in nodes:
            node.wait()
        return nodes

    @cached_property
    def node(self) -> Node:
        return self.start_nodes([self.port])[0]

    @cached_property
    def cluster(self) -> list[Node]:
        return self.start_nodes([self.port + 1, self.port + 2, self.port + 3])

    @cached_property
    def etcd(self) -> list[str]:
        if not shutil.which("etcd"):
            return []
        client, peer = (f"http://127.0.0.1:{self.port + offset}" for offset in (30, 31))
        peers = f"--listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --initial-cluster default={peer}"
        self.spawn("etcd", f"--listen-client-urls {client} --advertise-client-urls {client} {peers}")
        wait_until(lambda: HTTP.open(client + "/health", timeout=TIMEOUT_S).read())
        return [client.replace("http", "etcd")]

    @property
    def targets(self) -> list[str]:
        return [self.node.pg, self.node.http, self.node.driver, "embedded:embedded", *self.etcd]


def kinds(report: Any) -> set[str]:
    return {latency["kind"] for latency in report["targets"][0]["latencies"]}


def test_one_load_serves_many_runs_on_every_target(bench: Bench) -> None:
    for url in bench.targets:
        assert "loadtest load ycsb-a" in bench.run(f"run ycsb-a {url}", 1)
        bench.run(f"load ycsb-a {url} --rows 120 --value-bytes 30 --seed 5")
        assert "loaded with --rows 120" in bench.run(f"run ycsb-a {url} --rows 121", 1)
        for workload in ["ycsb-a", "ycsb-d", "ycsb-e --scan-rows 5", "ycsb-f"]:
            report = bench.report(f"run {workload} {url}")
            assert (report["rows"], report["value_bytes"]) == (120, 30)
        bench.run(f"run bulk-load {url} --rows 50 --clients 2")
        bench.report(f"ycsb-c {url} --reuse")
        assert "nothing is loaded" in bench.run(f"run ycsb-a {url}", 1)
    assert bench.node.sql("SELECT tablename FROM pg_tables WHERE tablename LIKE 'loadtest%'") == []
    assert bench.node.sql("SELECT count(*) FROM kv.records") == [[0]]
    assert not list((bench.folder / "embedded").iterdir())


def test_counters_the_bank_the_queue_and_aggregates_on_every_target(bench: Bench) -> None:
    for url in bench.targets:
        for workload in ["counter"] if url in bench.etcd else ["counter", "bank", "queue", "scan-aggregate"]:
            bench.report(f"{workload} {url} --rows 50 --keep")
            bench.report(f"run {workload} {url} {'--read-ratio 0.5' if workload == 'counter' else ''}")
            bench.run(f"clean {workload} {url}")


def test_read_ratio_batch_and_pipeline(bench: Bench) -> None:
    for url in bench.targets:
        flags = f"--rows 500 --read-ratio 50% --batch 4 --pipeline {1 if url == bench.node.http else 3}"
        for workload, write in [("kv-get", "update"), ("ycsb-c", "update"), ("insert", "insert")]:
            report = bench.report(f"{workload} {url} {flags}")
            assert kinds(report) == {"read", write}
            assert report["targets"][0]["rows"] == 4 * report["targets"][0]["operations"]
    assert "--clients" in bench.run(f"kv-get {bench.node.http} --pipeline 2", 1)


def test_damage_between_runs_fails_verification(bench: Bench) -> None:
    for workload, damage in [
        ("ycsb-c", "UPDATE loadtest_rows SET payload = 'x' WHERE id = 7"),
        ("insert", "DELETE FROM loadtest_rows WHERE id = 55"),
        ("counter", "UPDATE loadtest_counters SET hits = 0"),
        ("bank", "DELETE FROM loadtest_transfers WHERE id < 5"),
    ]:
        bench.report(f"{workload} {bench.node.pg} --rows 50 --keep")
        bench.node.sql(damage)
        assert "VERIFICATION FAILED" in bench.run(f"run {workload} {bench.node.pg} {SHORT}", 3)
        bench.run(f"clean {workload} {bench.node.pg}")


def test_a_second_tester_is_refused_on_every_target(bench: Bench) -> None:
    for url in bench.targets:
        with bench.running(f"insert {url}") as first:
            for command in ["insert", "load ycsb-a", "run insert", "clean insert"]:
                assert f"process {first.popen.pid} " in bench.run(f"{command} {url}", 1)
            assert "verified" in first.interrupt()


def test_a_run_follows_a_killed_one(bench: Bench) -> None:
    runs = [f"ycsb-a {bench.node.pg}", f"counter {bench.node.http}", "insert embedded:embedded"]
    for run in runs:
        with bench.running(f"{run} --rows 50") as first:
            first.kill()
    bench.reports(*(f"{run} --reuse" for run in runs))


def test_a_tester_that_loses_its_lease_gives_no_verdict(bench: Bench) -> None:
    with bench.running(f"insert {bench.node.pg}") as run:
        # The statement may conflict with a renewal.
        wait_until(lambda: bench.node.post("/sql", {"sql": "DROP TABLE IF EXISTS loadtest_state_rows"}))
        assert "no verdict" in run.interrupt(1)
    bench.run(f"clean insert {bench.node.pg}")


def test_a_scan_that_lacks_a_row_is_a_wrong_answer(bench: Bench) -> None:
    bench.run(f"load ycsb-e {bench.node.pg} --rows 2")
    bench.node.sql("DELETE FROM loadtest_rows WHERE id = 1")
    assert "lacks row 1" in bench.run(f"run ycsb-e {bench.node.pg} {SHORT} --no-verify", 3)
    bench.run(f"clean ycsb-e {bench.node.pg}")


def test_only_a_namespace_that_was_loaded_is_dropped(bench: Bench) -> None:
    url, tables = bench.node.pg, "SELECT count(*) FROM pg_tables WHERE tablename = 'loadtest'"
    bench.node.sql("CREATE TABLE kv.loadtest (id int PRIMARY KEY)")
    bench.report(f"kv-get {url} --rows 50")
    assert bench.node.sql(tables) == [[1]]
    bench.run(f"load kv-get {url} --rows 50")
    bench.run(f"load kv-get {url} --rows 50 --replication raft")
    assert bench.node.sql("SELECT count(*) FROM kv.records") == [[0]]
    bench.run(f"clean kv-get {url}")
    assert bench.node.sql(tables) == [[0]]


def test_data_that_cannot_be_dropped_costs_no_report(bench: Bench) -> None:
    with bench.running(f"kv-get {bench.node.pg} --rows 50 --replication raft") as run:
        bench.node.sql("CREATE VIEW dependent AS SELECT * FROM kv.loadtest")
        text = run.interrupt()
    assert "verified" in text and "loadtest clean kv-get" in text, text
    bench.node.sql("DROP VIEW dependent")
    bench.run(f"clean kv-get {bench.node.pg}")
    assert bench.node.sql("SELECT tablename FROM pg_tables WHERE tablename LIKE 'loadtest%'") == []


def test_roles_with_few_privileges_or_connections(bench: Bench) -> None:
    [node] = bench.start_nodes([bench.port + 4])
    grants = {"writer": "ALL ON kv.records", "creator": "CREATE ON SCHEMA kv", "limited": "CREATE ON SCHEMA public"}
    for role, grant in grants.items():
        node.sql(f"CREATE USER {role} PASSWORD 'password'; GRANT {grant} TO {role}")
    node.sql("ALTER ROLE limited CONNECTION LIMIT 3; ALTER ROLE distdb PASSWORD 'password'")
    writer, creator, limited = (node.pg.replace("distdb@", f"{role}:password@") + " --rows 50" for role in grants)
    bench.report(f"kv-put {creator} --replication raft")
    bench.report(f"ycsb-c {limited}")
    with bench.running(f"kv-put {writer} --keep") as first:
        assert "Nothing was changed" in bench.run(f"kv-put {writer}", 1)
        assert "verified" in first.interrupt()
    bench.report(f"kv-put {writer} --no-lease")
    assert "cannot take the lease" in bench.run(f"load kv-put {writer}", 1)


def test_another_embedded_node_is_left_alone(bench: Bench) -> None:
    (bench.folder / "other" / "node").mkdir(parents=True)
    for command in ["insert", "load insert", "clean insert"]:
        assert "give another folder" in bench.run(f"{command} embedded:other", 1)
    assert [path.name for path in (bench.folder / "other").iterdir()] == ["node"]


def test_embedded_clients_run_on_the_cores_that_the_flags_set(bench: Bench) -> None:
    cpu = max(os.sched_getaffinity(0))
    url = f"embedded:sized --memory 256MiB --cpus {cpu}"
    bench.run(f"load ycsb-a {url} --rows 100 --cores 2")
    assert "loaded with --cores 2" in bench.run(f"run ycsb-a {url} --cores 1", 1)
    assert "memory" in bench.run("ycsb-a embedded:sized --memory 1k", 1)
    assert "may not run on CPU" in bench.run(f"ycsb-a embedded:sized --cpus {cpu + 1}", 1)
    bench.report(f"run ycsb-a {url} --batch 100")  # more rows than either core has
    # A shard refuses a key of another core, which would be an error in the report.
    for _ in range(10):
        servers = bench.report(f"run ycsb-a {url} --rate 200")["targets"][0]["usage"]["servers"]
        if servers and len(servers[0]["by_core"]) == 2:
            break
    assert [(server["cores"], server["memory_bytes"]) for server in servers] == [(2, 256 << 20)]
    assert [(core["core"], core["cpu"]) for core in servers[0]["by_core"]] == [(0, cpu), (1, cpu)]
    bench.run(f"clean ycsb-a {url}")


def test_too_little_memory_for_a_new_embedded_node_drops_nothing(bench: Bench) -> None:
    bench.run("load ycsb-c embedded:small --rows 9 --cores 1")
    # It is enough only where a new node gets one core.
    bench.spawn(bench.loadtest, "load ycsb-c embedded:small --rows 9 --memory 64MiB").popen.wait(TIMEOUT_S)
    assert bench.report("ycsb-c embedded:small --reuse")["rows"] == 9


def test_a_queue_notices_a_job_that_another_client_took(bench: Bench) -> None:
    bench.report(f"queue {' '.join(node.pg for node in bench.cluster)} --rows 20")
    with bench.running(f"queue {bench.node.pg}") as run:
        newest = "SELECT max(id) FROM loadtest_jobs"
        wait_until(lambda: bench.node.sql(f"DELETE FROM loadtest_jobs WHERE id = ({newest}) RETURNING id"))
        assert "1 lost" in run.interrupt(3)
    bench.run(f"clean queue {bench.node.pg}")


def test_replacing_loaded_data_is_announced(bench: Bench) -> None:
    bench.run(f"load ycsb-b {bench.node.pg} --rows 50")
    insert = f"insert {bench.node.pg} {SHORT}"
    assert 'replacing the data set "rows", which was loaded with --rows 50' in bench.run(insert)
    assert "replacing" not in bench.run(insert)


def test_reports_name_the_replication_of_the_table(bench: Bench) -> None:
    node = bench.cluster[0]
    settings = bench.report(f"kv-get {node.http} --rows 20")["settings"]
    assert (settings["replication"], settings["replication_factor"]) == ("raft", "3"), settings
    settings = bench.report(f"insert {node.pg} --replication multi --read-quorum all")["settings"]
    assert (settings["replication"], settings["conflict"], settings["read_quorum"]) == ("multi", "lww", "all")


def test_a_pause_between_requests_is_no_outage(bench: Bench) -> None:
    run = f"point-select {bench.node.pg} --rows 20 --rate 1 --operations 3"
    target = saved(bench, run)["targets"][0]
    slowest_s = target["latencies"][0]["response"]["max"] / 1000
    assert target["unavailable"]["longest_s"] <= slowest_s * 1.01, target["unavailable"]


def test_a_bulk_load_honours_its_flags_or_warns(bench: Bench) -> None:
    run = f"bulk-load {bench.node.pg} --rows 50 --clients 1"
    assert saved(bench, f"{run} --outage 1us")["targets"][0]["unavailable"]["count"] == 1
    assert "warning: --duration has no effect" in bench.run(f"{run} --duration 1")


def test_generators_start_at_once(bench: Bench) -> None:
    for workload in ["insert", "ycsb-a --rows 50", "bank --rows 50", "tpcc --warehouses 2 --shrink 100"]:
        bench.reports(*(f"{workload} {bench.node.pg} --generator {number}/2" for number in (1, 2)))
    assert bench.node.sql("SELECT tablename FROM pg_tables WHERE tablename ~ '^(loadtest|tpcc)'") == []


def test_generators_share_a_table_across_nodes_and_protocols(bench: Bench) -> None:
    urls = [bench.cluster[0].pg, bench.cluster[1].http, bench.cluster[2].driver]
    for workload, mode in [("kv-put", "leader"), ("kv-put", "multi"), ("counter", "multi")]:
        parts = [f"{workload} {url} --generator {number}/3" for number, url in enumerate(urls, 1)]
        for load in [bench.spawn(bench.loadtest, f"load {part} --rows 100 --replication {mode}") for part in parts]:
            load.finish()
        with bench.running(f"run {parts[0]} --read-ratio 0.3") as first:
            bench.reports(*(f"run {part} --read-ratio 0.3" for part in parts[1:]))
            again = f"run {workload} {urls[1]} --generator 1/3"
            for line in [again, f"clean {workload} {urls[2]}", f"load {parts[1]}"]:
                assert "as generator 1/3" in bench.run(line, 1)
            first.interrupt()
        report = bench.report(f"{workload} {' '.join(node.pg for node in bench.cluster)} --reuse")
        assert [found["checked"] for found in report["targets"][0]["verifications"]] == [100] * 3


def test_a_write_refused_with_57p03_is_not_unknown(bench: Bench) -> None:
    node = bench.cluster[0]
    bench.run(f"load insert {node.pg} --replication multi")
    node.post(f"/nodes/n{node.port}/replication", {"paused": True})
    try:
        bench.run(f"run insert {node.pg} {SHORT} --write-quorum all --json refused.json", 1)
    finally:
        node.post(f"/nodes/n{node.port}/replication", {"paused": False})
    target = json.loads((bench.folder / "refused.json").read_text())["targets"][0]
    assert ([error["kind"] for error in target["errors"]], target["unknown"]) == (["57P03"], 0)
    bench.run(f"clean insert {node.pg}")


def script(bench: Bench, name: str, *lines: str) -> str:
    (bench.folder / name).write_text("\n".join(lines))
    return f"-f {name}"


def saved(bench: Bench, line: str, name: str = "saved.json", status: int = 0) -> Any:
    bench.run(f"{line} --json {name}", status)
    return json.loads((bench.folder / name).read_text())


def test_scripts_run_by_weight_in_every_protocol(bench: Bench) -> None:
    create = script(bench, "create.sql", "CREATE TABLE s (client int, n int, arm int, PRIMARY KEY (client, n));")
    write = script(
        bench,
        "write.sql",
        r"SELECT :n::int + :scale AS next, 'a;b' AS other \gset my_",
        r"\set n :my_next",
        *[r"\if :n % 3 = 0", r"\set arm 0", r"\elif :n % 3 = 1", r"\set arm 1", r"\else", r"\set arm 2", r"\endif"],
        "INSERT INTO s VALUES (:client_id, :n, :arm);",
    )
    files = f"{write}@5 " + script(bench, "idle.sql", r"\sleep 1 ms") + f" {script(bench, 'no.sql', 'TRUNCATE s')}@0"
    for protocol, nodes in [("simple", [bench.node]), ("extended", [bench.node]), ("prepared", bench.cluster)]:
        urls = " ".join(node.pg for node in nodes)
        bench.run(f"load script {urls} {create}")
        target = saved(bench, f"run script {urls} {files} -D n=0 -s 2 -M {protocol} {SHORT}")["targets"][0]
        counts = {latency["kind"]: latency["count"] for latency in target["latencies"]}
        assert all(error["kind"].startswith(TRANSIENT) for error in target["errors"]), target["errors"]
        assert counts["write.sql"] > counts["idle.sql"] == 60 - target["failed"] - counts["write.sql"]
        [[rows]] = nodes[0].sql("SELECT count(*) FROM s WHERE arm = n % 3 AND n % 2 = 0")
        assert 0 <= rows - counts["write.sql"] <= target["unknown"]
        bench.run(f"clean script {urls} {script(bench, 'drop.sql', 'DROP TABLE s;')}")


def test_scripts_with_a_mistake_change_nothing(bench: Bench) -> None:
    bench.node.sql("CREATE TABLE untouched (n int)")
    for mistake, message in [
        ("SELEC 1;", "42601"),
        ("SELECT * FROM missing;", "42P01"),
        ("SELECT :typo;", "-D typo="),
        ("SELECT ':scale';", "-M simple"),
        (r"DELETE FROM untouched \gset", "RETURNING"),
        (r"\set n random(5, 1)", "empty"),
        (r"\shell true", "not supported"),
    ]:
        file = script(bench, "bad.sql", "INSERT INTO untouched VALUES (1);", r"\if false", mistake, r"\endif")
        text = bench.run(f"run script {bench.node.pg} {file} {SHORT}", 1)
        assert "bad.sql:3: " in text and message in text, text
    assert bench.node.sql("SELECT count(*) FROM untouched") == [[0]]


def test_scripts_are_retried_only_if_they_committed_nothing(bench: Bench) -> None:
    bench.node.sql("CREATE TABLE tried (n int)")
    bench.node.sql("CREATE SEQUENCE tries")
    body = "BEGIN IF nextval('tries') % 2 = 1 THEN RAISE EXCEPTION 'no' USING ERRCODE = '40001'; END IF; RETURN 1; END"
    bench.node.sql(f"CREATE FUNCTION fail_odd() RETURNS int LANGUAGE plpgsql AS $${body}$$")
    insert, fail = "INSERT INTO tried VALUES (:n);", "SELECT fail_odd();"
    for lines, retries_and_failures in [
        (["BEGIN;", insert, fail, "END;"], (2, 0)),
        ([r"\startpipeline", insert, fail, "SELECT 1;", r"\endpipeline"], (2, 0)),
        ([r"\startpipeline", insert, r"\syncpipeline", fail, r"\endpipeline"], (0, 1)),
        ([insert, fail], (0, 1)),
    ]:
        file = script(bench, "retry.sql", r"\set n :n + 1", *lines)
        target = saved(bench, f"run script {bench.node.pg} {file} -D n=0 -c 1 --operations 2")["targets"][0]
        assert (target["retries"], target["failed_by_kind"].get("retry.sql", 0)) == retries_and_failures, lines
        assert all(error["example"].startswith(f"retry.sql:{lines.index(fail) + 2}:") for error in target["errors"])
        assert sorted(bench.node.sql("DELETE FROM tried RETURNING n")) == [[1], [2]]


def test_reports_of_sweeps_searches_and_missed_rates(bench: Bench) -> None:
    bench.run(f"load ycsb-a {bench.node.pg} --rows 50")
    run = f"run ycsb-a {bench.node.pg}"
    sweep = saved(bench, f"{run} -c 1,2 --repeat 3 --operations 10 --html s.html --hdr-log s.hlog", "s.json")
    assert [(point["clients"], point["runs"]) for point in sweep["curves"][0]["points"]] == [(1, 3), (2, 3)]
    assert "latency against throughput" in (bench.folder / "s.html").read_text()
    assert "Tag=run6." in (bench.folder / "s.hlog").read_text()
    assert {change["ratio"] for change in saved(bench, "compare s.json s.json")["changes"]} == {1.0}
    assert "named twice" in bench.run("compare s.json s.json --json s.json", 1)
    timed = f"{run} -c 2 -d 500ms --warm-up 0"
    missed = saved(bench, f"{timed} --rate 10M")
    schedule = missed["targets"][0]["schedule"]
    assert missed["verdict"].startswith(f"RATE MISSED: {5_000_000 - schedule['sent']} of 5000000 requests"), schedule
    assert "no rate kept p99" in bench.run(f"{timed} --rate 100 --max-p99 1us", 1)

    # The only request is due at the start, but a stalled tester may miss even that.
    def search() -> bool:
        bench.spawn(bench.loadtest, f"{timed} --rate 1 --max-p99 1m --json found.json").popen.wait(TIMEOUT_S)
        return bool(json.loads((bench.folder / "found.json").read_text())["search"]["highest_rate"] == 1)

    wait_until(search)
    bench.run(f"clean ycsb-a {bench.node.pg}")


def test_reports_of_generators_are_merged(bench: Bench) -> None:
    run = f"run script {bench.node.pg} {script(bench, 'one.sql', 'SELECT 1;')}"
    with bench.running(f"{run} --generator 1/2 --json 1.json") as first:
        with bench.running(f"{run} --generator 2/2 --json 2.json") as second:
            second.interrupt()
        first.interrupt()
    parts = [json.loads((bench.folder / name).read_text())["targets"][0] for name in ("1.json", "2.json")]
    merged = saved(bench, "merge 2.json 1.json")["targets"][0]
    assert merged["latencies"][0]["count"] == sum(part["operations"] for part in parts)
    assert "missing" in bench.run("merge 1.json", 1)
    assert "one.sql is not a run" in bench.run("merge 1.json one.sql", 1)


def test_reports_show_every_core_of_the_server(bench: Bench) -> None:
    for url, nodes in [(bench.node.http, 1), (bench.node.driver, 1), (bench.cluster[0].pg, 3)]:
        # A report leaves out a node that is slow to answer.
        for _ in range(10):
            usage = bench.report(f"kv-get {url} --rows 50")["targets"][0]["usage"]
            if sum(it["cpu_s"] is not None and bool(it["by_core"]) for it in usage["servers"]) == nodes:
                break
        assert (len(usage["testers"]), len(usage["servers"])) == (1, nodes), usage
        for server in usage["servers"]:
            assert server["memory_bytes"] == 512 << 20 and server["io_backend"] and server["cpu_s"] is not None, server
            assert [core["core"] for core in server["by_core"] if "query" in core["by_class"]] == [0], server


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("distdb", type=os.path.abspath)
    parser.add_argument("loadtest", type=os.path.abspath)
    parser.add_argument("--port", type=int, default=21400, help="the first of 32 ports on loopback")
    parser.add_argument("--only", default="", help="run the tests whose names contain this")
    options = parser.parse_args()
    tests = {name: test for name, test in globals().items() if name.startswith("test_") and options.only in name}
    failed = 0
    with tempfile.TemporaryDirectory(prefix="loadtest-") as folder, ExitStack() as processes:
        bench = Bench(options.distdb, options.loadtest, options.port, Path(folder), processes)
        for name, test in tests.items():
            began = time.monotonic()
            try:
                test(bench)
                print(f"ok   {name} ({time.monotonic() - began:.1f} s)", flush=True)
            except (AssertionError, LookupError, OSError, ValueError, subprocess.SubprocessError):
                failed += 1
                print(f"FAIL {name}\n{traceback.format_exc()}", flush=True)
    print(f"{len(tests) - failed} passed, {failed} failed")
    return 1 if failed or not tests else 0


if __name__ == "__main__":
    sys.exit(main())
