"""A little issuer of tokens (RS256), by HTTPS: its key at /keys, and OAuth's grant `client_credentials` at /token.

For a login proxy, it also has OpenID Connect's discovery and the grant `authorization_code`.
"""

import base64
import http.server
import json
import pathlib
import secrets
import ssl
import tempfile
import threading
import time
import urllib.parse

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa

from support.harness import make_certificates

AUDIENCE = "raftline"


def encoded(some):
    return base64.urlsafe_b64encode(some).rstrip(b"=").decode()


class Issuer(http.server.ThreadingHTTPServer):
    """All its clients have one `secret`. `tokens` are all that it has made, `grants` counts those that were fetched.

    `groups` and `lifetimes` (in seconds) shape a user's next tokens. A browser at /authorize logs in as `browser_user`."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.directory = tempfile.TemporaryDirectory(prefix="raftline-issuer-")
        self.certificates = make_certificates(pathlib.Path(self.directory.name) / "certificates")
        self.ca = str(self.certificates / "ca.pem")
        self.url = f"https://127.0.0.1:{self.server_port}"
        self.secret, self.tokens, self.grants = secrets.token_hex(12), [], 0
        self.groups: dict[str, list[str]] = {}
        self.lifetimes: dict[str, int] = {}
        self.browser_user = ""
        self.rotate()
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.certificates / "node-1.pem", self.certificates / "node-1.key")
        self.socket = context.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def flags(self):
        """Those of a broker that trusts it."""
        return {"oauth-jwks": f"{self.url}/keys", "oauth-jwks-ca": self.ca, "oauth-issuer": self.url, "oauth-audience": AUDIENCE}

    def rotate(self):
        """A new key takes the place of the old one."""
        self.key_id, self.key = secrets.token_hex(4), rsa.generate_private_key(65537, 2048)

    def keys(self):
        modulus = encoded(self.key.public_key().public_numbers().n.to_bytes(256, "big"))
        return {"keys": [{"kty": "RSA", "use": "sig", "alg": "RS256", "kid": self.key_id, "n": modulus, "e": "AQAB"}]}

    def discovery(self) -> dict[str, object]:
        return {
            "issuer": self.url,
            "authorization_endpoint": f"{self.url}/authorize",
            "token_endpoint": f"{self.url}/token",
            "jwks_uri": f"{self.url}/keys",
            "id_token_signing_alg_values_supported": ["RS256"],
        }

    def token(self, user):
        """That of the user `stranger` is for another audience."""
        now, audience = int(time.time()), "others" if user == "stranger" else AUDIENCE
        header = {"alg": "RS256", "typ": "JWT", "kid": self.key_id}
        claims = {"iss": self.url, "aud": audience, "sub": user, "iat": now, "exp": now + self.lifetimes.get(user, 3600)}
        if user in self.groups:
            claims |= {"email": f"{user}@example.com", "groups": self.groups[user]}
        signed = ".".join(encoded(json.dumps(part).encode()) for part in (header, claims))
        token = f"{signed}.{encoded(self.key.sign(signed.encode(), padding.PKCS1v15(), hashes.SHA256()))}"
        self.tokens.append(token)
        return token


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        url = urllib.parse.urlsplit(self.path)
        if url.path == "/authorize":
            self.authorize(dict(urllib.parse.parse_qsl(url.query)))
        elif url.path == "/.well-known/openid-configuration":
            self.answer(200, self.server.discovery())
        else:
            self.answer(200, self.server.keys())

    def authorize(self, query: dict[str, str]) -> None:
        """Sends the browser back at once. The code is the user's name."""
        result = urllib.parse.urlencode({"code": self.server.browser_user, "state": query["state"]})
        self.send_response(302)
        self.send_header("Location", f"{query['redirect_uri']}?{result}")
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_POST(self):
        form = urllib.parse.parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
        if form["grant_type"] == ["authorization_code"]:
            token = self.server.token(form["code"][0])
            return self.answer(200, {"access_token": "unused", "id_token": token, "token_type": "Bearer", "expires_in": 3600})

        user, secret = base64.b64decode(self.headers["Authorization"].split()[1]).decode().split(":")
        if form["grant_type"] != ["client_credentials"] or secret != self.server.secret:
            return self.answer(401, {"error": "invalid_client"})
        self.server.grants += 1
        self.answer(200, {"access_token": self.server.token(user), "token_type": "Bearer", "expires_in": 3600})

    def answer(self, status, what):
        body = json.dumps(what).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass
