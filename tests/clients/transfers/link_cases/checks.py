"""The findings of `link check`, and the settings that a link refuses."""

from confluent_kafka import Consumer, TopicPartition
from support.directory_bucket import DirectoryBucket

from transfers.tier_cases.sites import COUNT, TOPIC, VALUE_BYTES, TieredSite

from .sites import FOUND_ERROR, Link, Site, codes, same


def tiered_source() -> None:
    with TieredSite({"bucket": str(DirectoryBucket().path)}) as east, Site() as west:
        east.fill()

        report = west.json(f"link check --source {east.bootstrap}")
        assert report["required_bytes"] >= 0.9 * COUNT * VALUE_BYTES, report
        assert ("tiered_source", TOPIC) in {(problem["code"], problem["resource"]) for problem in report["problems"]}, report


def offset_metadata() -> None:
    with Site().with_flags({"offset-metadata-max-bytes": 8000}) as east, Site() as west:
        east.ok("topic create orders audit")
        east.produce("orders", "a")
        east.commit("billing", "orders", 0)
        consumer = Consumer({"bootstrap.servers": east.bootstrap, "group.id": "billing", "log_level": 0})
        consumer.commit(offsets=[TopicPartition("orders", 0, 1, "x" * 5000)], asynchronous=False)
        consumer.close()

        check = f"link check --source {east.bootstrap}"
        same(codes(west.json(check, FOUND_ERROR)["problems"]), {("offset_metadata", "billing")})
        assert west.json(f"{check} --topics audit")["ready"]


def credentials_without_known_key() -> None:
    west = Site()
    secrets = west.directory / "secrets"
    secrets.mkdir()

    with west.with_flags({"link-secrets-dir": secrets}), Site() as east:
        east.ok("topic create orders")
        file = secrets / "east.properties"
        file.write_text("security.protocol=PLAINTEXT\n")
        link = Link(east, west, f"--credentials {file.name}")

        file.write_text("security_protocol=SSL\n")
        settings = f"--source {east.bootstrap} --credentials {file.name}"
        same(codes(west.json(f"link check {settings}", FOUND_ERROR)["problems"]), {("credentials", "")})
        west.refuses(f"link create second {settings}", "no key")
        west.refuses(f"link update dr {settings}", "no key")

        west.restart_all()
        east.produce("orders", "a")
        link.wait_for_copy("orders")
