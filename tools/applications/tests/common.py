"""What the applications' tests share. Each test gets the database's URL on every node as its arguments."""

import contextlib
import socket
import subprocess
import sys
import time
from pathlib import Path

URLS = sys.argv[1:]
URL = URLS[0]
START_SECONDS_MAX = 120


def run(*command, **options):
    subprocess.run(command, check=True, **options)


def sql(text, url=URL):
    """The rows as psql prints them."""
    return subprocess.check_output(["psql", "-XqAt", "-v", "ON_ERROR_STOP=1", url, "-c", text], text=True).strip()


def write(path, text):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text)


def unpack_source():
    """Unpacks the source archive that was installed with the application into the current folder."""
    [archive] = Path(sys.prefix, "source").iterdir()
    run("tar", "--extract", "--strip-components=1", "--file", str(archive))


def expect(actual, expected):
    assert actual == expected, f"expected {expected!r}, got {actual!r}"


def sqlalchemy_url(url):
    return url.replace("postgresql://", "postgresql+psycopg://")


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


@contextlib.contextmanager
def server(port, *command, **options):
    """Runs a program while it listens on a port."""
    with subprocess.Popen(command, **options) as process:
        try:
            deadline = time.monotonic() + START_SECONDS_MAX
            while not is_listening(port):
                assert process.poll() is None and time.monotonic() < deadline, f"{command[0]} has not started"
                time.sleep(0.2)
            yield
        finally:
            process.kill()


def is_listening(port):
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0
