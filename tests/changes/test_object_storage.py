"""Backups in object storage and in encrypted directories. Every command gets an endpoint on loopback."""

import calendar
import re
import ssl
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from email.utils import formatdate
from html import escape
from pathlib import Path
from urllib.parse import quote_plus

from object_storage import ACCESS_KEY, BUCKET, LOCK_HEADER, SECRET_KEY, Proxy, Reply, Request, Weed, content_md5, error
from servers import HOST, PATIENCE_SECONDS, Node, Process, Servers, main
from test_follow import Backup, check_small_backup, make_small_backup, stop

KEY = "0123456789abcdef" * 4
TOKEN = "session/token+1"
CONTENT = "SELECT count(*), md5(string_agg(body, '' ORDER BY id)) FROM {}"
FIXTURE = Path(__file__).resolve().parent.parent / "formats/backups/encrypted-1.tar.xz"


class Place:
    """A prefix in the bucket, which commands reach through the proxy."""

    def __init__(self, servers: Servers, node: Node, proxy: Proxy, prefix: str) -> None:
        self.servers, self.node, self.proxy, self.weed = servers, node, proxy, proxy.weed
        self.prefix, self.url = f"{prefix}/", f"s3://{self.weed.bucket}/{prefix}"
        self.env = {**self.weed.environment(), "AWS_ENDPOINT_URL_S3": proxy.url}

    def run(self, *arguments: str | int | Path, fails: bool = False, env: dict[str, str] | None = None) -> str:
        said = self.servers.distdb(*arguments, env=self.env | (env or {}), fails=fails)
        assert not any(secret in said for secret in [ACCESS_KEY, SECRET_KEY, KEY, TOKEN, "X-Amz-"]), said
        return said

    def backup(self, *flags: str | int | Path, fails: bool = False, env: dict[str, str] | None = None) -> str:
        return self.run("backup", self.url, "--http-port", self.node.http_port, *flags, fails=fails, env=env)

    def scrub(self, fails: bool = False, env: dict[str, str] | None = None) -> str:
        return self.run("scrub", "--data-dir", self.url, fails=fails, env=env)

    def keys(self, start: str = "") -> list[str]:
        return self.weed.keys(self.prefix + start)

    def change_all(self) -> None:
        self.node.sql("UPDATE large SET body = repeat(md5(body), 16)")

    def unused_chunks(self) -> set[str]:
        self.proxy.requests.clear()
        self.scrub()
        return set(self.keys("data/")) - {request.key for request in self.proxy.requests}


def says(said: str, *words: str) -> None:
    assert all(word in said for word in words), f"{words} are not all in:\n{said}"


def counts(said: str) -> tuple[int, int]:
    """The chunks that a backup has written, and those that it has reused."""
    ((written, reused),) = re.findall(r"(\d+) chunks; (\d+) chunks linked", said)
    return int(written), int(reused)


def round_trip(place: Place) -> None:
    servers, node, together = place.servers, place.node, threading.Barrier(4, timeout=PATIENCE_SECONDS)
    turns = iter(range(together.parties))

    def in_flight(request: Request) -> Reply:
        if request.kind == "PUT" and "/data/" in request.key and next(turns, None) is not None:
            together.wait()
        return request.forward()

    place.proxy.answer = in_flight
    says(place.scrub(fails=True), "no complete backup")
    first, (written, reused) = node.sql(CONTENT.format("large")), counts(place.backup())
    assert written > 8 and reused == 0 and not together.broken
    node.sql("UPDATE large SET body = upper(body) WHERE id = 500")
    again, reused = counts(place.backup())
    assert 1 <= again <= 2 and again + reused == written, (written, again, reused)

    target, data = servers.node(), servers.folder / "restored"
    place.run("restore", place.url + "/", "--http-port", target.http_port)
    assert target.sql(CONTENT.format("large")) == node.sql(CONTENT.format("large")) != first
    older = f"s3://{BUCKET}/{place.keys('backup-')[0]}"
    place.run("restore", older, "--http-port", target.http_port, "--table", "large", "--as", "older")
    place.run("restore", older, "--http-port", target.http_port, "--database", "distdb", "--as", "older")
    assert target.sql(CONTENT.format("older")) == target.sql(CONTENT.format("large"), "older") == first
    target.kill()
    place.run("restore", older, "--data-dir", data)
    assert restored_node(servers, data).sql(CONTENT.format("large")) == first


