"""SeaweedFS with authentication, and a proxy that injects faults in front of it. Both listen only on loopback."""

import hashlib
import hmac
import json
import os
import ssl
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Self
from urllib.parse import parse_qsl, quote, unquote, urlencode, urlsplit
from xml.etree import ElementTree

from servers import HOST, PATIENCE_SECONDS, Process, program

PARTS = ["s3", "master", "volume", "filer"]
BUCKET = "backups"
ACCESS_KEY = "test-access-key"
SECRET_KEY = "test/secret+key"


@dataclass
class Reply:
    status: int
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)


def error(status: int, code: str, message: str = "", headers: Mapping[str, str] | None = None) -> Reply:
    body = f'<?xml version="1.0"?>\n<Error><Code>{code}</Code><Message>{message}</Message></Error>'
    return Reply(status, body.encode(), dict(headers or {}))


class Weed:
    """A server with one empty bucket, while its `with` block runs. It needs 8 ports."""

    def __init__(self, folder: Path, ports: Sequence[int]) -> None:
        self.folder, self.ports, self.port = folder, ports, ports[0]

    def __enter__(self) -> Self:
        self.folder.mkdir()
        user = {
            "name": "test",
            "credentials": [{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}],
            "actions": ["Admin"],
        }
        (self.folder / "s3.json").write_text(json.dumps({"identities": [user]}))
        names = [f"{part}.port{kind}" for part in PARTS for kind in ["", ".grpc"]]
        flags = [f"-{name}={port}" for name, port in zip(names, self.ports, strict=True)]
        flags += [f"-ip={HOST}", f"-ip.bind={HOST}", "-master.telemetry=false", "-master.peers=none", "-dir=."]
        flags += ["-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock"]
        flags += ["-filer.localSocket=filer.sock", "-master.volumeSizeLimitMB=256", "-volume.max=30"]
        command = [str(program("SEAWEEDFS_BIN", "weed").resolve()), "server", *flags, "-volume.minFreeSpace=1MiB"]
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.folder), "TMPDIR": str(self.folder)}
        environment["WEED_MASTER_VOLUME_GROWTH_COPY_1"] = "1"
        self.process = Process(command, self.folder / "weed.log", cwd=self.folder, env=environment)
        try:
            self.process.wait_for("it stored an object", self.is_ready)
        except BaseException:
            self.process.kill()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        # No flag moves these into the folder.
        for part, port in zip(PARTS, self.ports[1::2], strict=True):
            Path(f"/tmp/seaweedfs-{part}-grpc-{port}.sock").unlink(missing_ok=True)

    def is_ready(self) -> bool:
        with suppress(OSError, HTTPException):
            self.request("PUT", "")
            # Once it has a volume, a master lets writes wait until it is 15 seconds old.
            return all(self.request("PUT", "ready", bytes(5000)).status == 200 for _ in range(2))
        return False

    def environment(self) -> dict[str, str]:
        endpoint = f"http://{HOST}:{self.port}"
        return {"AWS_ENDPOINT_URL": endpoint, "AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}

    def send(self, method: str, target: str, body: bytes, host: str) -> Reply:
        with closing(HTTPConnection(HOST, self.port, timeout=PATIENCE_SECONDS)) as http:
            http.request(method, target, body or None, {"Host": host})
            response = http.getresponse()
            return Reply(response.status, response.read())

    def request(self, method: str, key: str, body: bytes = b"", query: Mapping[str, str] | None = None) -> Reply:
        """Signs a request in its URL, and sends it."""
        now, host = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), f"{HOST}:{self.port}"
        scope, algorithm = f"{now[:8]}/us-east-1/s3/aws4_request", "AWS4-HMAC-SHA256"
        signed = {"Algorithm": algorithm, "Credential": f"{ACCESS_KEY}/{scope}", "Date": now, "Expires": "900"}
        pairs = {f"X-Amz-{name}": value for name, value in signed.items()} | {"X-Amz-SignedHeaders": "host"}
        path, parameters = (
            quote(f"/{BUCKET}/{key}"),
            urlencode(sorted({**pairs, **(query or {})}.items()), quote_via=quote),
        )
        digest = hashlib.sha256(f"{method}\n{path}\n{parameters}\nhost:{host}\n\nhost\nUNSIGNED-PAYLOAD".encode())
        signature = f"AWS4{SECRET_KEY}".encode()
        for text in [*scope.split("/"), f"{algorithm}\n{now}\n{scope}\n{digest.hexdigest()}"]:
            signature = hmac.digest(signature, text.encode(), "sha256")
        return self.send(method, f"{path}?{parameters}&X-Amz-Signature={signature.hex()}", body, host)

    def succeed(self, method: str, key: str, body: bytes = b"", query: Mapping[str, str] | None = None) -> bytes:
        reply = self.request(method, key, body, query)
        assert reply.status in (200, 204), reply
        return reply.body

    def get(self, key: str) -> bytes:
        return self.succeed("GET", key)

    def put(self, key: str, body: bytes) -> None:
        self.succeed("PUT", key, body)

    def delete(self, key: str) -> None:
        self.succeed("DELETE", key)

    def keys(self, prefix: str) -> list[str]:
        query, keys = {"list-type": "2", "prefix": prefix}, list[str]()
        while True:
            page = ElementTree.fromstring(self.succeed("GET", "", query=query))
            keys += [key.text or "" for key in page.iterfind("{*}Contents/{*}Key")]
            if page.findtext("{*}IsTruncated") != "true":
                return sorted(key for key in keys if not key.endswith("/"))
            query["continuation-token"] = page.findtext("{*}NextContinuationToken", "")


