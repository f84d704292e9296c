"""Copies of a schema registry."""

import collections
import contextlib
import http.server
import json
import threading
import time
import urllib.error
from collections.abc import Callable, Iterator

from .sites import FOUND_ERROR, Link, Site, codes, eventually, same


def register(site: Site, subject: str, field_type: str = "int", referenced: str | None = None) -> None:
    schema = {"type": "record", "name": subject, "fields": [{"name": "field", "type": referenced or field_type}]}
    references = [{"name": referenced, "subject": referenced, "version": 1}] if referenced else []
    site.registry(f"/subjects/{subject}/versions", {"schema": json.dumps(schema), "references": references})


def schema_identities() -> None:
    with Site() as east, Site() as west:
        east.ok("topic create orders")
        register(east, "purged")
        east.registry("/subjects/purged", method="DELETE")
        east.registry("/subjects/purged?permanent=true", method="DELETE")
        register(east, "zone")
        register(east, "address", referenced="zone")
        register(east, "price")
        register(east, "price", "long")
        east.registry("/subjects/price/versions/1", method="DELETE")
        east.registry("/config/price", {"compatibility": "NONE"}, "PUT")

        Link(east, west, f"--registry {east.registries[0]}")
        eventually(lambda: west.registry("/subjects/price/versions"), [2])
        register(east, "last")
        west.ok("link promote dr")

        same(west.registry("/config/price"), east.registry("/config/price"))
        for subject in ("zone", "address", "price", "last"):
            path = f"/subjects/{subject}/versions/1?deleted=true"
            original = east.registry(path)
            copy = west.registry(path)
            for field in ("id", "guid", "schema"):
                same(copy[field], original[field])
            same(copy.get("references"), original.get("references"))

        register(west, "local")
        assert west.registry("/subjects/local/versions/1")["id"] > original["id"]


def schema_conflict() -> None:
    with Site() as east, Site() as west:
        east.ok("topic create orders")
        register(east, "price")
        register(east, "zone")
        register(west, "local")
        conflict = {("schema_conflict", "price")}
        option = f"--registry {east.registries[0]}"
        same(codes(west.json(f"link check --source {east.bootstrap} {option}", FOUND_ERROR)["problems"]), conflict)

        link = Link(east, west, option)
        eventually(link.errors, conflict)
        eventually(lambda: codes(west.json("link promote dr --dry-run", FOUND_ERROR)["blockers"]), conflict)
        same(west.registry("/subjects"), ["local", "zone"])

        west.registry("/subjects/local", method="DELETE")
        west.registry("/subjects/local?permanent=true", method="DELETE")
        west.ok("link promote dr")
        same(west.registry("/schemas/ids/1")["schema"], east.registry("/schemas/ids/1")["schema"])


@contextlib.contextmanager
def slow_proxy(site: Site, hanging_paths: set[str], admits: Callable[[], bool] = lambda: True) -> Iterator[str]:
    """Yields the URL of a proxy for the site's registry, which never answers requests for some paths, and may refuse others."""
    release = threading.Event()

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            if self.path.partition("?")[0] in hanging_paths:
                release.wait()
                return

            with contextlib.suppress(OSError):
                if not admits():
                    self.send_response(429)
                    self.send_header("Retry-After", "1")
                    self.end_headers()
                    return

                try:
                    body = json.dumps(site.registry(self.path)).encode()
                except urllib.error.HTTPError as error:
                    self.send_error(error.code)
                    return

                self.send_response(200)
                self.send_header("Connection", "close")
                self.end_headers()
                self.wfile.write(body)

        def log_message(self, *_: object) -> None:
            """Keeps the requests out of the test's output."""

    class Server(http.server.ThreadingHTTPServer):
        request_queue_size = 64

    with Server(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            release.set()
            server.shutdown()


def slow_registry() -> None:
    hanging_paths: set[str] = set()
    with Site() as east, Site() as west, slow_proxy(east, hanging_paths) as url:
        east.ok("topic create orders")
        register(east, "price")
        Link(east, west, f"--registry {url}")
        eventually(lambda: west.registry("/subjects"), ["price"])

        hanging_paths.add("/subjects/price/versions/1")
        register(east, "price", "long")
        east.produce("orders", "a")
        west.ok("link promote dr")
        same(west.registry("/subjects/price/versions"), [1, 2])


def rate_limited_registry() -> None:
    """The registry allows 75 requests per second, as Confluent Cloud's does."""
    limit = 75
    requests: collections.Counter[int] = collections.Counter()
    lock = threading.Lock()

    def admits() -> bool:
        second = int(time.monotonic())
        with lock:
            requests[second] += 1
            return requests[second] <= limit

    with Site() as east, Site() as west, slow_proxy(east, set(), admits) as url:
        east.ok("topic create orders")
        for number in range(200):
            register(east, f"subject{number}")

        Link(east, west, f"--registry {url}")
        west.ok("link promote dr --wait 150")
        same(west.registry("/subjects"), east.registry("/subjects"))

    refused = sum(max(count - limit, 0) for count in requests.values())
    assert refused < requests.total() / 10, requests