def restored_node(servers: Servers, data: Path) -> Node:
    return servers.node(data=data, cores=len(list(data.glob("shard_*"))))


def encryption(place: Place) -> None:
    plain, key_file = Place(place.servers, place.node, place.proxy, "plain"), place.servers.folder / "key"
    key_file.write_text(KEY + "\n")
    plain.backup()
    place.backup("--key-file", key_file)
    for readable, where in [(True, plain), (False, place)]:
        assert any(b"large" in where.weed.get(key) for key in where.keys("")) == readable
    assert not {key[-64:] for key in plain.keys("data/")} & {key[-64:] for key in place.keys("data/")}
    refusals = [(place, None, "no key is given"), (place, "f" * 64, "another key"), (plain, KEY, "is not encrypted")]
    refusals += [(plain, "", "64 hexadecimal"), (place, "passphrase", "64 hexadecimal")]
    # The second time, the label is lost.
    for _ in range(2):
        before = plain.keys() + place.keys()
        for where, key, words in refusals:
            env = {} if key is None else {"DISTDB_BACKUP_KEY": key}
            says(where.backup("--keep", 1, fails=True, env=env), words)
            says(where.run("restore", where.url, "--data-dir", "none", fails=True, env=env), words)
        assert plain.keys() + place.keys() == before and not (place.servers.folder / "none").exists()
        for where in [plain, place]:
            where.weed.delete(where.prefix + "STORE")
    place.env["DISTDB_BACKUP_KEY"] = KEY
    assert counts(place.backup())[0] <= 1
    older, newer = place.keys("backup-")
    for other, words in [(older, "authentication tag"), (plain.keys("backup-")[0], "is not encrypted")]:
        place.weed.put(newer, place.weed.get(other))
        says(place.scrub(fails=True), newer, words)


def damage(place: Place) -> None:
    weed, target, data = place.weed, place.servers.node(), place.servers.folder / "damaged"
    encrypted = Place(place.servers, place.node, place.proxy, "damaged-encrypted")
    encrypted.env["DISTDB_BACKUP_KEY"] = KEY
    kinds = [[], ["--table", "large"], ["--database", "distdb", "--as", "copy"]]
    for where in [place, encrypted]:
        where.backup()
        where.proxy.requests.clear()
        where.run("restore", where.url, "--http-port", target.http_port, "--table", "large")
        target.sql("DROP TABLE large")
        # The catalog is read first.
        _, *chunks = dict.fromkeys(it.key for it in where.proxy.requests if "/data/" in it.key)
        for key in [chunks[-1], where.keys("backup-")[0]]:
            whole = weed.get(key)
            # Each kind of restore meets another kind of damage in each round.
            kinds.append(kinds.pop(0))
            changes = [whole[:-2] + bytes([whole[-2] ^ 1]) + whole[-1:], whole[:-9], None]
            for changed, flags in zip(changes, kinds, strict=True):
                weed.put(key, changed) if changed else weed.delete(key)
                words = key if changed or key in chunks else "no complete backup"
                says(where.run("restore", where.url, "--http-port", target.http_port, *flags, fails=True), words)
            says(where.scrub(fails=True), words)
            says(where.run("restore", where.url, "--data-dir", data, fails=True), words)
            weed.put(key, whole)
        assert not list(data.glob("*")) and target.value("SELECT to_regclass('large')") is None
        assert not target.sql("SELECT 1 FROM pg_database WHERE datname = 'copy'")
        weed.delete(chunks[0])
        weed.put(chunks[1], b"rot")
        says(where.backup("--keep", 1), chunks[0], chunks[1], "The new backup is intact")
        assert not where.unused_chunks()
    target.kill()


def list_like_amazon(request: Request) -> Reply:
    """An empty page, and then pages of two keys, which are encoded as in a form and have elements that SeaweedFS omits."""
    if request.kind != "LIST":
        return request.forward()
    assert request.query.pop("encoding-type") == "url"
    first, token = "1/+&=", request.query.get("continuation-token")
    if token is None:
        page = f"<IsTruncated>true</IsTruncated><NextContinuationToken>{escape(first)}</NextContinuationToken>"
    else:
        if token == first:
            del request.query["continuation-token"]
        page = request.sign_again({"max-keys": "2"}).body.decode().split("<ListBucketResult")[1].split(">", 1)[1]
        page = re.sub("(<Key>|<Prefix>)([^<]*)", lambda it: it[1] + quote_plus(it[2], "/"), page)
        more = "<ChecksumAlgorithm>CRC64NVME</ChecksumAlgorithm>"
        more += "<RestoreStatus><IsRestoreInProgress>false</IsRestoreInProgress></RestoreStatus>"
        page = page.replace("</Key>", f"</Key>{more}").replace("</ListBucketResult>", "<EncodingType>url</EncodingType>")
    root = '<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">'
    return Reply(200, f'<?xml version="1.0" encoding="UTF-8"?>\n{root}{page}</ListBucketResult>'.encode())


