"""A mock of Amazon's Security Token Service, with AssumeRoleWithWebIdentity. It answers in JSON if `Accept` asks for that."""

import http.server
import itertools
import json
import re
import threading
import time
from collections.abc import Mapping
from dataclasses import dataclass

from . import s3
from .mock_s3 import Request

ROLE = "arn:aws:iam::000000000000:role/brokers"


@dataclass
class Grant:
    """Temporary credentials."""

    secret: str
    session_token: str
    expires_at: int
    is_used: bool = False


def to_xml(value: object) -> str:
    if isinstance(value, Mapping):
        return "".join(f"<{name}>{to_xml(inner)}</{name}>" for name, inner in value.items())
    return str(value)


class Handler(http.server.BaseHTTPRequestHandler):
    server: "Sts"

    def log_message(self, format: str, *args: object) -> None:
        pass

    def do_POST(self) -> None:
        form = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        status, document = self.server.assume_role(s3.query_of(self.path) | s3.query_of(f"?{form}"))
        wants_json = self.server.always_json or "application/json" in self.headers.get("accept", "")
        body = (json.dumps(document) if wants_json else to_xml(document)).encode()
        self.send_response(status)
        self.send_header("content-type", "application/json" if wants_json else "text/xml")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Sts(http.server.ThreadingHTTPServer):
    """Serves until the process ends."""

    def __init__(self, identity_token: str) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        # The only one that is accepted.
        self.identity_token = identity_token
        self.lifetime_s = 3600
        self.always_json = False
        # By access key.
        self.grants: dict[str, Grant] = {}
        self._numbers = itertools.count()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def assume_role(self, query: Mapping[str, str]) -> tuple[int, object]:
        if query.get("Action") != "AssumeRoleWithWebIdentity" or query.get("RoleArn") != ROLE:
            return 403, {"ErrorResponse": {"Error": {"Code": "AccessDenied", "Message": "Not authorized to assume the role."}}}
        if query.get("WebIdentityToken") != self.identity_token:
            return 400, {"ErrorResponse": {"Error": {"Code": "InvalidIdentityToken", "Message": "The token is not valid."}}}
        key = f"TEMPORARY{next(self._numbers)}"
        grant = self.grants[key] = Grant(f"secret-of-{key}", f"session-of-{key}", int(time.time()) + self.lifetime_s)
        credentials = {
            "AccessKeyId": key,
            "SecretAccessKey": grant.secret,
            "SessionToken": grant.session_token,
            "Expiration": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(grant.expires_at)),
        }
        return 200, {"AssumeRoleWithWebIdentityResponse": {"AssumeRoleWithWebIdentityResult": {"Credentials": credentials}}}

    def refusal(self, request: Request) -> str | None:
        """S3's error code, unless the request is signed with valid credentials from here."""
        header = request.headers.get("authorization", "")
        fields = re.search(r"Credential=(\w+)/.*SignedHeaders=([^,]+)", header)
        if not fields or not (grant := self.grants.get(fields[1])):
            return "InvalidAccessKeyId"
        signed = {name: request.headers[name] for name in fields[2].split(";")}
        if header != s3.authorization(request.method, request.target, signed, fields[1], grant.secret):
            return "SignatureDoesNotMatch"
        if signed.get("x-amz-security-token") != grant.session_token:
            return "InvalidToken"
        if time.time() > grant.expires_at:
            return "ExpiredToken"
        grant.is_used = True
        return None
