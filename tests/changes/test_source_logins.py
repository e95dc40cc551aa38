"""Logs in to a PostgreSQL 18 that is set up like a hosted one, through `distdb replicate` and libpq's URL parameters."""

import shutil
import socket
import sys
from collections.abc import Mapping
from pathlib import Path

from servers import HOST, Postgres, Servers, main, postgres_program

SECRET = "s3cret-of-the-source"
# The locales of the two servers differ.
ACCEPT = "--accept-differences"
RULES = """
host      all postgres  127.0.0.1/32 trust
host      all anyone    127.0.0.1/32 trust
host      all clear     127.0.0.1/32 password
host      all hashed    127.0.0.1/32 md5
host      all proven    127.0.0.1/32 scram-sha-256
hostssl   all certified 127.0.0.1/32 cert
hostssl   all encrypted 127.0.0.1/32 trust
hostnossl all plain     127.0.0.1/32 trust
"""
ROLES = ["anyone", "clear", "proven", "certified", "encrypted", "plain"]
AUTHORITY = """
[ca]
default_ca = own
[own]
database = index.txt
crlnumber = number.txt
certificate = root.crt
private_key = root.key
default_md = sha256
default_crl_days = 2
"""


class Setup:
    """A source with TLS and a role for each way to log in, and a target. The certificates are in the folder of the commands."""

    def __init__(self, servers: Servers, *settings: str) -> None:
        self.servers, self.folder = servers, servers.folder
        self.certify("root")
        self.certify("stranger")
        signed = ["-CA", "root.crt", "-CAkey", "root.key", "-addext", "basicConstraints=CA:FALSE"]
        self.certify("server", *signed, "-addext", "subjectAltName=DNS:db.example,IP:127.0.0.1")
        self.certify("certified", *signed)
        files = {"cert": "server.crt", "key": "server.key", "ca": "root.crt"}
        tls = [f"ssl_{name}_file={self.folder / file}" for name, file in files.items()]
        self.source = Postgres(servers, ["ssl=on", *tls, "log_connections=all", *settings])
        if self.source.account:
            shutil.chown(self.folder / "server.key", self.source.account["user"])
        (self.source.data / "pg_hba.conf").write_text(RULES)
        self.source.start()
        self.source.sql("; ".join(f"CREATE ROLE {role} LOGIN SUPERUSER PASSWORD '{SECRET}'" for role in ROLES))
        self.source.sql(f"SET password_encryption = md5; CREATE ROLE hashed LOGIN SUPERUSER PASSWORD '{SECRET}'")
        self.source.sql("CREATE TABLE t (id int PRIMARY KEY)")
        self.node = servers.node()
        self.address = f"{HOST}:{self.source.pg_port}"

    def openssl(self, *arguments: str) -> None:
        self.servers.run([postgres_program("openssl"), *arguments])

    def certify(self, name: str, *flags: str) -> None:
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-keyout", f"{name}.key"]
        self.openssl("req", "-x509", *key, "-subj", f"/CN={name}", "-days", "2", "-out", f"{name}.crt", *flags)

    def url(self, user: str, query: str, hosts: str | None = None) -> str:
        return f"postgresql://{user}@{hosts or self.address}/postgres?{query}"

    def check(self, url: str, env: Mapping[str, str] | None, fails: bool) -> str:
        said = self.servers.distdb("replicate", url, self.node.url(), "--check", ACCEPT, env=env, fails=fails)
        assert SECRET not in said, said
        return said

    def passes(self, user: str, query: str = "", hosts: str | None = None, env: Mapping[str, str] | None = None) -> str:
        """Returns what the source has logged meanwhile."""
        before = len(self.source.process.output())
        self.check(self.url(user, query, hosts), env, fails=False)
        return self.source.process.output()[before:]

    def fails(self, user: str, query: str, text: str, hosts: str | None = None, env: Mapping[str, str] | None = None) -> str:
        """Returns what the source has logged meanwhile."""
        before = len(self.source.process.output())
        said = self.check(self.url(user, query, hosts), env, fails=True)
        assert text in said, f"{query}: {text!r} is not in {said!r}"
        return self.source.process.output()[before:]


