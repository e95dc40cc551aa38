#!/usr/bin/env python3
"""Measures the CPU time that the servers spend on a Rails-like schema, on one node and on three nodes of this machine.

Each statement is its own transaction. The two halves of a run have the same mix of statements, so the second costs more
only by what grows with the catalog. Needs psql.
"""

import argparse
import contextlib
import itertools
import json
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from local_node import cpu_seconds

START_SECONDS_MAX = 180
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def migrations() -> Iterator[str]:
    """18 statements for each table, without end."""
    for number in itertools.count():
        table, parent = f"items_{number}", f"items_{number // 2}"
        yield f"""CREATE TABLE {table} (id bigint NOT NULL, parent_id bigint, owner_id bigint NOT NULL,
            name varchar(255) DEFAULT '' NOT NULL, body text, state integer DEFAULT 0 NOT NULL, is_public boolean DEFAULT false,
            settings jsonb DEFAULT '{{}}', created_at timestamp(6) NOT NULL, updated_at timestamp(6) NOT NULL)"""
        yield f"CREATE SEQUENCE {table}_id_seq START WITH 1 INCREMENT BY 1 NO MINVALUE NO MAXVALUE CACHE 1"
        yield f"ALTER SEQUENCE {table}_id_seq OWNED BY {table}.id"
        yield f"ALTER TABLE ONLY {table} ALTER COLUMN id SET DEFAULT nextval('{table}_id_seq'::regclass)"
        yield f"ALTER TABLE ONLY {table} ADD CONSTRAINT {table}_pkey PRIMARY KEY (id)"
        yield f"CREATE INDEX ON {table} USING btree (parent_id)"
        yield f"CREATE INDEX ON {table} USING btree (created_at) WHERE is_public"
        yield f"CREATE UNIQUE INDEX ON {table} USING btree (owner_id, name)"
        yield f"ALTER TABLE ONLY {table} ADD FOREIGN KEY (parent_id) REFERENCES {parent} (id) ON DELETE CASCADE"
        yield f"ALTER TABLE {table} ADD COLUMN lock_version integer DEFAULT 0 NOT NULL"
        yield f"ALTER TABLE {table} ADD COLUMN deleted_at timestamp(6)"
        yield f"COMMENT ON TABLE {table} IS 'The items of kind {number}'"
        for column in ["parent_id", "owner_id", "name", "body", "state", "settings"]:
            yield f"COMMENT ON COLUMN {table}.{column} IS 'The {column} of an item'"


def is_healthy(http_port: int) -> bool:
    try:
        HTTP.open(f"http://127.0.0.1:{http_port}/ready", timeout=10).close()
        with HTTP.open(f"http://127.0.0.1:{http_port}/health", timeout=10) as response:
            return bool(json.load(response)["status"] == "ok")
    except OSError:
        return False


@contextlib.contextmanager
def servers(options: argparse.Namespace, count: int) -> Iterator[list[int]]:
    """Runs a new node or cluster, and gives the process ids. A node's ports are those of SQL, of HTTP and of its cores."""
    binary, ports = str(options.binary.resolve()), [options.port + 30 * number for number in range(count)]
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="distdb-schema.", dir="/var/tmp"))
        common = [f"--cores={options.cores}", "--memory=1GiB", "--log=error"]
        if count > 1:
            for request in [["init"], *(["node", f"--node-id=node{port}", "--host=127.0.0.1"] for port in ports)]:
                subprocess.run([binary, "cert", *request, "--certs-dir=certs"], cwd=folder, capture_output=True, check=True)
            common += ["--certs-dir=certs", "--join=" + ",".join(f"127.0.0.1:{port + 2}" for port in ports)]
        processes = []
        for port in ports:
            own = [f"--node-id=node{port}", f"--data-dir=data{port}"]
            own += [f"--pg-port={port}", f"--http-port={port + 1}", f"--port={port + 2}"]
            process = stack.enter_context(subprocess.Popen([binary, "start", *own, *common], cwd=folder))
            stack.callback(process.kill)
            processes.append(process)
        deadline = time.monotonic() + START_SECONDS_MAX
        while not all(is_healthy(port + 1) for port in ports):
            if any(process.poll() is not None for process in processes) or time.monotonic() > deadline:
                sys.exit("a node has not started")
            time.sleep(0.2)
        yield [process.pid for process in processes]


def measure(options: argparse.Namespace, count: int) -> float:
    statements, middle = list(itertools.islice(migrations(), options.statements)), options.statements // 2
    psql = ["psql", "-Xq", "-v", "ON_ERROR_STOP=1", f"host=127.0.0.1 port={options.port} user=distdb dbname=distdb"]
    with servers(options, count) as pids:
        began, halves = time.monotonic(), []
        for half in (statements[:middle], statements[middle:]):
            before = cpu_seconds(*pids)
            subprocess.run(psql, input=";\n".join(half), text=True, check=True)
            halves.append(cpu_seconds(*pids) - before)
        elapsed = time.monotonic() - began
    name = "1 node" if count == 1 else f"{count} nodes"
    print(f"{name}: {sum(halves):.2f} s of CPU (halves: {halves[0]:.2f} and {halves[1]:.2f}) in {elapsed:.1f} s", flush=True)
    return sum(halves)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path, help="the program distdb")
    parser.add_argument("--statements", type=int, default=2500, help="at least 100")
    parser.add_argument("--cores", type=int, default=1, help="of each node")
    parser.add_argument("--port", type=int, default=15700, help="the first of 100 ports")
    options = parser.parse_args()
    if options.statements < 100:
        parser.error("the CPU time of fewer than 100 statements is too short to measure")
    single, cluster = measure(options, 1), measure(options, 3)
    print(f"ratio: {cluster / single:.1f}")


if __name__ == "__main__":
    main()
