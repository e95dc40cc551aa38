#!/usr/bin/env python3
"""Runs the image's entry point and the services of compose.yaml without a container engine.

    tests/containers.py target/checked/distdb

Each container is a process in network, PID, mount and UTS namespaces of its own, under tests/seccomp.py. Its user, variables,
command and health check come from the Dockerfile and from `docker compose config`. Its root has this machine's /usr and the given
binary, so the image's build is not tested, and neither are published ports. Names resolve through a shared /etc/hosts.

It needs root, iproute2, util-linux, psql, rustc and Docker Compose (no engine). Nothing leaves the namespaces that it makes.
The last line is `N passed, M failed`.
"""

import base64
import http.client
import json
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

REPOSITORY = Path(__file__).resolve().parent.parent
WAIT_SECONDS = 240
# Marks the process that runs inside the namespaces.
INSIDE = "CONTAINERS_TEST_WORK"


def run(*command: object) -> str:
    return subprocess.run([str(word) for word in command], check=True, stdout=subprocess.PIPE, text=True).stdout


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"waited in vain until {what}"
        time.sleep(0.5)


def instruction(name: str) -> str:
    """The argument of the Dockerfile's last instruction of this name."""
    return str(re.findall(rf"^{name} (.*)$", (REPOSITORY / "Dockerfile").read_text(), re.MULTILINE)[-1])


def compose_services(*flags: object) -> dict[str, Any]:
    compose = ["docker-compose"] if shutil.which("docker-compose") else ["docker", "compose"]
    text = run(*compose, *flags, "--file", REPOSITORY / "compose.yaml", "config", "--format=json")
    return dict(json.loads(text)["services"])


class Host:
    """A bridge, a root file system and volumes."""

    def __init__(self, work: Path, binary: Path) -> None:
        self.work, self.root = work, work / "root"
        self.containers: list[Container] = []
        self.addresses = 1
        run("mount", "-t", "tmpfs", "none", "/run")
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "bridge0", "type", "bridge")
        run("ip", "address", "add", "172.30.0.1/24", "dev", "bridge0")
        run("ip", "link", "set", "bridge0", "up")
        for name in ["etc", "proc", "data", "secrets", "tmp"]:
            (self.root / name).mkdir(parents=True)
        for name in ["usr", "bin", "sbin", "lib", "lib64", "dev"]:
            if Path("/", name).is_symlink():
                (self.root / name).symlink_to(Path("/", name).readlink())
            elif Path("/", name).exists():
                (self.root / name).mkdir()
                run("mount", "--bind", "-o", "ro", f"/{name}", self.root / name)
        programs = self.root / "usr/local/bin"
        run("mount", "-t", "tmpfs", "none", programs)
        shutil.copy(binary, programs / "distdb")
        shutil.copy(REPOSITORY / "tools/container/entrypoint.sh", programs / "distdb-entrypoint")
        (self.root / "etc/nsswitch.conf").write_text("hosts: files\n")

    def volume(self, name: str) -> Path:
        path = self.work / "volumes" / name
        if not path.exists():
            path.mkdir(parents=True)
            os.chown(path, int(instruction("USER").split(":")[0]), 0)
        return path

    def publish_names(self) -> None:
        lines = [f"{it.address} {it.name}\n" for it in self.containers if it.is_attached]
        (self.root / "etc/hosts.new").write_text("127.0.0.1 localhost\n" + "".join(lines))
        (self.root / "etc/hosts.new").replace(self.root / "etc/hosts")


