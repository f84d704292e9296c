"""An OAuth token server on loopback, whose tokens expire within seconds."""

import base64
import contextlib
import http.server
import json
import math
import pathlib
import secrets
import ssl
import threading
import time
import urllib.parse

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from support.harness import make_certificates

TOKEN_SECONDS = 8
# A token's audience is the requested scope.
AUDIENCE = "kafka"


class TokenServer(http.server.ThreadingHTTPServer):
    """Grants signed tokens to every client that knows `secret`. Requests hang while `is_up` is clear."""

    def __init__(self, directory: pathlib.Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"https://127.0.0.1:{self.server_port}/token"
        self.secret = secrets.token_urlsafe(18)
        self.tokens: list[str] = []
        self.is_up = threading.Event()
        self.is_up.set()

        self.key = rsa.generate_private_key(65537, 2048)
        modulus = encode(self.key.public_key().public_numbers().n.to_bytes(256, "big"))
        self.key_set = directory / "jwks.json"
        self.key_set.write_text(json.dumps({"keys": [{"kty": "RSA", "use": "sig", "alg": "RS256", "kid": "1", "n": modulus, "e": "AQAB"}]}))

        certificates = make_certificates(directory / "token-certificates")
        self.ca = certificates / "ca.pem"
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificates / "node-1.pem", certificates / "node-1.key")
        self.socket = context.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def grant(self, client: str, audience: str) -> str:
        now = time.time()
        header = {"alg": "RS256", "typ": "JWT", "kid": "1"}
        claims = {"iss": self.url, "aud": audience, "sub": client, "iat": math.floor(now), "exp": math.ceil(now) + TOKEN_SECONDS}
        signed = ".".join(encode(json.dumps(part).encode()) for part in (header, claims))

        token = f"{signed}.{encode(self.key.sign(signed.encode(), padding.PKCS1v15(), hashes.SHA256()))}"
        self.tokens.append(token)
        return token


class Handler(http.server.BaseHTTPRequestHandler):
    server: TokenServer

    def do_POST(self) -> None:
        form = dict(urllib.parse.parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        client, _, secret = base64.b64decode(self.headers["Authorization"].removeprefix("Basic ")).decode().partition(":")
        self.server.is_up.wait()

        if form["grant_type"] == "client_credentials" and secret == self.server.secret:
            self.answer(200, {"access_token": self.server.grant(client, form["scope"]), "token_type": "Bearer", "expires_in": TOKEN_SECONDS})
        else:
            self.answer(401, {"error": "invalid_client", "error_description": f"{secret} is wrong"})

    def answer(self, status: int, document: dict[str, object]) -> None:
        body = json.dumps(document).encode()

        # The client of a request that hung has closed its connection.
        with contextlib.suppress(OSError):
            self.send_response(status)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()