def a_clear_text_password_is_sent_only_over_tls(servers: Servers) -> None:
    it, clear = Setup(servers), f"clear:{SECRET}"
    for query in ["", "sslmode=allow", "sslmode=require", "sslmode=verify-full&sslrootcert=root.crt"]:
        assert "method=password" in it.passes(clear, query)
    it.passes("clear", env={"PGPASSWORD": SECRET})
    assert "authenticated" not in it.fails(clear, "sslmode=disable", "only over TLS")
    it.fails("clear:wrong", "", "password authentication failed")
    it.fails("clear", "", "requires a password")
    assert "authenticated" not in it.fails("clear", "", "that of a distdb node", env={"DISTDB_PASSWORD": SECRET})
    # A node never asks for one, so a server that does is not a target.
    as_target = servers.distdb("sql", it.url(clear, "sslmode=require"), "-c", "SELECT 1", fails=True)
    assert "not a distdb node" in as_target, as_target

    (it.folder / "passwords").write_text(f"# {SECRET}\n*:1:*:*:wrong\n{it.address}:*:clear:{SECRET}\n*:*:*:*:wrong\n")
    it.passes("clear", "passfile=passwords")
    (it.folder / "windows").write_text(f"*:*:*:clear:{SECRET}\n", encoding="utf-16", newline="\r\n")
    it.passes("clear", "passfile=windows")
    it.fails("proven", "passfile=passwords", "password authentication failed")
    it.fails("clear", "passfile=passwords", "one password", hosts=f"{it.address},{HOST}:{servers.ports()}")


def a_renewed_token_is_read_again(servers: Servers) -> None:
    it, file = Setup(servers), servers.folder / "token"
    file.write_text(SECRET)
    command = ["replicate", it.url("clear", ""), it.node.url(), ACCEPT, "--source-password-file", "token"]
    follower = servers.spawn("replicate", [servers.binary, *command])

    def wait_for_row(number: int) -> None:
        has_table = "SELECT to_regclass('t') IS NOT NULL"
        it.source.sql(f"INSERT INTO t VALUES ({number})")
        follower.wait_for("the row", lambda: it.node.value(has_table) and it.node.sql(f"SELECT 1 FROM t WHERE id = {number}"))

    wait_for_row(1)
    wait_for_row(2)
    # Longer than a password, as tokens are.
    token = "t" * 6000
    file.write_text(token)
    hashed = it.source.value(f"SELECT 'md5' || md5('{token}clear')")
    it.source.sql(f"ALTER ROLE clear PASSWORD '{hashed}'")
    it.source.sql("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = 'clear'")
    wait_for_row(3)


def demands_on_the_login_are_checked(servers: Servers) -> None:
    it = Setup(servers)
    methods = {"anyone": "none", "clear": "password", "hashed": "md5", "proven": "scram-sha-256"}
    for role, method in methods.items():
        user, others = f"{role}:{SECRET}", ",".join(set(methods.values()) - {method})
        it.passes(user, f"require_auth=gss,{method}")
        it.passes(user, "require_auth=!" + others.replace(",", ",!"))
        refusals = {f"require_auth={others}": "require_auth", f"require_auth=!{method}": "require_auth"}
        if role != "proven":
            refusals["channel_binding=require"] = "channel_binding=require"
        for query, text in refusals.items():
            logged = it.fails(user, query, text)
            assert role == "anyone" or "authenticated" not in logged, logged
    proven = f"proven:{SECRET}"
    for mode in ["require", "prefer", "disable"]:
        it.passes(proven, f"channel_binding={mode}")
    it.fails(proven, "channel_binding=require&sslmode=disable", "channel_binding=require")
    it.fails("anyone", "", "channel_binding=require", env={"PGCHANNELBINDING": "require"})


