"""Mocks of STS, SSO and the endpoints of containers and instances, and a bucket's check of what they issue."""

import hashlib
import json
import re
import threading
import time
from dataclasses import dataclass
from urllib.parse import parse_qsl, urlsplit

from object_storage import Reply, Request, encoded, error, signature

CONTAINER_TOKEN = "secret-of-the-container"
INSTANCE_TOKEN = "secret-of-the-instance"
WEB_TOKEN = "secret-of-the-web"
SSO_TOKEN = "secret-of-sso"
ROLES = "/latest/meta-data/iam/security-credentials/"


@dataclass
class Issued:
    origin: str
    id: str
    secret: str
    token: str
    expires: float
    is_expired: bool = False

    def fields(self, token: str = "SessionToken") -> dict[str, str]:
        end = time.strftime("%FT%TZ", time.gmtime(self.expires))
        return {"AccessKeyId": self.id, "SecretAccessKey": self.secret, token: self.token, "Expiration": end}

    def variables(self) -> dict[str, str]:
        return {"AWS_ACCESS_KEY_ID": self.id, "AWS_SECRET_ACCESS_KEY": self.secret, "AWS_SESSION_TOKEN": self.token}

    def properties(self) -> str:
        return "".join(f"{name.lower()} = {value}\n" for name, value in self.variables().items())


def as_json(value: object) -> Reply:
    return Reply(200, json.dumps(value).encode())


class Authority:
    """Each secret that it makes or expects begins with `secret-`. Credentials expire only when a test says so."""

    def __init__(self) -> None:
        self.issued, self.used, self.lock = dict[str, Issued](), list[Issued](), threading.Lock()
        self.life_seconds, self.web_token = 3600, WEB_TOKEN
        self.expiry = error(400, "ExpiredToken", "The provided token has expired.")

    def issue(self, origin: str) -> Issued:
        with self.lock:
            id = f"ASIA{len(self.issued):016}"
            self.issued[id] = Issued(origin, id, f"secret-key/{id}", f"secret-token+{id}", time.time() + self.life_seconds)
            return self.issued[id]

    def expire_all(self) -> None:
        with self.lock:
            for issued in self.issued.values():
                issued.is_expired = True

    def signer(self, request: Request) -> Issued:
        """Checks the signature, which is in the URL or in a header."""
        query, headers = dict(request.query), request.headers
        if "authorization" in headers:
            credential, names, proof = re.findall("=([^,]+)", headers["authorization"])
            now, token = headers["x-amz-date"], headers["x-amz-security-token"]
            hashed = hashlib.sha256(request.body).hexdigest()
        else:
            credential, names, proof = query["X-Amz-Credential"], query["X-Amz-SignedHeaders"], query.pop("X-Amz-Signature")
            now, token, hashed = query["X-Amz-Date"], query["X-Amz-Security-Token"], "UNSIGNED-PAYLOAD"
        id, scope = credential.split("/", 1)
        issued, lines = self.issued[id], [request.method, urlsplit(request.target).path, encoded(query)]
        signed = {name: headers[name] for name in names.split(";")}
        assert token == issued.token and proof == signature(issued.secret, now, scope, lines, signed, hashed)
        return issued

    def guard(self, request: Request) -> Reply:
        """Answers for the bucket."""
        issued = self.signer(request)
        self.used.append(issued)
        return self.expiry if issued.is_expired else request.sign_again()

    def answer(self, request: Request) -> Reply:
        """Answers for all sources of credentials."""
        path, headers = urlsplit(request.target).path, request.headers
        has_session = headers.get("x-aws-ec2-metadata-token") == INSTANCE_TOKEN
        match request.method, path:
            case _, "/sts/":
                return self.assume_role(request)
            case "GET", "/process":
                return as_json({"Version": 1, **self.issue("process").fields()})
            case "GET", "/container" if headers.get("authorization") == CONTAINER_TOKEN:
                return as_json(self.issue("container").fields("Token"))
            case "PUT", "/latest/api/token" if "x-aws-ec2-metadata-token-ttl-seconds" in headers:
                return Reply(200, INSTANCE_TOKEN.encode())
            case "GET", _ if has_session and path == ROLES:
                return Reply(200, b"backup")
            case "GET", _ if has_session and path == ROLES + "backup":
                return as_json({"Code": "Success", **self.issue("instance").fields("Token")})
            case "GET", "/sso" if headers.get("x-amz-sso_bearer_token") == SSO_TOKEN:
                issued = self.issue("sso")
                fields = {name[0].lower() + name[1:]: value for name, value in issued.fields().items()}
                return as_json({"roleCredentials": fields | {"expiration": int(issued.expires * 1000)}})
        return Reply(401, f"refused {headers.get('authorization')}".encode())

    def assume_role(self, request: Request) -> Reply:
        query = request.query | dict(parse_qsl(request.body.decode()))
        action, role = query["Action"], query["RoleArn"].split("/")[-1]
        if action == "AssumeRole":
            source = self.signer(request).origin
        elif query["WebIdentityToken"] == self.web_token:
            source = "web"
        else:
            refusal = f"<Code>InvalidIdentityToken</Code><Message>not {query['WebIdentityToken']}</Message>"
            return Reply(400, f"<ErrorResponse><Error>{refusal}</Error></ErrorResponse>".encode())
        fields = "".join(f"<{name}>{it}</{name}>" for name, it in self.issue(f"{source} as {role}").fields().items())
        result = f"<{action}Result><Credentials>{fields}</Credentials></{action}Result>"
        return Reply(200, f"<{action}Response>{result}</{action}Response>".encode())
