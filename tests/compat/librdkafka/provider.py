"""A mock OAuth provider for librdkafka's tests 0126 and 0142. Listens on a free loopback port and prints its URL.

usage: provider.py ISSUER_KEY FORGER_KEY     two RSA keys in PEM; needs openssl

/keys is the JWKS, /token issues valid tokens, /expired stale ones and /forged ones signed with the wrong key.
"""

import base64
import json
import math
import subprocess
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

ISSUER_KEY, FORGER_KEY = sys.argv[1:]
# Below connections.max.reauth.ms in run.sh, so that the token's expiry ends a session. librdkafka renews a token up to a
# second after 80% of its life and logs in again at 90%: with much less time it would present the old token again.
LIFETIME_S = 15


def openssl(*arguments, stdin=b""):
    return subprocess.run(["openssl", *arguments], input=stdin, stdout=subprocess.PIPE, check=True).stdout


def base64url(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def jwks():
    modulus = openssl("rsa", "-in", ISSUER_KEY, "-noout", "-modulus").decode().split("=")[1]
    key = {"kty": "RSA", "kid": "one", "use": "sig", "alg": "RS256", "e": "AQAB", "n": base64url(bytes.fromhex(modulus))}
    return {"keys": [key]}


def token(key, age_s=0):
    issued = time.time() - age_s
    claims = {"iss": "issuer", "aud": "kafka", "sub": "tester", "iat": int(issued), "exp": math.ceil(issued) + LIFETIME_S}
    text = ".".join(base64url(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "one"}, claims))
    signature = openssl("dgst", "-sha256", "-sign", key, stdin=text.encode())
    return {"access_token": f"{text}.{base64url(signature)}"}


def is_valid_grant(form):
    """Refuses what 0126 expects a provider to refuse. Secrets and signatures go unchecked: they never reach a broker."""
    if "assertion" in form:
        header = json.loads(base64.urlsafe_b64decode(form["assertion"].split(".")[0] + "=="))
        if header["alg"] != "RS256":
            return False
    return form.get("scope") == "kafka"


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        url = urlsplit(self.path)
        if url.path == "/keys":
            self.answer(200, jwks())
        else:
            # The form of request that Azure's metadata service takes.
            self.issue(url.path, {"api-version", "resource", "client_id"} <= dict(parse_qsl(url.query)).keys())

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        self.issue(self.path, is_valid_grant(dict(parse_qsl(body))))

    def issue(self, path, is_valid):
        tokens = {"/token": (ISSUER_KEY, 0), "/expired": (ISSUER_KEY, 3600), "/forged": (FORGER_KEY, 0)}
        if is_valid and path in tokens:
            self.answer(200, token(*tokens[path]))
        else:
            self.answer(400, {"error": "invalid_request"})

    def answer(self, status, content):
        body = json.dumps(content).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
print(f"http://127.0.0.1:{server.server_port}", flush=True)
server.serve_forever()