class Request:
    """What the proxy has received."""

    def __init__(self, weed: Weed, method: str, target: str, host: str, body: bytes) -> None:
        self.weed, self.method, self.target, self.host, self.body = weed, method, target, host, body
        self.key = unquote(urlsplit(target).path).removeprefix(f"/{BUCKET}/")
        self.query = dict(parse_qsl(urlsplit(target).query))
        self.kind = "LIST" if "list-type" in self.query else method

    def forward(self) -> Reply:
        return self.weed.send(self.method, self.target, self.body, self.host)

    def sign_again(self, more: Mapping[str, str] | None = None) -> Reply:
        """Forwards it with the proxy's own signature."""
        query = {name: value for name, value in self.query.items() if not name.startswith("X-Amz-")}
        return self.weed.request(self.method, self.key, self.body, {**query, **(more or {})})


class Proxy(ThreadingHTTPServer):
    """Gives each request to `answer`. If that returns nothing, the connection is closed."""

    request_queue_size = 64

    def __init__(self, weed: Weed, port: int, tls: ssl.SSLContext | None = None) -> None:
        super().__init__((HOST, port), Handler)
        self.weed, self.requests = weed, list[Request]()
        self.answer: Callable[[Request], Reply | None] = Request.forward
        self.url = f"{'https' if tls else 'http'}://{HOST}:{port}"
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Proxy

    def handle(self) -> None:
        # Commands are killed, or give up.
        with suppress(OSError, HTTPException):
            super().handle()

    def serve(self) -> None:
        length = int(self.headers.get("Content-Length", 0))
        request = Request(self.server.weed, self.command, self.path, self.headers["Host"], self.rfile.read(length))
        self.server.requests.append(request)
        reply = self.server.answer(request) if len(request.body) == length else None
        self.close_connection = reply is None or "Content-Length" in reply.headers
        if reply:
            self.send_response_only(reply.status)
            for name, value in {"Content-Length": str(len(reply.body)), **reply.headers}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(reply.body)

    do_GET = do_PUT = do_DELETE = serve

    def log_message(self, format: str, *args: Any) -> None:
        pass