def certificates_are_shown_and_verified(servers: Servers) -> None:
    it, own = Setup(servers), "sslcert=certified.crt&sslkey=certified.key"
    assert "method=cert" in it.passes("certified", f"{own}&sslcertmode=require")
    it.passes("certified", env={"PGSSLCERT": "certified.crt", "PGSSLKEY": "certified.key"})
    it.openssl("pkey", "-in", "certified.key", "-outform", "DER", "-out", "key.der")
    it.passes("certified", "sslcert=certified.crt&sslkey=key.der")
    it.openssl("pkey", "-in", "certified.key", "-aes256", "-passout", "pass:word", "-out", "locked.key")
    for query, text in {
        "": "requires a valid client certificate",
        f"{own}&sslcertmode=disable": "requires a valid client certificate",
        "sslcertmode=require": "sslcertmode=require",
        "sslcert=stranger.crt&sslkey=stranger.key": "UnknownCA",
        "sslcert=certified.crt&sslkey=stranger.key": "not the key of sslcert",
        "sslcert=certified.crt&sslkey=locked.key&sslpassword=word": "sslpassword is not supported",
        "sslcert=missing.crt&sslkey=certified.key": "missing.crt",
        "sslcert=certified.crt": "needs sslkey",
    }.items():
        it.fails("certified", query, text)

    for mode in ["prefer", "require", "verify-ca", "verify-full"]:
        it.passes("encrypted", f"sslmode={mode}&sslrootcert=root.crt")
        it.fails("anyone", f"sslmode={mode}&sslrootcert=stranger.crt", "not signed by a trusted authority")
    by_address, port = f"hostaddr={HOST}&sslrootcert=root.crt&sslmode=verify", it.source.pg_port
    it.passes("anyone", f"{by_address}-full", hosts=f"db.example:{port}")
    it.passes("anyone", f"{by_address}-ca", hosts=f"other.example:{port}")
    it.fails("anyone", f"{by_address}-full", "is refused", hosts=f"other.example:{port}")

    for name, text in {"authority.cnf": AUTHORITY, "index.txt": "", "number.txt": "01"}.items():
        (it.folder / name).write_text(text)
    (it.folder / "lists").mkdir()
    it.openssl("ca", "-config", "authority.cnf", "-gencrl", "-out", "empty.crl")
    it.openssl("ca", "-config", "authority.cnf", "-revoke", "server.crt")
    it.openssl("ca", "-config", "authority.cnf", "-gencrl", "-out", "lists/revoked.crl")
    it.openssl("rehash", "lists")
    it.passes("anyone", f"{by_address}-ca&sslcrl=empty.crl", hosts=f"other.example:{port}")
    it.fails("anyone", f"{by_address}-ca&sslcrl=lists/revoked.crl", "revoked", hosts=f"other.example:{port}")
    it.fails("anyone", "sslrootcert=root.crt&sslcrldir=lists", "it is revoked")
    it.fails("anyone", "sslmode=require&sslcrl=empty.crl", "sslcrl needs sslrootcert")

    usual = it.folder / ".postgresql"
    usual.mkdir()
    for name, copy in {"root.crt": "root.crt", "certified.crt": "postgresql.crt", "certified.key": "postgresql.key"}.items():
        shutil.copy(it.folder / name, usual / copy)
    it.passes("certified", "sslmode=verify-ca")
    shutil.copy(it.folder / "lists/revoked.crl", usual / "root.crl")
    it.fails("certified", "sslmode=require", "it is revoked")


def tls_is_negotiated_as_by_libpq(servers: Servers) -> None:
    it = Setup(servers)
    for user in ["plain", "encrypted"]:
        for query in ["", "sslmode=prefer", "sslmode=allow"]:
            it.passes(user, query)
    assert "SSL enabled" in it.passes("anyone")
    assert "SSL enabled" not in it.passes("anyone", "sslmode=allow")
    for query in ["sslmode=require", "ssl=true", "requiressl=1"]:
        it.fails("plain", query, "no pg_hba.conf entry")
    it.fails("encrypted", "sslmode=disable", "no pg_hba.conf entry")
    assert "TLSv1.3" in it.passes("encrypted", "sslmode=require&sslnegotiation=direct&sslsni=0")
    assert "TLSv1.2" in it.passes("encrypted", "ssl_max_protocol_version=TLSv1.2")
    it.source.sql("ALTER SYSTEM SET ssl_max_protocol_version = 'TLSv1.2'")
    it.source.sql("SELECT pg_reload_conf()")
    it.source.process.wait_for_output('"ssl_max_protocol_version" changed')
    it.fails("encrypted", "sslmode=require&ssl_min_protocol_version=TLSv1.3", "ProtocolVersion")
    it.passes("encrypted", "sslmode=require&ssl_min_protocol_version=TLSv1")