class Container:
    """A running container of a service. Each gets an address that none had before."""

    def __init__(self, host: Host, name: str, service: dict[str, Any]) -> None:
        host.addresses += 1
        self.host, self.name, self.address = host, name, f"172.30.0.{host.addresses}"
        self.log, self.is_attached = host.work / f"{host.addresses}-{name}.log", True
        self.variables = [f"{key}={value}" for key, value in service.get("environment", {}).items()]
        network = f"net{host.addresses}"
        run("ip", "netns", "add", network)
        run("ip", "link", "add", network, "type", "veth", "peer", "name", "eth0", "netns", network)
        run("ip", "link", "set", network, "master", "bridge0", "up")
        run("ip", "-n", network, "address", "add", f"{self.address}/24", "dev", "eth0")
        for device in ["lo", "eth0"]:
            run("ip", "-n", network, "link", "set", device, "up")
        volumes = {"/data": network} | {it["target"]: it["source"] for it in service.get("volumes", [])}
        steps = [f"mount --bind '{host.volume(source)}' '{host.root}{target}'" for target, source in volumes.items()]
        steps += [f"mount -t proc none '{host.root}/proc'", f"hostname {name}", 'exec "$@"']
        command = json.loads(instruction("ENTRYPOINT")) + (service.get("command") or json.loads(instruction("CMD")))
        namespaces = ["ip", "netns", "exec", network, "unshare", "--mount", "--uts", "--pid", "--kill-child"]
        with self.log.open("w") as log:
            words = [*namespaces, "sh", "-ec", "; ".join(steps), "sh", *self.confined(command)]
            self.process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        host.containers.append(self)
        host.publish_names()

    def confined(self, command: list[str]) -> list[str]:
        filtered = [sys.executable, str(REPOSITORY / "tests/seccomp.py")]
        user = ["chroot", f"--userspec={instruction('USER')}", "--groups=", str(self.host.root)]
        variables = ["PATH=/usr/local/bin:/usr/bin:/bin", instruction("ENV"), *self.variables]
        return [*filtered, *user, "env", "-i", f"--chdir={instruction('WORKDIR')}", *variables, *command]

    def first_process(self) -> int:
        def children() -> str:
            assert self.process.poll() is None, f"{self.name} has ended"
            return Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text()

        wait_until(f"{self.name} runs", children)
        return int(children())

    def execute(self, *command: str) -> subprocess.CompletedProcess[str]:
        """As `docker exec`."""
        enter = ["nsenter", f"--target={self.first_process()}", "--net", "--mount", "--uts", "--pid"]
        return subprocess.run([*enter, *self.confined(list(command))], capture_output=True, text=True, check=False)

    def is_healthy(self) -> bool:
        return self.execute(*json.loads(instruction("HEALTHCHECK").split(" CMD ")[1])).returncode == 0

    def await_health(self) -> None:
        wait_until(f"{self.name} is healthy", self.is_healthy)

    def get(self, path: str, password: str | None, root: Path) -> tuple[int, Any]:
        """Over HTTPS, as a client of the published port does, which knows the node as localhost."""
        connection = http.client.HTTPConnection("localhost")
        plain = socket.create_connection((self.address, 8000), timeout=WAIT_SECONDS)
        connection.sock = ssl.create_default_context(cafile=root).wrap_socket(plain, server_hostname="localhost")
        login = base64.b64encode(f"distdb:{password}".encode()).decode()
        connection.request("GET", path, headers={"Authorization": f"Basic {login}"} if password else {})
        response = connection.getresponse()
        body = response.read().decode()
        return response.status, json.loads(body) if "json" in response.headers["Content-Type"] else body

    def sql(self, text: str, password: str, root: Path) -> str | None:
        """`None` if it fails."""
        target = f"host=localhost hostaddr={self.address} port=5433 user=distdb sslmode=verify-full sslrootcert={root}"
        command, variables = ["psql", "-XwAtq", target, "-c", text], os.environ | {"PGPASSWORD": password}
        done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
        return done.stdout.strip() if done.returncode == 0 else None


def stop(*containers: Container) -> None:
    """As `docker stop` and `docker rm`."""
    for container in containers:
        os.kill(container.first_process(), signal.SIGTERM)
    for container in containers:
        assert container.process.wait(WAIT_SECONDS) == 0, f"{container.name} did not stop in good order"
        container.is_attached = False
        container.host.publish_names()


