"""The rows of the schema registry, which have no control."""

import contextlib
import functools
import http.client
import json
from collections.abc import Iterator

from support.harness import Cluster  # type: ignore[import-not-found]

from wide_cases.rows import Contender, Row, cpu_clock, timed

# The number of an Avro schema's fields, and of subjects.
SIZES = {"small": 1, "large": 100}
# The name of a row, and its method and path. A POST carries the subject's schema.
REQUESTS = [
    ("Schema by id", "GET", "/schemas/ids/{id}"),
    ("Latest version", "GET", "/subjects/{subject}/versions/latest"),
    ("Subjects", "GET", "/subjects"),
    ("Look up a schema", "POST", "/subjects/{subject}"),
    ("Register a known schema", "POST", "/subjects/{subject}/versions"),
    ("Check compatibility", "POST", "/compatibility/subjects/{subject}/versions/latest"),
]


def rows() -> Iterator[Row]:
    with contextlib.closing(Cluster(http=True)) as cluster:
        connection = http.client.HTTPConnection("127.0.0.1", cluster.http[0], timeout=60)

        def send(method: str, path: str, schema: str) -> bytes:
            body = schema.encode() if method == "POST" else None
            connection.request(method, path, body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            content = response.read()
            assert response.status == http.HTTPStatus.OK, content
            return content

        def prepare(method: str, path: str, schema: str) -> list[Contender]:
            return [Contender(timed(functools.partial(send, method, path, schema)), cpu_clock(cluster.processes.values()))]

        for size, count in SIZES.items():
            fields = [{"name": f"field_{number}", "type": "string"} for number in range(count)]
            schema = json.dumps({"schema": json.dumps({"type": "record", "name": "Order", "fields": fields})})
            ids = [json.loads(send("POST", f"/subjects/{size}-{number}/versions", schema))["id"] for number in range(count)]

            for name, method, path in REQUESTS:
                yield Row(f"{name}, {size}", functools.partial(prepare, method, path.format(id=ids[0], subject=f"{size}-0"), schema))