def hosts_are_tried_in_turn(servers: Servers) -> None:
    it, standby = Setup(servers), Postgres(servers, ["log_connections=all"])
    (standby.data / "standby.signal").touch()
    standby.start()
    silent = servers.cleanup.enter_context(socket.create_server((HOST, servers.ports())))
    closed, second, mute = (f"{HOST}:{port}" for port in [servers.ports(), standby.pg_port, silent.getsockname()[1]])
    for wanted in ["primary", "read-write"]:
        before = standby.process.output().count("authorized")
        it.passes("postgres", f"target_session_attrs={wanted}", hosts=f"{closed},{second},{it.address}")
        # Later connections go straight to the host that was chosen.
        assert standby.process.output().count("authorized") == before + 1
        it.fails("postgres", f"target_session_attrs={wanted}", "target_session_attrs", hosts=f"{second},{closed}")
    for wanted in ["standby", "read-only"]:
        it.fails("postgres", f"target_session_attrs={wanted}", "target_session_attrs")
    it.passes("postgres", "target_session_attrs=prefer-standby")
    it.fails("postgres", "target_session_attrs=read-write&options=-cdefault_transaction_read_only%3Don", "is read-only")
    for wanted in ["standby", "read-only", "prefer-standby"]:
        url = it.url("postgres", f"target_session_attrs={wanted}", hosts=f"{it.address},{second}")
        assert servers.distdb("sql", url, "-t", "--csv", "-c", "SELECT pg_is_in_recovery()").strip() == "t"

    it.passes("postgres", "connect_timeout=1", hosts=f"{mute},{it.address}")
    it.passes("postgres", f"host={HOST},{HOST}&port={servers.ports()},{it.source.pg_port}&connect_timeout=0", hosts="x")
    it.fails("postgres", "connect_timeout=1", f"{mute}: timed out", hosts=f"{closed},{mute}")
    # A refused login is no reason to go on.
    it.fails("proven:wrong", "", "password authentication failed", hosts=f"{it.address},{second}")

    url = it.url("postgres", "load_balance_hosts=random", hosts=f"{it.address},{second}")
    ports = (servers.distdb("sql", url, "-c", "SHOW port") for _ in range(40))
    first = next(ports)
    assert any(port != first for port in ports)
    nodes = f"postgresql://{closed},{HOST}:{it.node.pg_port}/distdb?target_session_attrs=read-write"
    assert "distdb" in servers.distdb("sql", nodes, "-c", "SELECT version()")


def other_parameters_take_effect_or_are_refused_by_name(servers: Servers) -> None:
    it = Setup(servers)
    harmless = "gssencmode=disable&krbsrvname=postgres&gsslib=gssapi&gssdelegation=0&sslcompression=0&client_encoding=utf8"
    timers = "keepalives=1&keepalives_idle=30&keepalives_interval=5&keepalives_count=3&tcp_user_timeout=9000"
    it.passes("anyone", f"{harmless}&{timers}&min_protocol_version=3.0&max_protocol_version=latest&replication=false")
    assert "application_name=spare" in it.passes("anyone", "fallback_application_name=spare")
    assert "application_name=own" in it.passes("anyone", "application_name=own&fallback_application_name=spare")
    refused = "service=a requirepeer=postgres oauth_issuer=a scram_client_key=a sslkeylogfile=a colour=red gssencmode=require"
    refused += " min_protocol_version=3.2 client_encoding=LATIN1 replication=database sslnegotiation=direct sslmode=maybe"
    refused += " channel_binding=maybe target_session_attrs=master keepalives_idle=soon keepalives_count=1000 port=1,2"
    refused += " require_auth=md5,!password require_auth=ldap hostaddr=name host=/tmp ssl_max_protocol_version=TLSv1.1"
    for query in refused.split():
        assert "connection received" not in it.fails(f"anyone:{SECRET}", query, query.partition("=")[0])
    it.fails("anyone", "", "PGGSSENCMODE", env={"PGGSSENCMODE": "require"})

    def seconds_to_probe(query: str) -> float | None:
        """What the kernel's timer of an idle connection shows."""
        url = it.url("anyone", f"application_name={query}&{query}")
        client = servers.spawn("sql", [servers.binary, "sql", url, "-c", "SELECT pg_sleep(100)"])
        sleeper = f"SELECT client_port FROM pg_stat_activity WHERE application_name = '{query}' AND wait_event = 'PgSleep'"
        ends = f"0100007F:{client.wait_for('its query', lambda: it.source.sql(sleeper))[0][0]:04X} 0100007F"

        def acknowledged() -> list[str] | None:
            row = next(line for line in Path("/proc/net/tcp").read_text().splitlines() if ends in line).split()
            return row[5].split(":") if row[4].startswith("00000000") else None

        timer, ticks = client.wait_for("an idle socket", acknowledged)
        client.kill()
        return int(ticks, 16) / 100 if timer == "02" else None

    assert (seconds_to_probe("keepalives_idle=3000") or 0) > 1000
    assert seconds_to_probe("keepalives=0") is None


TESTS = [
    a_clear_text_password_is_sent_only_over_tls,
    a_renewed_token_is_read_again,
    demands_on_the_login_are_checked,
    certificates_are_shown_and_verified,
    tls_is_negotiated_as_by_libpq,
    hosts_are_tried_in_turn,
    other_parameters_take_effect_or_are_refused_by_name,
]

if __name__ == "__main__":
    sys.exit(main(TESTS, workers=2))
