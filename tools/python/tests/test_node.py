"""One node: SQL, records, credentials and failures. The program distdb must be on PATH."""

import datetime
import math
import socket
import subprocess
import sys
import threading
from decimal import Decimal

import pytest
from distdb import Client, Config, Driver, Error, Node
from distdb.errors import wait_until
from distdb.process import are_free

AWKWARD = "a\"b'; DROP TABLE t; --/?#%2F +é"


def small(folder, **more):
    return Config(data_dir=folder / "data", cores=1, memory="256MiB", **more)


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    with Client(small(tmp_path_factory.mktemp("node"))) as client:
        yield client


def test_names_and_values_stay_text(client):
    client.create_table(AWKWARD, {"id": "int PRIMARY KEY", AWKWARD: "text"})
    client.create_index(f"by {AWKWARD}", AWKWARD, [AWKWARD], "HASH")
    client.insert(AWKWARD, {"id": 1, AWKWARD: AWKWARD})
    client.insert(("public", AWKWARD), {"id": 2, AWKWARD: None})
    assert client.select(AWKWARD, ["id"], {AWKWARD: AWKWARD}) == [{"id": 1}]
    assert client.update(AWKWARD, {"id": 0}, {AWKWARD: None}).row_count == 1
    assert client.select(AWKWARD, order_by=["id"], limit=1) == [{"id": 0, AWKWARD: None}]
    with pytest.raises(Error, match="23505") as refusal:
        client.insert(AWKWARD, {"id": 1})
    assert (refusal.value.effect, refusal.value.is_retryable) == ("not_done", False)
    assert client.delete(AWKWARD, {"id": 1}).row_count == 1
    client.drop_table(AWKWARD)
    with pytest.raises(Error, match="42P01"):
        client.select(AWKWARD)


def test_values_come_back_as_they_were_sent(client):
    values = [2**63 - 1, Decimal("1.10"), [b"\0\xff", None], -math.inf, {"a": [1, None]}]
    text = "SELECT $1::bigint, $2::numeric(5, 2), $3::bytea[], $4::float8, $5::jsonb"
    assert client.execute(text, values).rows == [values]
    times = [datetime.date(2024, 3, 1), datetime.timedelta(microseconds=-1)]
    assert client.execute("SELECT $1::date + $2::interval", times).rows == [["2024-02-29 23:59:59.999999"]]
    assert client.query("SELECT 1 a, 2 a, 3 a_") == [{"a": 1, "a__": 2, "a_": 3}]
    escaped = client.execute(r"SET bytea_output = escape; SELECT 'abcd'::bytea, '\x5c7800ff'::bytea")
    assert escaped.rows == [[b"abcd", b"\\x\0\xff"]]
    assert [it["severity"] for it in client.execute("DROP TABLE IF EXISTS missing").notices] == ["NOTICE"]


def test_records_are_paged_and_locked(client):
    records = client.records()
    records.put(AWKWARD, AWKWARD, clustering_key="..")
    assert [it.value for it in records.get(AWKWARD, clustering_key="..")] == [AWKWARD]
    assert records.get(AWKWARD) == []
    client.execute("INSERT INTO kv.records SELECT 'n', n::text::bytea, 'v' FROM generate_series(1000, 3500) n")
    assert records.get_range("n", "1001", "3499") == [(str(n), "v") for n in range(1001, 3500)]
    first, second = records.begin_transaction(), records.begin_transaction(lock_timeout_ms=0)
    assert records.get_for_update("seat", tx_id=first) == []
    with pytest.raises(Error, match="55P03"):
        records.get_for_update("seat", tx_id=second)
    records.put("seat", "Ann", tx_id=first)
    assert records.get("seat", tx_id=first)[0].value == "Ann"
    records.commit_transaction(first)
    records.abort_transaction(second)
    assert records.get("seat")[0].value == "Ann"
    with pytest.raises(Error, match="42P01"):
        client.records("missing").get("seat")


