"""The console behind oauth2-proxy, with the options that docs/console.md gives. tests/clients/kafka_clients/logins runs it."""

import contextlib
import json
import pathlib
import secrets
import shutil
import socket
import ssl
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator

from support.harness import TARGET, checked, wait_for
from support.issuer import AUDIENCE, Issuer
from support.secured import Secured

PACKAGE = "oauth2-proxy=7.15.1"


def installed() -> pathlib.Path:
    folder = TARGET.resolve() / "oauth2-proxy"
    program = folder / "bin/oauth2-proxy"
    if not program.exists():
        if not shutil.which("micromamba"):
            sys.exit(f"oauth2-proxy is missing: install micromamba, or put the program at {program}")
        checked("install oauth2-proxy", ["micromamba", "create", "--yes", "--prefix", folder, "--channel", "conda-forge", PACKAGE])
    return program


@contextlib.contextmanager
def running_proxy(cluster: Secured, issuer: Issuer) -> Iterator[str]:
    """Yields the URL of a proxy in front of the first broker."""
    (port,) = cluster._free_ports(1)
    url = f"http://127.0.0.1:{port}"
    command = [
        installed(),
        "--provider=oidc",
        f"--oidc-issuer-url={issuer.url}",
        f"--client-id={AUDIENCE}",
        "--email-domain=*",
        f"--redirect-url={url}/oauth2/callback",
        f"--upstream={cluster.registries[0]}",
        "--pass-authorization-header",
        "--skip-provider-button",
        f"--http-address=127.0.0.1:{port}",
        f"--provider-ca-file={issuer.ca}",
        # Without this, the issuer's CA would replace the system's for the broker too.
        "--use-system-trust-store",
        "--cookie-secure=false",
    ]
    environment = {
        "OAUTH2_PROXY_CLIENT_SECRET": issuer.secret,
        "OAUTH2_PROXY_COOKIE_SECRET": secrets.token_hex(16),
        "SSL_CERT_FILE": cluster.ca,
    }
    log = cluster.directory / "oauth2-proxy.log"

    def is_listening() -> bool:
        assert process.poll() is None, log.read_text()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with log.open("wb") as output, subprocess.Popen(command, env=environment, stdout=output, stderr=output) as process:
        try:
            wait_for("oauth2-proxy listens", is_listening)
            yield url
        finally:
            process.kill()


class Browser:
    """A user who has logged in at the issuer, and then sends only the proxy's cookie."""

    def __init__(self, url: str, issuer: Issuer, user: str, groups: list[str]) -> None:
        self.url = url
        self.opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}),
            urllib.request.HTTPCookieProcessor(),
            urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=issuer.ca)),
        )

        issuer.groups[user] = groups
        issuer.browser_user = user
        with self.opener.open(f"{url}/console/api/session", timeout=30) as response:
            self.session = json.load(response)

    def status(self, path: str, body: object = None, origin: str | None = None) -> int:
        """Sends a GET, or with a body a PUT as the console's page does."""
        request = urllib.request.Request(f"{self.url}{path}")
        if body is not None:
            headers = {"Content-Type": "application/json", "Origin": origin or self.url}
            request = urllib.request.Request(request.full_url, json.dumps(body).encode(), headers, method="PUT")

        try:
            with self.opener.open(request, timeout=30) as response:
                return response.status
        except urllib.error.HTTPError as error:
            return error.code


def console_follows_groups(cluster: Secured, issuer: Issuer) -> None:
    cluster.administer("acl create Group:operators create,describe topic:proxied- --prefixed")
    cluster.administer("acl create Group:guests all topic:proxied- --prefixed --deny")
    # A broker that knows this topic knows the ACLs too.
    cluster.create("proxied-old")

    with running_proxy(cluster, issuer) as url:
        operator = Browser(url, issuer, "olga", ["operators"])
        outsider = Browser(url, issuer, "otto", [])
        guest = Browser(url, issuer, "gus", ["operators", "guests"])
        assert operator.session["principal"] == "User:olga", operator.session
        assert operator.status("/console") == 200

        # The proxy reuses its connection to the broker for all of them.
        found = [user.status("/console/api/partitions?name=proxied-old") for user in (operator, outsider, operator, guest)]
        assert found == [200, 403, 200, 403], found

        create = ("/console/api/changes", {"changes": [{"create_topic": {"name": "proxied-new", "partitions": 1}}]})
        found = [guest.status(*create), operator.status(*create, origin="https://elsewhere.example"), operator.status(*create)]
        assert found == [403, 403, 200], found
