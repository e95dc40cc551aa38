"""Where the commands for object storage get their credentials, and how they renew them.

Every command gets mocks on loopback in place of the instance metadata service, STS and SSO.
"""

import hashlib
import itertools
import json
import sys
import threading
from collections.abc import Callable
from pathlib import Path

from credential_services import CONTAINER_TOKEN, SSO_TOKEN, WEB_TOKEN, Authority
from object_storage import Proxy, Reply, Request, Weed, error
from servers import HOST, Node, Servers, main
from test_follow import Backup, stop
from test_object_storage import Place, says

ROLE = "arn:aws:iam::123456789012:role/"
Variables = dict[str, str]


class Machine:
    """A home directory without credentials, and the services around it."""

    def __init__(self, servers: Servers, node: Node, weed: Weed, name: str) -> None:
        self.authority, self.home = Authority(), servers.folder / name
        self.bucket, self.services = (servers.cleanup.enter_context(Proxy(weed, servers.ports())) for _ in range(2))
        self.bucket.answer, self.services.answer = self.authority.guard, self.authority.answer
        self.place, url = Place(servers, node, self.bucket, name), self.services.url
        self.place.env = {"HOME": str(self.home), "AWS_ENDPOINT_URL": self.bucket.url}
        self.place.env |= {"AWS_EC2_METADATA_SERVICE_ENDPOINT": f"{url}/", "AWS_METADATA_SERVICE_TIMEOUT": "60"}
        self.place.env |= {"AWS_ENDPOINT_URL_STS": f"{url}/sts", "AWS_SSO_ENDPOINT": f"{url}/sso"}
        self.instance = {"AWS_EC2_METADATA_DISABLED": "false"}
        self.container = {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{url}/container"}
        self.container["AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"] = str(self.write("pod", CONTAINER_TOKEN))
        self.web = {"AWS_ROLE_ARN": f"{ROLE}pod", "AWS_WEB_IDENTITY_TOKEN_FILE": str(self.write("web", WEB_TOKEN))}
        script = f'import urllib.request as r; print(r.urlopen("{url}/process").read().decode())'
        self.process = f"credential_process = '{sys.executable}' '{self.write('a process.py', script)}'\n"

    def write(self, name: str, text: str) -> Path:
        path, draft = self.home / ".aws" / name, self.home / f"draft-{threading.get_ident()}"
        path.parent.mkdir(parents=True, exist_ok=True)
        draft.write_text(text)
        return draft.replace(path)

    def keys(self, origin: str) -> str:
        return self.authority.issue(origin).properties()

    def run(self, env: Variables, *flags: str | int, fails: bool = False) -> str:
        """A command that only lists the place, and finds it empty unless it fails before."""
        self.authority.used.clear()
        self.services.requests.clear()
        said = self.place.run("scrub", "--data-dir", self.place.url, *flags, fails=True, env=env)
        assert ("no complete backup" not in said) == fails and "secret-" not in said, said
        return said

    def origin(self, env: Variables) -> str:
        self.run(env)
        (origin,) = {issued.origin for issued in self.authority.used}
        return origin


def order_of_the_chain(machine: Machine) -> None:
    machine.write("credentials", f"[work]\n{machine.keys('file')}")
    machine.write("config", f"[profile work]\n{machine.process}[profile run]\n{machine.process}[profile bare]\n")
    keys, roles = machine.authority.issue("variables").variables(), machine.container | machine.instance
    for env, origin, requests in [
        (keys | {"AWS_PROFILE": "work"} | machine.web | roles, "variables", 0),
        (keys | {"AWS_PROFILE": "absent"}, "variables", 0),
        ({"AWS_ACCESS_KEY_ID": "", "AWS_PROFILE": "work"} | machine.web | roles, "file", 0),
        ({"AWS_DEFAULT_PROFILE": "work"} | roles, "file", 0),
        ({"AWS_PROFILE": "run", "AWS_DEFAULT_PROFILE": "work"} | machine.web | roles, "process", 1),
        ({"AWS_PROFILE": "bare"} | machine.web | roles, "web as pod", 1),
        (roles | {"AWS_CONTAINER_AUTHORIZATION_TOKEN": "secret-that-is-old"}, "container", 1),
        # No proxy may see these.
        (machine.instance | dict.fromkeys(["HTTP_PROXY", "ALL_PROXY"], machine.bucket.url), "instance", 3),
    ]:
        assert (machine.origin(env), len(machine.services.requests)) == (origin, requests)
    machine.write("credentials", f"[default]\n{machine.keys('default')}")
    assert machine.origin(roles) == "default"
    other = machine.write("other", f"[default]\n{machine.keys('other')}")
    assert machine.origin({"AWS_SHARED_CREDENTIALS_FILE": str(other)}) == "other"


def profiles(machine: Machine) -> None:
    def role(name: str, source: str) -> str:
        return f"[profile {name}]\nrole_arn = {ROLE}{name}\n{source}\n"

    start = "https://sso.example.test/start"
    cached = {"accessToken": SSO_TOKEN, "expiresAt": "2999-01-01T00:00:00Z"}
    machine.write(f"sso/cache/{hashlib.sha1(start.encode()).hexdigest()}.json", json.dumps(cached))
    machine.write("credentials", f"[own]\n{machine.keys('file')}")
    config = [
        f"[profile run]\n{machine.process}",
        f"[profile sso]\nsso_start_url = {start}\nsso_region = eu-west-3\nsso_account_id = 1\nsso_role_name = r\n",
        role("own", "source_profile = own"),
        role("first", "source_profile = run"),
        role("pod", f"web_identity_token_file = {machine.web['AWS_WEB_IDENTITY_TOKEN_FILE']}"),
        role("beyond", "source_profile = pod"),
        role("task", "credential_source = EcsContainer"),
        role("host", "credential_source = Ec2InstanceMetadata"),
        role("second", "source_profile = first\nexternal_id = x1\nduration_seconds = 900\nregion = eu-west-3"),
    ]
    machine.write("config", "".join(config))
    for name, origin in [
        ("sso", "sso"),
        ("own", "file as own"),
        ("beyond", "web as pod as beyond"),
        ("task", "container as task"),
        ("host", "instance as host"),
        ("second", "process as first as second"),
    ]:
        assert machine.origin({"AWS_PROFILE": name} | machine.container | machine.instance) == origin
    asked = machine.services.requests[-1].query
    assert (asked["ExternalId"], asked["DurationSeconds"], asked["RoleSessionName"]) == ("x1", "900", "distdb")
    assert "/eu-west-3/" in machine.bucket.requests[-1].query["X-Amz-Credential"]

    # Without a region, a command that missed the endpoint would fail before its first request.
    right, wrong = f"endpoint_url = {machine.bucket.url}\n", f"endpoint_url = {machine.services.url}\n"
    machine.write("credentials", f"[default]\n{machine.keys('file')}")
    for text, variable in [
        (right, ""),
        (f"{wrong}services = own\n[services own]\ns3 =\n  {right}", ""),
        (f"services = own\n[services own]\ns3 =\n  {wrong}", machine.bucket.url),
    ]:
        machine.write("config", f"[default]\n{text}")
        assert machine.origin({"AWS_ENDPOINT_URL": variable}) == "file"
    machine.write("config", "[default]\ns3 =\n  addressing_style = odd\n")
    says(machine.run({}, fails=True), "ADDRESSING_STYLE is not valid")


def broken_sources(machine: Machine) -> None:
    """None of them lets the command go on as the instance."""
    work, empty = {"AWS_PROFILE": "work"}, '{"Version": 1, "AccessKeyId": "", "SecretAccessKey": ""}'
    for config, env, words in [
        ("", {"AWS_ACCESS_KEY_ID": "id"}, "AWS_SECRET_ACCESS_KEY is not set"),
        ("", {"AWS_PROFILE": "absent"}, '"absent" does not exist'),
        ("secret-without-a-name", work, "on line 2"),
        ("aws_access_key_id = id", work, "aws_secret_access_key is not set"),
        ("aws_secret_access_key = secret-3", work, '"work" has no credentials'),
        (f"role-arn = {ROLE}a\nsource_profile = other", work, '"work" has no credentials'),
        (f"login_session = {ROLE}a", work, "login_session is not supported"),
        # Even root cannot read a directory.
        ("", {"AWS_SHARED_CREDENTIALS_FILE": str(machine.home)}, "cannot read"),
        ("credential_process = echo log in first >&2 && exit 3", work, "log in first"),
        ("credential_process = echo '{\"Version\": \"secret-1\"}'", work, "failed to parse"),
        (f"credential_process = echo '{empty}'", work, "a key is empty"),
        ("credential_process = exec yes", work, "has not ended within 3 seconds"),
        (f"role_arn = {ROLE}a\nsource_profile = work", work, "in a circle"),
        (f"role_arn = {ROLE}a\nsource_profile = absent", work, '"absent" has no credentials'),
        (f"role_arn = {ROLE}a\nsource_profile = work\nmfa_serial = 1", work, "mfa_serial is not supported"),
        (f"role_arn = {ROLE}a", work, "role_arn needs"),
        ("sso_start_url = u\nsso_region = r\nsso_account_id = 1\nsso_role_name = r", work, "aws sso login"),
        ("", machine.web | {"AWS_ROLE_ARN": ""}, "AWS_ROLE_ARN is not set"),
        ("", machine.web | {"AWS_WEB_IDENTITY_TOKEN_FILE": "absent"}, "No such file"),
        ("", machine.web | {"AWS_WEB_IDENTITY_TOKEN_FILE": str(machine.write("bad", "secret-2"))}, "InvalidIdentity"),
        ("", machine.container | {"AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": str(machine.home / ".aws/bad")}, "refused"),
    ]:
        machine.write("config", f"[profile work]\n{config}\n")
        flags: list[str | int] = ["--s3-timeout", 1] if "yes" in config else []
        says(machine.run(machine.instance | env, *flags, fails=True), words)
        assert not any("/latest/" in request.target for request in machine.services.requests), words
    assert not machine.bucket.requests


def no_credentials(machine: Machine) -> None:
    ended, closed = threading.Event(), f"http://{HOST}:{machine.place.servers.ports()}"

    def silence(_: Request) -> None:
        ended.wait()

    cases: list[tuple[Callable[[Request], Reply | None], Variables, str, int]] = [
        (machine.authority.answer, {}, "AWS_EC2_METADATA_DISABLED", 0),
        (silence, machine.instance | {"AWS_EC2_METADATA_SERVICE_ENDPOINT": closed}, "refused", 0),
        (silence, machine.instance | {"AWS_METADATA_SERVICE_TIMEOUT": ""}, "timed out", 1),
        (lambda _: Reply(404), machine.instance, "not found", 1),
        (lambda _: Reply(503), machine.instance, "server error", 3),
    ]
    for machine.services.answer, env, words, requests in cases:
        says(machine.run(env, fails=True), "no credentials for object storage", words, "AWS_PROFILE")
        assert len(machine.services.requests) <= requests, words
    ended.set()


def expiry_during_a_backup(machine: Machine) -> None:
    authority, place, turns = machine.authority, machine.place, itertools.count(1)

    def expire_now_and_then(request: Request) -> Reply:
        if next(turns) % 12 == 0:
            authority.expire_all()
            # Each file is read again.
            machine.write("credentials", f"[file]\n{machine.keys('file')}")
            authority.web_token += "!"
            machine.write("web", authority.web_token)
        return authority.guard(request)

    machine.write("config", f"[profile run]\n{machine.process}")
    machine.write("credentials", f"[file]\n{machine.keys('file')}")
    machine.bucket.answer = expire_now_and_then
    for env in [{"AWS_PROFILE": "file"}, {"AWS_PROFILE": "run"}, machine.web, machine.container, machine.instance]:
        authority.used.clear()
        place.backup("--keep", 1, env=env)
        assert len({issued.id for issued in authority.used}) > 1 and any(it.is_expired for it in authority.used)


def refusals(machine: Machine) -> None:
    authority, place, services = machine.authority, machine.place, machine.services

    def refuse_uploads(reply: Reply | None) -> None:
        first, rotated = authority.issue("first"), f"[file]\n{machine.keys('next')}"

        def answer(request: Request) -> Reply | None:
            machine.write("credentials", rotated)
            return reply if request.kind == "PUT" and authority.signer(request) == first else authority.guard(request)

        machine.write("credentials", f"[file]\n{first.properties()}")
        machine.bucket.answer = answer

    # Other servers have other codes, and any may close the connection of an upload.
    for refusal in [error(403, "InvalidAccessKeyId"), None]:
        refuse_uploads(refusal)
        place.backup(env={"AWS_PROFILE": "file"})

    # The requests that are in flight share one renewal.
    def expire_once(request: Request) -> Reply:
        if "/data/" in request.key and len(services.requests) == 1:
            authority.signer(request).is_expired = True
        return authority.guard(request)

    machine.bucket.answer = expire_once
    place.backup(env=machine.container)
    assert len(services.requests) == 2

    # Nothing waits for credentials that have never worked, and a denial gets one renewal.
    cases: list[tuple[Callable[[Request], Reply | None], Variables, int, str]] = [
        (lambda _: authority.expiry, {"AWS_PROFILE": "file"}, 1, "Renew the temporary credentials"),
        (lambda _: authority.expiry, machine.container, 2, "Renew the temporary credentials"),
        (lambda _: error(403, "AccessDenied"), machine.container, 2, "the container's role"),
    ]
    for machine.bucket.answer, env, requests, words in cases:
        machine.bucket.requests.clear()
        says(machine.run(env, fails=True), words)
        assert len(machine.bucket.requests) == requests, words


def follow(machine: Machine) -> None:
    authority, place, node = machine.authority, machine.place, machine.place.node
    backup = Backup(place.servers, place.url, place.env | machine.container | machine.instance | {"AWS_MAX_ATTEMPTS": "2"})

    def save(number: int) -> None:
        position = node.value(f"INSERT INTO t VALUES ({number}); SELECT distdb_stream_position()::text")
        is_saved = f"SELECT bool_or(confirmed_flush_lsn >= '{position}') FROM pg_replication_slots"
        follower.wait_for(f"row {number} was saved", lambda: node.value(is_saved))

    authority.life_seconds = 4
    follower = backup.follow(node)
    follower.wait_for("a renewal ahead of the expiry", lambda: len({issued.id for issued in authority.used}) > 1)
    save(1)

    # Credentials that are still accepted outlast their source.
    machine.services.answer = lambda _: Reply(500)
    asked = len(machine.services.requests)
    follower.wait_for("a renewal that fails", lambda: len(machine.services.requests) > asked)
    save(2)
    assert "warning" not in follower.output()

    authority.expire_all()
    follower.wait_for_output("cannot renew the credentials")
    machine.services.answer = authority.answer
    save(3)
    stop(follower)
    assert "secret-" not in follower.output() and {issued.origin for issued in authority.used} == {"container"}
    assert backup.restore().sql("SELECT id FROM t ORDER BY 1") == [(1,), (2,), (3,)]

    # Variables never change, so there is nothing to wait for.
    follower = Backup(place.servers, place.url, place.env | authority.issue("variables").variables()).follow(node)
    authority.expire_all()
    assert follower.wait() == 1
    says(follower.output(), "ExpiredToken", "AWS_SESSION_TOKEN")


def credentials(servers: Servers) -> None:
    """The cases share the servers, which take seconds to start."""
    weed = servers.cleanup.enter_context(Weed(servers.folder / "weed", [servers.ports() for _ in range(8)]))
    node = servers.node()
    node.sql("CREATE TABLE large AS SELECT n, repeat(md5(n::text), 16) FROM generate_series(1, 500) n")
    for case in [order_of_the_chain, profiles, broken_sources, no_credentials, expiry_during_a_backup, refusals]:
        case(Machine(servers, node, weed, case.__name__))
    node.kill()
    node = servers.cluster()[0]
    node.sql("CREATE TABLE t (id int PRIMARY KEY)")
    follow(Machine(servers, node, weed, "follow"))


if __name__ == "__main__":
    sys.exit(main([credentials]))