def keep_with_short_pages(place: Place) -> None:
    strangers = [place.prefix + name for name in ["notes", "backup-mine", "data/mine", "running/mine"]]
    others = [Place(place.servers, place.node, place.proxy, place.prefix[:-1] + end) for end in ["2", "/inner"]]
    for key in strangers:
        place.weed.put(key, b"mine")
    for other in others:
        other.backup()
    place.proxy.answer = list_like_amazon
    for number in range(3):
        place.change_all()
        assert ("removed" in place.backup("--keep", 2)) == (number == 2)
    assert any("continuation-token" in request.query for request in place.proxy.requests)
    assert len(place.keys("backup-2")) == 2 and place.unused_chunks() == {place.prefix + "data/mine"}
    assert set(strangers) < set(place.keys()) and not any(other.unused_chunks() for other in others)

    # A manifest that cannot be read may be repaired, so its chunks stay.
    manifest = place.keys("backup-2")[-1]
    whole = place.weed.get(manifest)
    place.weed.put(manifest, b"rot")
    place.change_all()
    says(place.backup("--keep", 2), "No chunks are deleted")
    place.weed.put(manifest, whole)
    place.scrub()


def another_source(place: Place) -> None:
    real = place.node
    place.backup()
    keys, place.node = place.keys(), place.servers.node()
    (source,) = re.findall(r"of the source (\w+)", place.backup("--keep", 1, fails=True))
    says(place.backup("--follow", fails=True), source, "--start-over")
    assert place.keys() == keys
    place.backup("--keep", 1, "--start-over")
    says(place.backup("--keep", 1), "removed", "--keep leaves")
    restore = ["restore", place.url, "--http-port", str(place.node.http_port)]
    says(place.run(*restore, fails=True), source, "--source")
    place.run(*restore, "--source", source)
    assert place.node.sql(CONTENT.format("large")) == real.sql(CONTENT.format("large"))
    place.node.kill()


@contextmanager
def held_before(place: Place, part: str) -> Iterator[Process]:
    """A backup whose first object with `part` in its key arrives after the block, unless it is killed."""
    arrived, released = threading.Event(), threading.Event()

    def hold(request: Request) -> Reply | None:
        if request.kind == "PUT" and part in request.key and not arrived.is_set():
            arrived.set()
            released.wait()
            if not process.is_running():
                return None
        return request.forward()

    place.proxy.answer = hold
    flags = ["--http-port", str(place.node.http_port), "--s3-timeout", "600"]
    process = place.servers.spawn("held", [place.servers.binary, "backup", place.url, *flags], place.env)
    process.wait_for(part, arrived.is_set)
    yield process
    released.set()


def concurrent_backups(place: Place) -> None:
    def expire_heartbeat() -> None:
        (heartbeat,) = [key for key in place.keys("running/") if key.endswith(".alive")]
        place.weed.put(heartbeat, b"1")

    place.backup()
    for seems_dead in [False, True]:
        needed = set(place.keys("data/"))
        with held_before(place, "/backup-") as held:
            if seems_dead:
                expire_heartbeat()
            place.change_all()
            says(place.backup("--keep", 1), "removed")
            assert (needed <= set(place.keys("data/"))) != seems_dead
        assert held.wait() == 0, held.output()
        assert place.scrub().count("nothing is damaged") == 2

    place.change_all()
    with held_before(place, "/backup-") as held:
        held.kill()
    expire_heartbeat()
    assert counts(place.backup("--keep", 1))[0] <= 1
    assert not place.unused_chunks() and not place.keys("running/")