def a_single_container(host: Host) -> None:
    small = {"DISTDB_CORES": "1", "DISTDB_MEMORY": "256MiB"}
    service: dict[str, Any] = {"volumes": [{"source": "single", "target": "/data"}]}
    node = Container(host, "4f1c0ffee001", service)
    node.await_health()
    hint = re.search(r"docker exec 4f1c0ffee001 (cat \S+)", node.log.read_text())
    assert hint, "the log says how to read the password"
    password, root = node.execute(*hint[1].split()).stdout.strip(), host.volume("single") / "node/tls/server.crt"
    assert len(password) >= 32 and password not in node.log.read_text()
    assert (host.volume("single") / "password").stat().st_mode & 0o777 == 0o600
    assert node.get("/health", password, root)[1]["io_backend"] == "portable"
    assert node.log.read_text().count("using the portable I/O back end") == 1
    assert "means nothing" not in node.log.read_text()
    assert [node.get("/cluster", it, root)[0] for it in (None, "wrong", password)] == [401, 401, 200]
    assert node.sql("SELECT 1", "wrong", root) is None
    assert node.sql("CREATE TABLE t (a int PRIMARY KEY); INSERT INTO t VALUES (7)", password, root) == ""
    assert "7" in node.execute("distdb-entrypoint", "sql", "-c", "SELECT a FROM t").stdout
    stop(node)

    node = Container(host, "4f1c0ffee002", service)
    node.await_health()
    assert node.sql("SELECT a FROM t", password, root) == "7", "a new container keeps the rows and the password"
    stop(node)

    service = {"volumes": [{"source": "given", "target": "/data"}]}
    for variables in ({"DISTDB_PASSWORD": "chosen by the user"}, {}):
        node = Container(host, "4f1c0ffee003", service | {"environment": small | variables})
        node.await_health()
        assert node.sql("SELECT 1", "chosen by the user", host.volume("given") / "node/tls/server.crt") == "1"
        assert not (host.volume("given") / "password").exists()
        stop(node)


def an_example_cluster(host: Host) -> None:
    service = {"volumes": [{"source": "example", "target": "/data"}]}
    root = host.volume("example") / "demo/node1/tls/server.crt"
    for example, table, rows in [("hash", "users", "3"), ("router", "orders", "1")]:
        demo = Container(host, "4f1c0ffee004", service | {"command": ["demo", "--example", example]})
        wait_until("the demo is ready", lambda demo=demo: demo.is_healthy() and "Ctrl-C" in demo.log.read_text())
        hint = re.search(r"docker exec 4f1c0ffee004 (cat \S+)", demo.log.read_text())
        assert hint, "the log says how to read the password"
        password = demo.execute(*hint[1].split()).stdout.strip()
        assert len(password) >= 32 and password not in demo.log.read_text()
        assert "https://127.0.0.1:8000/" in demo.log.read_text()
        assert "<script" in demo.get("/", None, root)[1], "the console is served"
        lookup = "/data/query_index?field=color&value=red"
        assert demo.get(lookup, None, root)[0] == 401
        assert demo.get(lookup, password, root) == (200, {"keys": ["p1"]})
        assert len(demo.get("/health", password, root)[1]["nodes"]) == 3
        assert demo.sql(f"SELECT count(*) FROM {table}", password, root) == rows
        assert "Alice" in demo.execute("distdb-entrypoint", "sql", "-c", "TABLE users").stdout
        stop(demo)

    variables = {"DISTDB_HTTP_PORT": "9000", "DISTDB_PG_PORT": "6000", "DISTDB_TLS_NAMES": "db.example"}
    demo = Container(host, "4f1c0ffee005", service | {"command": ["demo"], "environment": variables})
    demo.await_health()
    assert "Alice" in demo.execute("distdb-entrypoint", "sql", "-c", "TABLE users").stdout
    with socket.create_connection((demo.address, 9000), timeout=WAIT_SECONDS) as plain:
        ssl.create_default_context(cafile=root).wrap_socket(plain, server_hostname="db.example").close()
    stop(demo)


def the_build_needs_the_console(host: Host) -> None:
    """Runs the build script without npm, with the Dockerfile's setting and with the others."""
    script = host.work / "build-script"
    run("rustc", "--edition=2024", REPOSITORY / "build.rs", "-o", script)
    (default,) = re.findall(r"^ARG CONSOLE=(.*)$", (REPOSITORY / "Dockerfile").read_text(), re.MULTILINE)
    folders = {"PATH": str(host.work), "OUT_DIR": str(host.work), "CARGO_MANIFEST_DIR": str(REPOSITORY)}
    for setting, status in [(default, 1), ("off", 0), ("on", 0)]:
        done = subprocess.run([script], env=folders | {"DISTDB_CONSOLE": setting}, capture_output=True, check=False)
        assert (done.returncode, b"cannot run npm" in done.stderr) == (status, bool(status)), done


