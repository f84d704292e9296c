"""A bucket that hangs or returns wrong bytes, and one that must be left alone."""

from transfers.link_cases.sites import eventually, same

from .sites import COUNT, TOPIC, check_values, polled_values, proxied_site
from .wire import KAFKA_STORAGE_ERROR, fetch


def hanging_bucket() -> None:
    with proxied_site(3, **{"backup-interval-ms": "1000"}) as (site, proxy):
        site.fill()

        with proxy.faulty("hang"):
            site.write(range(COUNT, COUNT + 100))
            eventually(lambda: fetch(site, {TOPIC: 0})[TOPIC], (KAFKA_STORAGE_ERROR, b""))

            killed = site.kill_leader()
            site.write(range(COUNT + 100, COUNT + 200))
            site.start(killed)
            site.wait_until_healthy()
            site.restart_all()
            same(site.deaths, [])

            # No request has timed out yet, so neither the startup nor this write has waited for one.
            site.write([COUNT + 200])
            same(sum(site.metric("raftline_bucket_errors_total", broker) for broker in site.processes), 0)
            site.check(range(COUNT, COUNT + 201), COUNT)

        site.wait_for_trim()
        site.check(range(COUNT + 201))


def wrong_bytes() -> None:
    with proxied_site() as (site, proxy):
        site.fill()
        with proxy.faulty("corrupt"):
            eventually(lambda: fetch(site, {TOPIC: 0})[TOPIC], (KAFKA_STORAGE_ERROR, b""))
            eventually(lambda: "corrupt" in site.ok("cluster health"))

        # The proxy has damaged a footer. Now only a record is wrong, and the consumer must wait for it.
        key = next(path.split("/", 2)[2] for method, path in proxy.requests if method == "GET" and path.endswith(".batches"))
        intact = proxy.store.get(key)
        proxy.store.put(key, intact[:500] + b"!" + intact[501:])
        proxy.requests.clear()

        with site.consumer() as consumer:
            eventually(lambda: proxy.count("GET") >= 3)
            same(consumer.poll(0), None)
            [damaged] = site.json("bucket verify --repair", status=10)["damaged"]
            same((damaged["damage"], damaged["start_offset"], damaged["repaired"]), ("corrupt", 0, False))

            proxy.store.delete(key)
            same(fetch(site, {TOPIC: 0})[TOPIC].batches, b"")
            eventually(lambda: "missing" in site.ok("cluster health"))

            proxy.store.put(key, intact)
            check_values(list(polled_values(consumer)), range(COUNT))


def idle_partitions() -> None:
    with proxied_site(3) as (site, proxy):
        site.fill()
        site.create("empty", 8, remote_storage_enable="true")
        site.ok("backup create")
        proxy.requests.clear()

        # Neither periodic backups, elections, restarts nor local reads touch a partition's objects.
        count = len(site.json("backup list"))
        site.ok("backup configure --interval 1s")
        site.restart_all()
        site.wait_until_healthy()
        site.wait_for_upload()
        site.check([COUNT - 1], COUNT - 1)
        eventually(lambda: len(site.json("backup list")) >= count + 3)
        same([request for request in proxy.requests if "topics" in request[1]], [])

        # A requested backup looks up the objects, but neither reads nor writes records.
        site.ok("backup create")
        same([request for request in proxy.requests if "topics" in request[1] and (request[0] != "GET" or ".batches" in request[1])], [])
