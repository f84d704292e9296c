"""Cases in which the link logs in, as a user with only the permissions that docs/links.md lists."""

import contextlib
import functools
import re
import shutil

from confluent_kafka import ShareConsumer
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AdminClient,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)
from support.harness import ROOT, ServerGroup, wait_for
from support.kafka_cluster import KAFKA_CLUSTER_ID, write_properties
from support.kafka_wire import set_quota
from transfers.migration_cases.clients import (
    commit,
    committed,
    configs,
    configure,
    results,
    write,
)
from transfers.migration_cases.clusters import (
    PLAIN_MODULE,
    SCRAM_MODULE,
    SecuredSource,
    Target,
)
from transfers.migration_cases.link import NOT_HEALTHY, Link, codes

# The ACL resources for the rows of the page's table. librdkafka calls the cluster resource `broker`.
RESOURCES = {"Topics": ("topic", "*"), "Groups": ("group", "*"), "Share groups": ("group", "jobs"), "Cluster": ("broker", "kafka-cluster")}
ANY_ACL = AclBindingFilter("any", None, "any", None, None, "any", "any")


def logins(source: SecuredSource, target: Target) -> None:
    for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", None):
        topic = f"login-{mechanism or 'certificate'}".lower()
        source.create(topic)
        write(source, topic, 100)
        commit(source, topic, topic, [30])

        address = source.sasl_address if mechanism else source.tls_address
        link = Link.create(source, target, topic, credentials(source, target, mechanism), address)
        link.assert_copied(topic)
        link.promote()
        assert committed(target, topic, topic)[0].offset == 30


def acls_and_quotas(source: SecuredSource, target: Target) -> None:
    def quotas() -> set[tuple[str, float]]:
        return {(quota["key"], quota["rate"]) for quota in target.json("quota list")}

    admin = AdminClient({"bootstrap.servers": target.bootstrap})
    local = grant("local", "topic", "guarded", "read")
    results(admin.create_acls([local]))
    set_quota(target, "local", "producer_byte_rate", 1e6)

    revoked = grant("alice", "topic", "guarded", "write")
    denial = AclBinding("group", "guarded-", "prefixed", "User:bob", "127.0.0.1", "all", "deny")
    results(source.admin.create_acls([revoked, denial]))
    set_quota(source, "alice", "consumer_byte_rate", 2e6)
    source.create("guarded")

    link = Link.create(source, target, "guarded", f"{credentials(source, target)} --copy-acls --copy-quotas", source.sasl_address)
    expected = acls(source.admin) | {local, revoked, denial}
    link.wait_for("copy of the ACLs", lambda: acls(admin) == expected)
    link.wait_for("copy of the quota", lambda: quotas() == {("producer_byte_rate", 1e6), ("consumer_byte_rate", 2e6)})

    results(source.admin.delete_acls([AclBindingFilter("any", None, "any", "User:alice", None, "any", "any")]))
    set_quota(source, "alice", "consumer_byte_rate", None)
    link.wait_for("revocation of the ACL", lambda: acls(admin) == expected - {revoked})
    link.wait_for("removal of the quota", lambda: quotas() == {("producer_byte_rate", 1e6)})

    link.promote()
    assert acls(admin) == expected - {revoked}


def share_group(source: SecuredSource, target: Target) -> None:
    """The group has finished partition 0, and has a backlog in partition 1."""
    source.create("jobs", 2)
    configure(source, "group", "jobs", share_auto_offset_reset="earliest", share_record_lock_duration_ms=45_000)
    for end in (10, 20):
        for partition in (0, 1):
            write(source, "jobs", 10, partition)
        accept_jobs(source, [end, end])
    write(source, "jobs", 10, partition=1)

    Link.create(source, target, "jobs", credentials(source, target), source.sasl_address).promote()
    assert configs(target, "group", "jobs")["share.record.lock.duration.ms"] == "45000"

    # The start offset that Kafka reports omits the latest acknowledgement, so partition 1 repeats one batch.
    write(target, "jobs", 10)
    offsets = accept_jobs(target, [30, 30])
    assert offsets == [list(range(20, 30)), list(range(10, 30))], offsets


def findings(source: SecuredSource, target: Target) -> None:
    def check(topics: str, status: int, **login: str) -> dict:
        return target.json(f"link check --source {source.sasl_address} --topics {topics} {credentials(source, target, **login)}", status)

    source.create("survey", 2, max_message_bytes=32 << 20, index_interval_bytes=100)
    write(source, "survey", 100)
    set_quota(source, "carol", "producer_byte_rate", 3e6)
    denials = [("survey-no-read", "read"), ("survey-no-configs", "describe_configs")]
    for topic, operation in denials:
        results(source.admin.create_acls([AclBinding("topic", topic, "literal", "User:link", "*", operation, "deny")]))
        source.create(topic)
    source.create("survey-taken")
    target.create("survey-taken")

    report = check("survey", 0)
    size = sum(file.stat().st_size for file in source.data_dir(1).glob("survey-[01]/*.log"))
    assert report["source_cluster"] == KAFKA_CLUSTER_ID, report
    assert report["topics"] == [{"topic": "survey", "partition_count": 2, "size_bytes": size}], report
    assert report["required_bytes"] == 3 * size, report
    assert codes([problem for problem in report["problems"] if problem["severity"] == "warning"]) == {
        ("batch_limit", "survey"),
        ("password_needed", "link"),
        ("login_mechanism", "PLAIN"),
        ("acls_not_copied", ""),
        ("quotas_not_copied", ""),
    }, report
    assert ("config_skipped", "survey") in codes(report["problems"]), report
    assert ("not_checked", "") not in codes(report["problems"]), report

    errors = [problem for problem in check("survey.*", NOT_HEALTHY)["problems"] if problem["severity"] == "error"]
    assert codes(errors) == {("topic_exists", "survey-taken"), *(("missing_permission", topic) for topic, _ in denials)}, errors

    problems = check("survey", NOT_HEALTHY, password="wrong")["problems"]
    assert [problem["code"] for problem in problems] == ["credentials"], problems
    assert "survey" not in target.metadata()[1]


