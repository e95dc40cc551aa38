"""SeaweedFS with authentication, and a proxy that injects faults in front of it. Both listen only on loopback."""

import base64
import copy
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
LOCK_HEADER = "x-amz-object-lock-retain-until-date"


@dataclass
class Reply:
    status: int
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)


def error(status: int, code: str, message: str = "", headers: Mapping[str, str] | None = None) -> Reply:
    body = f'<?xml version="1.0"?>\n<Error><Code>{code}</Code><Message>{message}</Message></Error>'
    return Reply(status, body.encode(), dict(headers or {}))


def content_md5(body: bytes) -> dict[str, str]:
    return {"content-md5": base64.b64encode(hashlib.md5(body).digest()).decode()}


def encoded(query: Mapping[str, str]) -> str:
    return urlencode(sorted(query.items()), quote_via=quote)


def signature(secret: str, now: str, scope: str, request: Sequence[str], headers: Mapping[str, str], hashed: str) -> str:
    """Version 4. `request` has the method, the path and the encoded query."""
    names = sorted(headers)
    lines = [*request, *(f"{name}:{headers[name]}" for name in names), "", ";".join(names), hashed]
    digest, key = hashlib.sha256("\n".join(lines).encode()), f"AWS4{secret}".encode()
    for text in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{digest.hexdigest()}"]:
        key = hmac.digest(key, text.encode(), "sha256")
    return key.hex()


class Weed:
    """A server with one empty bucket, while its `with` block runs. It needs 8 ports."""

    def __init__(self, folder: Path, ports: Sequence[int]) -> None:
        self.folder, self.ports, self.port, self.bucket = folder, ports, ports[0], BUCKET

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

    def locked_bucket(self) -> Self:
        """A second bucket, whose objects nobody can delete for two days."""
        locked = copy.copy(self)
        locked.bucket = "locked"
        assert locked.request("PUT", "", headers={"x-amz-bucket-object-lock-enabled": "true"}).status == 200
        rule = "<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>2</Days></DefaultRetention></Rule>"
        body = f"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}</ObjectLockConfiguration>"
        locked.succeed("PUT", "", body.encode(), {"object-lock": ""})
        return locked

    def send(self, method: str, target: str, body: bytes, headers: Mapping[str, str]) -> Reply:
        with closing(HTTPConnection(HOST, self.port, timeout=PATIENCE_SECONDS)) as http:
            http.request(method, target, body or None, headers)
            response = http.getresponse()
            lock = response.getheader(LOCK_HEADER)
            return Reply(response.status, response.read(), {LOCK_HEADER: lock} if lock else {})

    def request(
        self,
        method: str,
        key: str,
        body: bytes = b"",
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> Reply:
        """Signs a request in its URL, and sends it."""
        now, headers = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), {"host": f"{HOST}:{self.port}", **(headers or {})}
        scope, path = f"{now[:8]}/us-east-1/s3/aws4_request", quote(f"/{self.bucket}/{key}")
        signed = {"Algorithm": "AWS4-HMAC-SHA256", "Credential": f"{ACCESS_KEY}/{scope}", "Date": now, "Expires": "900"}
        signed["SignedHeaders"] = ";".join(sorted(headers))
        parameters = encoded({f"X-Amz-{name}": value for name, value in signed.items()} | dict(query or {}))
        proof = signature(SECRET_KEY, now, scope, [method, path, parameters], headers, "UNSIGNED-PAYLOAD")
        return self.send(method, f"{path}?{parameters}&X-Amz-Signature={proof}", body, headers)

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

    def __init__(self, weed: Weed, method: str, target: str, headers: dict[str, str], body: bytes) -> None:
        self.weed, self.method, self.target, self.headers, self.body = weed, method, target, headers, body
        self.key = unquote(urlsplit(target).path).removeprefix(f"/{weed.bucket}/")
        self.query = dict(parse_qsl(urlsplit(target).query))
        self.kind = "LIST" if "list-type" in self.query else method

    def forward(self) -> Reply:
        return self.weed.send(self.method, self.target, self.body, self.headers)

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
        headers = {name.lower(): value for name, value in self.headers.items()}
        request = Request(self.server.weed, self.command, self.path, headers, self.rfile.read(length))
        self.server.requests.append(request)
        reply = self.server.answer(request) if len(request.body) == length else None
        self.close_connection = reply is None or "Content-Length" in reply.headers
        if reply:
            self.send_response_only(reply.status)
            for name, value in {"Content-Length": str(len(reply.body)), **reply.headers}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(reply.body)

    do_GET = do_PUT = do_POST = do_DELETE = serve

    def log_message(self, format: str, *args: Any) -> None:
        pass