def test_rows_by_primary_key(client):
    client.execute("CREATE TABLE visits (who text, n int, fee numeric CHECK (fee > 0), PRIMARY KEY (who, n))")
    visits, key = client.table("visits"), (AWKWARD, 1)
    visits.put(key, {"fee": Decimal("1.50")})
    row = {"who": AWKWARD, "n": 1, "fee": "1.50"}
    with pytest.raises(Error, match="23514"):
        visits.put(key, {"fee": 0})
    assert (visits.get(key), list(visits.scan())) == (row, [row])
    visits.delete(key)
    assert visits.get(key) is None


def test_the_bounds_of_a_scan_hold_over_pages(client):
    client.execute("CREATE SCHEMA s; CREATE TABLE s.t (a bytea, n int, PRIMARY KEY (a, n))")
    client.execute("INSERT INTO s.t SELECT 'a', generate_series(1, 1100); INSERT INTO s.t VALUES ('b', 7)")
    table = client.table(("s", "t"))
    assert [row["n"] for row in table.scan(offset=5, limit=1010)] == list(range(6, 1016))
    assert [row["n"] for row in table.scan(b"a", start=7, end=8)] == [7, 8]
    assert [row["n"] for row in table.scan(start=b"b")] == [7]


def test_none_is_not_the_key_null(client):
    client.execute("CREATE TABLE words (w text PRIMARY KEY); INSERT INTO words VALUES ('null')")
    with pytest.raises(Error, match="22023"):
        client.table("words").delete(None)
    assert client.table("words").get("null")


def test_a_user_name_means_its_role_without_passwords(tmp_path):
    with Node(small(tmp_path)) as node:
        Client(node).execute("CREATE TABLE t AS SELECT 7 a; CREATE USER app PASSWORD 'pw'")
        for options, expected in [({}, "42501"), ({"password": "pw"}, "42501"), ({"password": "x"}, "28P01")]:
            with pytest.raises(Error, match=expected):
                Client(node.url, user="app", **options).select("t")
        assert Client(node.url, user="other").select("t") == [{"a": 7}]


def test_credentials_tls_and_a_restart(tmp_path):
    (tmp_path / "secret").write_text("sésame\n")
    node = Node(small(tmp_path, password_file=tmp_path / "secret"))
    with Client(node) as early, node:
        early.execute("CREATE TABLE t AS SELECT 7 a")
        https, cafile = node.url.replace("http", "https"), str(node.data_dir / "tls/server.crt")
        for url, options, expected in [
            (node.url, {}, "28000"),
            (node.url, {"password": "x"}, "28P01"),
            (https, {}, "cafile"),
            (f"{https}x", {}, "22023"),
        ]:
            with pytest.raises(Error, match=expected):
                Client(url, **options).select("t")
        client = Client(https, password="sésame", cafile=cafile)
        assert client.select("t") == [{"a": 7}]
        node.stop(wait=False)
        node.start()
        assert client.select("t") == [{"a": 7}]
    with pytest.raises(Error, match="need TLS"):
        Client("http://db.invalid", password="sésame")


def test_a_write_without_an_answer_is_unknown_and_is_not_repeated():
    with socket.create_server(("127.0.0.1", 0)) as server:
        closer = threading.Thread(target=lambda: server.accept()[0].recv(1000))
        closer.start()
        url = f"http://127.0.0.1:{server.getsockname()[1]}"
        driver = Driver([url, f"{url}/"], timeout=30)
        with pytest.raises(Error, match="08006") as lost:
            driver.put("ann", "k", "v")
        closer.join()
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()
    with pytest.raises(Error, match="08001") as refused:
        driver.put("ann", "k", "v")
    assert (lost.value.effect, refused.value.effect) == ("unknown", "not_done")


def test_a_failed_start_says_why(tmp_path, monkeypatch):
    with pytest.raises(Error, match="(?s)status 78.*--memory"):
        Client(Config(data_dir=tmp_path / "data", memory="much"))
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(Error, match="not on PATH"):
        Client(small(tmp_path))


def test_a_node_ends_when_its_interpreter_is_killed(tmp_path):
    code = "import distdb; print(distdb.Node(distdb.Config(cores=1)).start().pg_port, flush=True); input()"
    with subprocess.Popen(
        [sys.executable, "-c", code], cwd=tmp_path, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as it:
        port = int(it.stdout.readline())
        assert not are_free(port, 1)
        it.kill()
    wait_until("the node has ended", lambda: are_free(port, 1))