def few_permissions(source: SecuredSource, target: Target) -> None:
    for topic in ("veiled", "veiled-payments"):
        source.create(topic)
        write(source, topic, 10)
    commit(source, "veiled-billing", "veiled", [5])

    options = f"{credentials(source, target)} --topics veiled-payments --groups veiled-billing"
    resources = [("broker", "kafka-cluster"), ("topic", "veiled-payments"), ("group", "veiled-billing")]
    denials = [AclBinding(kind, name, "literal", "User:link", "*", "all", "deny") for kind, name in resources]
    results(source.admin.create_acls(denials))
    wait_for("the denials", lambda: acls(source.admin) >= set(denials))

    try:
        missing = {("named_topic_missing", "veiled-payments"), ("named_group_missing", "veiled-billing")}
        problems = target.json(f"link check --source {source.sasl_address} --topics veiled {options}")["problems"]
        assert codes([problem for problem in problems if "may not describe" in problem["message"]]) == missing, problems
        assert any("users" in problem["message"] and "CLUSTER_AUTHORIZATION_FAILED" in problem["message"] for problem in problems), problems

        link = Link.create(source, target, "veiled", options, source.sasl_address)
        link.catch_up("veiled")
        assert codes(link.run("promote --dry-run", NOT_HEALTHY)["blockers"]) == missing
    finally:
        results(source.admin.delete_acls([AclBindingFilter(kind, name, "literal", "User:link", "*", "all", "deny") for kind, name in resources]))

    link.promote()
    assert committed(target, "veiled-billing", "veiled")[0].offset == 5
    assert target.end("veiled-payments") == 10


def credentials(source: SecuredSource, target: Target, mechanism: str | None = "SCRAM-SHA-512", password: str = "") -> str:
    """Writes a client.properties file, and returns the option that names it. Without a mechanism, it uses mutual TLS."""
    create_user(source)
    settings = {"ssl.truststore.type": "PEM", "ssl.truststore.location": "ca.pem"}
    shutil.copy(source.certificates / "ca.pem", target.secrets)

    if mechanism:
        module = PLAIN_MODULE if mechanism == "PLAIN" else SCRAM_MODULE
        login = f'{module} required username="link" password="{password or source.password}";'
        settings |= {"security.protocol": "SASL_SSL", "sasl.mechanism": mechanism, "sasl.jaas.config": login}
    else:
        store = shutil.copy(source.key_store("link"), target.secrets)
        settings |= {"security.protocol": "SSL", "ssl.keystore.type": "PEM", "ssl.keystore.location": store}

    file = write_properties(target.secrets / f"{mechanism or 'certificate'}{password}.properties", settings)
    return f"--credentials {file.name}"


@functools.cache
def create_user(source: SecuredSource) -> None:
    for mechanism in (ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512):
        change = UserScramCredentialUpsertion("link", ScramCredentialInfo(mechanism, 4096), source.password.encode())
        results(source.admin.alter_user_scram_credentials([change]))

    table = (ROOT / "docs/links.md").read_text().split("| resource | permission |")[1].split("\n\n")[0]
    grants = []
    for row in table.splitlines()[2:]:
        _, resource, permissions, *_ = row.split("|")
        for permission in re.findall(r"`(\w+)`", permissions):
            grants.append(grant("link", *RESOURCES[resource.strip()], permission.replace("Configs", "_configs")))

    results(source.admin.create_acls(grants))
    wait_for("the link's permissions", lambda: acls(source.admin) >= set(grants))


def grant(user: str, kind: str, name: str, operation: str) -> AclBinding:
    return AclBinding(kind, name, "literal", f"User:{user}", "*", operation, "allow")


def acls(admin: AdminClient) -> set[AclBinding]:
    return set(admin.describe_acls(ANY_ACL).result(60))


def accept_jobs(cluster: ServerGroup, ends: list[int]) -> list[list[int]]:
    """Accepts each partition's records up to its end as a member of the share group, and returns their offsets."""
    offsets = [[] for _ in ends]
    with contextlib.closing(ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": "jobs"})) as consumer:

        def has_all() -> bool:
            for record in consumer.poll(0.2):
                offsets[record.partition()].append(record.offset())
            return all(end - 1 in accepted for end, accepted in zip(ends, offsets, strict=True))

        consumer.subscribe(["jobs"])
        wait_for(f"the jobs up to {ends}", has_all, 60)
        assert not any(consumer.commit_sync().values())
    return offsets