def the_compose_cluster(host: Host) -> None:
    (host.work / "env").write_text("DISTDB_MORE_NODES=2\n")
    assert compose_services("--env-file", host.work / "env")["node"]["deploy"]["replicas"] == 2
    services = compose_services("--env-file", os.devnull)
    assert {it["image"] for it in services.values()} == {"distdb"}
    assert sum("build" in it for it in services.values()) == 1
    published = {(int(port["published"]), port["protocol"]) for it in services.values() for port in it.get("ports", [])}
    assert published >= {(port, "tcp") for port in (8001, 8002, 8003)}
    assert published >= {(port, "udp") for port in (50051, 50052, 50053, 9100)}
    assert services["node"]["deploy"]["replicas"] == 0
    assert all(it["restart"] == "unless-stopped" for it in services.values()), "they start again after a reboot"

    def up(*names: str) -> list[Container]:
        """A name that is not that of a service is the host name of a container of `--scale node=N`."""
        return [Container(host, name, services.get(name, services["node"])) for name in names]

    def are_all_up(count: int) -> bool:
        states = [it["state"] for it in nodes[0].get("/health", password, root)[1].get("nodes", [])]
        return states == ["up"] * count

    nodes = up("c0ffee000001", "node1")
    wait_until("node1 waits for the others", lambda: "503" in nodes[1].execute("distdb-entrypoint", "ready").stdout)
    assert not nodes[1].is_healthy()
    nodes = [nodes[1], *up("node2", "node3", "c0ffee000002"), nodes[0]]
    (router,) = up("router")
    for node in nodes:
        node.await_health()
    password, root = (host.volume("secrets") / "password").read_text().strip(), host.volume("secrets") / "ca/ca.crt"
    wait_until("five nodes are up", lambda: are_all_up(5))
    wait_until("the router serves", lambda: "routing:" in router.log.read_text())
    names = sorted(node.get("/health", password, root)[1]["node_id"] for node in nodes)
    assert names == ["node1", "node2", "node3", "node4", "node5"], names
    assert not list(host.volume("node1").rglob("ca.key"))
    create = "CREATE TABLE IF NOT EXISTS t (a int PRIMARY KEY)"
    wait_until("the table exists", lambda: nodes[0].sql(create, password, root) is not None)
    insert = "INSERT INTO t SELECT n FROM generate_series(1, 100) AS s(n) ON CONFLICT DO NOTHING"
    wait_until("the rows are written", lambda: nodes[3].sql(insert, password, root) is not None)
    shorten = "distdb cert node --certs-dir . --node-id node1 --host node1 --days 1 && mv node-node1.* /data/certs"
    assert nodes[0].execute("sh", "-c", f"cd /secrets/ca && {shorten}").returncode == 0
    stop(router, *nodes)

    # `docker compose down` and `up`: all addresses are new, and so are the host names of the scaled containers.
    nodes = up("node3", "c0ffee000003", "node2", "c0ffee000004", "node1")
    for node in nodes:
        node.await_health()
    assert [node.name for node in nodes if "renewed the certificate" in node.log.read_text()] == ["node1"]
    wait_until("the five nodes have found each other", lambda: are_all_up(5))
    wait_until("all serve", lambda: all(node.sql("SELECT count(*) FROM t", password, root) == "100" for node in nodes))
    stop(*nodes)


def check(host: Host, test: Callable[[Host], None]) -> bool:
    try:
        test(host)
    except (AssertionError, OSError, subprocess.SubprocessError):
        traceback.print_exc()
        for container in host.containers:
            print(f"--- {container.log.name}", *container.log.read_text().splitlines()[-15:], sep="\n")
        return False
    finally:
        for container in host.containers:
            container.process.kill()
            container.process.wait()
        host.containers.clear()
    return True


def main() -> int:
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    if INSIDE not in os.environ:
        # The mounts end with the namespace, before the directory is removed.
        with tempfile.TemporaryDirectory() as work:
            command = ["unshare", "--net", "--mount", sys.executable, __file__, *sys.argv[1:]]
            return subprocess.run(command, env=os.environ | {INSIDE: work}, check=False).returncode
    for name in [name for name in os.environ if name.startswith(("DISTDB_", "PG"))]:
        del os.environ[name]
    host = Host(Path(os.environ[INSIDE]), Path(sys.argv[1]))
    tests = [a_single_container, an_example_cluster, the_build_needs_the_console, the_compose_cluster]
    tests = [test for test in tests if "".join(sys.argv[2:]) in test.__name__]
    outcomes = [check(host, test) for test in tests]
    print(f"{sum(outcomes)} passed, {outcomes.count(False)} failed")
    return int(not all(outcomes))


if __name__ == "__main__":
    sys.exit(main())