def passing_faults(place: Place) -> None:
    def lose_reply(request: Request) -> None:
        request.forward()

    def cut_off(request: Request) -> Reply:
        body = request.forward().body
        return Reply(200, body[:-5], {"Content-Length": str(len(body) + 1)})

    def alter_upload(request: Request) -> Reply:
        request.body = bytes([request.body[0] ^ 1]) + request.body[1:]
        altered.append(request.forward())
        return altered[-1]

    def store_altered(request: Request) -> Reply:
        request.body += b"!"
        return request.sign_again()

    common: list[Callable[[Request], Reply | None]] = [lose_reply, cut_off, lambda _: error(503, "SlowDown")]
    common += [lambda _: error(200, "InternalError")]
    faults = {kind: list(common) for kind in ["GET", "PUT", "LIST", "DELETE"]}
    faults["PUT"] += [alter_upload, lambda _: error(400, "RequestTimeout"), lambda _: error(500, "InternalError")]
    faults["PUT"] += [lambda _: error(409, "OperationAborted"), lambda _: error(409, "ConditionalRequestConflict")]
    faults["PUT"] += [store_altered]
    faults["DELETE"] += [lambda _: error(307, "TemporaryRedirect"), lambda _: error(400, "ThrottlingException")]
    faults["GET"] += [lambda _: Reply(502, b"<html>"), lambda _: Reply(429)]
    faults["LIST"] += [lambda it: Reply(200, it.forward().body.split(b"<Contents>")[0][:-1])]
    lock, hit, altered = threading.Lock(), set[tuple[str, str]](), list[Reply]()

    def inject(request: Request) -> Reply | None:
        # Every second attempt gets through.
        with lock:
            hit.symmetric_difference_update({(request.kind, request.key)})
            fault = faults[request.kind].pop() if faults[request.kind] and (request.kind, request.key) in hit else None
        return fault(request) if fault else request.forward()

    place.backup()
    place.change_all()
    place.proxy.answer = inject
    place.backup("--keep", 1)
    assert not any(faults.values()) and not place.unused_chunks()
    assert b"BadDigest" in altered[0].body

    def an_hour_ahead(request: Request) -> Reply:
        now, signed = time.time() + 3600, calendar.timegm(time.strptime(request.query["X-Amz-Date"], "%Y%m%dT%H%M%SZ"))
        assert request.query["X-Amz-Security-Token"] == TOKEN and "/eu-west-3/" in request.query["X-Amz-Credential"]
        if abs(now - signed) > 900:
            return error(403, "AccessDenied", "Request has expired", {"Date": formatdate(now, usegmt=True)})
        return request.sign_again()

    place.proxy.answer = an_hour_ahead
    place.scrub(env={"AWS_SESSION_TOKEN": TOKEN, "AWS_DEFAULT_REGION": "eu-west-3"})


def lasting_faults(place: Place) -> None:
    proxy, ended = place.proxy, threading.Event()
    says(place.backup(fails=True, env={"AWS_SECRET_ACCESS_KEY": "wrong"}), "403", "AWS_SECRET_ACCESS_KEY")
    says(place.backup(fails=True, env={"AWS_ACCESS_KEY_ID": ""}), "AWS_ACCESS_KEY_ID is not set")
    says(place.run("scrub", "--data-dir", "s3://absent/x", fails=True), "NoSuchBucket")
    for url in ["s3://", "s3://backups/a/../b", "s3://backups/a//b", f"s3://id:{KEY}@backups", "ftp://backups/a"]:
        says(place.run("backup", url, "--http-port", place.node.http_port, fails=True), "s3://BUCKET/PREFIX")
    says(place.run("scrub", "--data-dir", f"s3://{BUCKET}/{'ü' * 384}", fails=True), "fewer than 768 bytes")

    def silence(_: Request) -> None:
        ended.wait()

    endless = b"""<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><IsTruncated>true</IsTruncated>
        <NextContinuationToken>same</NextContinuationToken></ListBucketResult>"""
    no_token = endless.replace(b"<NextContinuationToken>same</NextContinuationToken>", b"")
    cases: list[tuple[Callable[[Request], Reply | None], int, str]] = [
        (lambda _: error(503, "SlowDown"), 3, "attempt 3"),
        (lambda _: error(301, "PermanentRedirect", "", {"x-amz-bucket-region": "eu-west-3"}), 1, "region, eu-west-3"),
        (lambda _: Reply(307, b"", {"Location": f"{proxy.url}/elsewhere"}), 1, "Redirects are not followed"),
        (lambda it: error(400, "ExpiredToken", f"{it.target} of {ACCESS_KEY} with {TOKEN}"), 1, "AWS_SESSION_TOKEN"),
        (lambda _: error(307, "TemporaryRedirect"), 3, "Redirects are not followed"),
        (lambda _: error(400, "TokenRefreshRequired"), 1, "Renew the temporary credentials"),
        (lambda _: error(403, "AccessDenied"), 1, "Without s3:ListBucket"),
        (lambda _: error(403, "InvalidObjectState"), 1, "is archived"),
        (lambda _: Reply(404, b"<html>"), 1, "HTTP 404"),
        (lambda it: Reply(200, endless) if it.kind == "LIST" else error(404, "NoSuchKey"), 3, "does not end"),
        (lambda it: Reply(200, no_token) if it.kind == "LIST" else error(404, "NoSuchKey"), 4, "not a list"),
    ]
    for proxy.answer, requests, words in cases:
        proxy.requests.clear()
        says(place.backup(fails=True, env={"AWS_MAX_ATTEMPTS": "3", "AWS_SESSION_TOKEN": TOKEN}), words)
        assert len(proxy.requests) == requests, words
    proxy.answer = silence
    says(place.backup("--s3-timeout", 1, fails=True, env={"AWS_MAX_ATTEMPTS": "1"}), "timed out")
    ended.set()
    assert not place.keys()


def tls(place: Place) -> None:
    certs, context = place.servers.folder / "certs", ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    place.servers.distdb("cert", "init", "--certs-dir", certs)
    place.servers.distdb("cert", "node", "--certs-dir", certs, "--node-id", "proxy", "--host", HOST)
    context.load_cert_chain(certs / "node-proxy.crt", certs / "node-proxy.key")
    with Proxy(place.weed, place.servers.ports(), context) as proxy:
        place.env["AWS_ENDPOINT_URL_S3"] = proxy.url
        says(place.backup(fails=True), "AWS_CA_BUNDLE")
        assert not proxy.requests
        place.backup(env={"AWS_CA_BUNDLE": str(certs / "ca.crt")})


def follow(place: Place) -> None:
    node, proxy, backup = place.node, place.proxy, Backup(place.servers, place.url, place.env)
    place.env["DISTDB_BACKUP_KEY"] = KEY
    check_small_backup(backup, make_small_backup(node, backup))
    keys = place.keys("changes/")
    assert not any(b"distdb-changes" in place.weed.get(key) for key in keys)
    place.weed.delete(keys[-2])
    backup.refuses("is missing")

    # The chain's first request arrives once more. Its head knows none of the changes since the full backup.
    next(it for it in proxy.requests if it.kind == "PUT" and it.key.endswith("/HEAD")).forward()
    deleting, released = threading.Event(), threading.Event()

    def hold_deletes(request: Request) -> Reply:
        if request.kind == "DELETE" and "/changes/" in request.key:
            deleting.set()
            released.wait(PATIENCE_SECONDS)
        return request.forward()

    proxy.answer = hold_deletes
    follower = backup.follow(node, "--keep", 1, "--s3-timeout", 600, until="the backup has a gap")
    follower.wait_for("--keep", deleting.is_set)
    position = node.value("INSERT INTO t VALUES (9); SELECT distdb_stream_position()::text")
    is_saved = f"SELECT bool_or(confirmed_flush_lsn > '{position}') FROM pg_replication_slots"
    follower.wait_for("changes were saved during --keep", lambda: node.value(is_saved))
    released.set()
    follower.wait_for_output("following with slot")
    stop(follower)
    assert not set(keys) & set(place.keys("changes/"))
    assert backup.restore().sql("SELECT id FROM t ORDER BY 1") == [(2,), (9,)]

    # A later backup with --keep overtakes one that has written its marker, and one that has only its snapshot.
    for part in ["/backup-", "/running/"]:
        with held_before(place, part) as held:
            node.sql("UPDATE t SET v = v + 1")
            stop(backup.follow(node))
            place.backup("--keep", 1)
        assert held.wait() == 0, held.output()
        place.scrub()


def object_lock(place: Place) -> None:
    """`ends` holds the locks that the test lets be shorter than the bucket's."""
    weed, ends = place.weed, dict[str, float | None]()

    def like_amazon(request: Request) -> Reply:
        if request.kind == "PUT" and not content_md5(request.body).items() <= request.headers.items():
            return error(400, "InvalidRequest", "Content-MD5 is required with Object Lock")
        reply = request.forward()
        if request.key in ends:
            reply.headers.clear()
            if hours := ends[request.key]:
                reply.headers[LOCK_HEADER] = time.strftime("%FT%T.000Z", time.gmtime(time.time() + hours * 3600))
        return reply

    place.proxy.answer = like_amazon
    written, _ = counts(place.backup())
    assert counts(place.backup()) == (0, written)
    # More than half of the two days is left, less than half, nothing, or the chunk is older than the bucket's rule.
    chunks = place.keys("data/")
    ends.update(zip(chunks, [30, 18, -1, None], strict=False))
    assert counts(place.backup("--keep", 1)) == (3, written - 3)
    assert set(chunks) - set(place.keys("data/")) == set(chunks[1:4]) and len(place.keys("backup-")) == 1
    assert not place.unused_chunks() and not place.keys("running/")
    # The lock has held: --keep has only hidden the chunk.
    versions = weed.succeed("GET", "", query={"versions": "", "prefix": chunks[1]}).decode()
    (version,) = re.findall("<Version>.*?<VersionId>([^<]*)", versions, re.DOTALL)
    assert weed.request("DELETE", chunks[1], query={"versionId": version}).status == 403

    node, backup = place.servers.node(), Backup(place.servers, f"s3://{weed.bucket}/follow", place.env)
    backup.data = place.servers.folder / "replayed-locked"
    check_small_backup(backup, make_small_backup(node, backup))
    changes = weed.keys("follow/changes/")
    backup.command("backup", "--http-port", node.http_port, "--keep", 1)
    assert len(weed.keys("follow/changes/")) == 1 < len(changes)
    node.sql("INSERT INTO t VALUES (7)")
    stop(backup.follow(node))
    assert backup.restore().sql("SELECT id FROM t ORDER BY 1") == [(2,), (7,)]


def bucket(servers: Servers) -> None:
    """The cases share the servers, which take seconds to start."""
    weed = servers.cleanup.enter_context(Weed(servers.folder / "weed", [servers.ports() for _ in range(8)]))
    node = servers.node()
    node.sql("CREATE TABLE large (id int PRIMARY KEY, body text)")
    node.sql("INSERT INTO large SELECT n, repeat(md5(n::text), 16) FROM generate_series(1, 1000) n; ANALYZE")
    for case in [
        round_trip,
        encryption,
        damage,
        keep_with_short_pages,
        another_source,
        concurrent_backups,
        passing_faults,
        lasting_faults,
        tls,
        follow,
    ]:
        with Proxy(weed, servers.ports()) as proxy:
            case(Place(servers, node, proxy, f"a b+ü/{case.__name__}"))
    with Proxy(weed.locked_bucket(), servers.ports()) as proxy:
        object_lock(Place(servers, node, proxy, "full"))


def encrypted_directory(servers: Servers) -> None:
    """The fixture has the tables of setup.sql beside it."""
    env, place, node = {"DISTDB_BACKUP_KEY": KEY}, servers.folder / "backups", servers.node()
    servers.run(["tar", "-xf", FIXTURE])
    says(servers.distdb("scrub", "--data-dir", place, fails=True), "no key is given")
    servers.distdb("restore", place, "--http-port", node.http_port, env=env)
    assert node.value("SELECT count(*) FROM large") == 100
    assert node.value("SELECT id FROM app.ranged WHERE name = 'name 7'") == 7
    says(servers.distdb("backup", place, "--http-port", node.http_port, fails=True), "no key is given")
    again = ["backup", str(place), "--http-port", str(node.http_port), "--keep", "1"]
    says(servers.distdb(*again, env=env, fails=True), "records no source", "--start-over")
    assert counts(servers.distdb(*again, "--start-over", env=env))[1] > 0
    _, backup = sorted(place.glob("backup-*"))
    says(servers.distdb("scrub", "--data-dir", backup, env=env), "nothing is damaged")
    assert backup.stat().st_mode & 0o777 == 0o600

    servers.distdb("backup", "plain", "--http-port", node.http_port)
    for command in ["backup", "restore"]:
        says(servers.distdb(command, "plain", "--http-port", node.http_port, env=env, fails=True), "is not encrypted")


if __name__ == "__main__":
    sys.exit(main([bucket, encrypted_directory]))
