"""Cases in which the link logs in as at a managed Kafka: with OAuth client credentials, or with an AWS key."""

import json
import pathlib
import secrets
import shutil
import time
from collections.abc import Callable

from support.kafka_cluster import write_properties
from transfers.migration_cases.access import create_user
from transfers.migration_cases.clients import write
from transfers.migration_cases.clusters import SecuredSource, Target
from transfers.migration_cases.link import NOT_HEALTHY, Link
from transfers.migration_cases.token_server import AUDIENCE, TOKEN_SECONDS, TokenServer

SESSION_SECONDS = 4
REGION = "eu-west-1"
OAUTH_PACKAGE = "org.apache.kafka.common.security.oauthbearer"
OAUTH_MODULE = f"{OAUTH_PACKAGE}.OAuthBearerLoginModule"


class TokenSource(SecuredSource):
    """Adds two OAUTHBEARER listeners with short sessions. Kafka's own validator serves one, and IamLoginHandler.java the other."""

    def start_all(self) -> None:
        self.oauth_address, self.iam_address = (f"127.0.0.1:{port}" for port in self._free_ports(2))
        self.token_server = TokenServer(self.directory)
        self.aws_keys = self.directory / "aws-keys.properties"
        self.jvm_flags = [
            *self.jvm_flags,
            f"-Diam.keys={self.aws_keys}",
            f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={self.token_server.key_set.as_uri()}",
            f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.files={self.token_server.key_set}",
            "-Dorg.slf4j.simpleLogger.log.kafka.network.Processor=debug",
        ]
        super().start_all()

    def settings(self, broker: int) -> dict[str, object]:
        settings = super().settings(broker)
        settings |= {
            "listeners": f"{settings['listeners']},OAUTH://{self.oauth_address},IAM://{self.iam_address}",
            "listener.security.protocol.map": f"{settings['listener.security.protocol.map']},OAUTH:SASL_SSL,IAM:SASL_SSL",
            "connections.max.reauth.ms": SESSION_SECONDS * 1000,
            "sasl.oauthbearer.jwks.endpoint.url": self.token_server.key_set.as_uri(),
            "sasl.oauthbearer.expected.issuer": self.token_server.url,
            "sasl.oauthbearer.expected.audience": AUDIENCE,
            "sasl.oauthbearer.clock.skew.seconds": 0,
        }

        for listener, handler in (("oauth", f"{OAUTH_PACKAGE}.OAuthBearerValidatorCallbackHandler"), ("iam", "IamLoginHandler")):
            settings[f"listener.name.{listener}.sasl.enabled.mechanisms"] = "OAUTHBEARER"
            settings[f"listener.name.{listener}.oauthbearer.sasl.jaas.config"] = f"{OAUTH_MODULE} required;"
            settings[f"listener.name.{listener}.oauthbearer.sasl.server.callback.handler.class"] = handler
        return settings

    def accept_aws_keys(self, keys: dict[str, str]) -> None:
        replace_properties(self.aws_keys, {"region": REGION, **keys})

    def iam_logins(self, key_id: str) -> int:
        return self.log(1).read_text(errors="replace").count(f"IAM login of {key_id}")

    def expired_sessions(self) -> int:
        """Counts the connections that Kafka has closed because they sent a request after their session's end."""
        log = self.log(1).read_text(errors="replace")
        assert "listening to new connection" in log, "Kafka does not log its connections"
        return log.count("Disconnecting expired channel")


def oauth(source: TokenSource, target: Target) -> None:
    server = source.token_server
    source.create("oauth")
    link = Link.create(source, target, "oauth", credentials(source, target, "oauth", java_settings(server)), source.oauth_address)

    # A broker needs one token per half lifetime, for all of its connections.
    granted = len(server.tokens)
    seconds = copy_for(link, 2 * TOKEN_SECONDS)
    assert 2 <= len(server.tokens) - granted <= target.size * (2 * seconds / TOKEN_SECONDS + 2), (len(server.tokens), granted, seconds)
    wait_until_constant(link, "expired sessions", source.expired_sessions)

    old_secret = server.secret
    server.secret = secrets.token_urlsafe(18)
    credentials(source, target, "oauth", librdkafka_settings(server))
    copy_for(link, TOKEN_SECONDS + 2)

    def is_outage_reported() -> bool:
        return any(partition["state"] == "retrying" and "the token server" in json.dumps(partition) for partition in link.partitions("oauth"))

    server.is_up.clear()
    try:
        link.wait_for("report of the hung token server", is_outage_reported, 120)
        report = json.dumps(link.run("describe"))
        write(source, "oauth", 10)
    finally:
        server.is_up.set()

    link.assert_copied("oauth")
    link.promote()
    assert_hidden(target, report, [old_secret, server.secret, *server.tokens])


def oauth_mistakes(source: TokenSource, target: Target) -> None:
    server = source.token_server
    wrong_secret = secrets.token_urlsafe(18)

    for change, cause in [
        ({"sasl.oauthbearer.client.secret": wrong_secret}, "invalid_client"),
        ({"sasl.oauthbearer.scope": "another-audience"}, "SASL_AUTHENTICATION_FAILED"),
        ({"https.ca.location": "ca.pem"}, "TLS with the token server"),
    ]:
        message = refusal(target, source.oauth_address, credentials(source, target, "oauth-mistake", librdkafka_settings(server) | change))
        assert cause in message, message
        assert_hidden(target, message, [wrong_secret, server.secret, *server.tokens])


def iam(source: TokenSource, target: Target) -> None:
    old_secret, new_secret, session_token = (f"{secrets.token_hex(12)}/+=" for _ in range(3))
    old_key = {"AKIAOLD.secret": old_secret}
    new_key = {"ASIANEW.secret": new_secret, "ASIANEW.token": session_token}
    source.accept_aws_keys(old_key | new_key)
    source.create("iam")

    old_settings = iam_settings("AKIAOLD", old_secret)
    for change in ({"aws_secret_access_key": new_secret}, {"aws_region": "us-east-2"}):
        message = refusal(target, source.iam_address, credentials(source, target, "iam", old_settings | change))
        assert "SASL_AUTHENTICATION_FAILED" in message and "AWS key" in message, message

    link = Link.create(source, target, "iam", credentials(source, target, "iam", old_settings), source.iam_address)
    wait_until_constant(link, "expired sessions", source.expired_sessions)

    # The link stops using the old key, although that key still works.
    credentials(source, target, "iam", iam_settings("ASIANEW", new_secret) | {"aws_session_token": session_token})
    wait_until_constant(link, "logins with the old key", lambda: source.iam_logins("AKIAOLD"))
    assert source.iam_logins("AKIAOLD") > 0 and source.iam_logins("ASIANEW") > 0

    source.accept_aws_keys(new_key)
    link.assert_copied("iam")
    report = json.dumps(link.run("describe"))
    link.promote()
    assert_hidden(target, report + message, [secret.removesuffix("/+=") for secret in (old_secret, new_secret, session_token)])


def java_settings(server: TokenServer) -> dict[str, str]:
    options = f"clientId='link' clientSecret='{server.secret}' scope='{AUDIENCE}' ssl.truststore.location='token-ca.pem'"
    return {
        "sasl.mechanism": "OAUTHBEARER",
        "sasl.oauthbearer.token.endpoint.url": server.url,
        "sasl.login.callback.handler.class": f"{OAUTH_PACKAGE}.OAuthBearerLoginCallbackHandler",
        "sasl.jaas.config": f"{OAUTH_MODULE} required {options} extension_logicalCluster='lkc-1' extension_identityPoolId='pool-2';",
    }


def librdkafka_settings(server: TokenServer) -> dict[str, str]:
    return {
        "sasl.mechanisms": "OAUTHBEARER",
        "sasl.oauthbearer.method": "oidc",
        "sasl.oauthbearer.token.endpoint.url": server.url,
        "sasl.oauthbearer.client.id": "link",
        "sasl.oauthbearer.client.secret": server.secret,
        "sasl.oauthbearer.scope": AUDIENCE,
        "https.ca.location": "token-ca.pem",
    }


def iam_settings(key_id: str, secret: str) -> dict[str, str]:
    return {
        "sasl.mechanism": "AWS_MSK_IAM",
        "sasl.jaas.config": "software.amazon.msk.auth.iam.IAMLoginModule required;",
        "sasl.client.callback.handler.class": "software.amazon.msk.auth.iam.IAMClientCallbackHandler",
        "aws_access_key_id": key_id,
        "aws_secret_access_key": secret,
        "aws_region": REGION,
    }


def credentials(source: TokenSource, target: Target, name: str, login: dict[str, str]) -> str:
    """Writes or replaces a client.properties file, and returns the option that names it."""
    create_user(source)
    for authority, copy in ((source.certificates / "ca.pem", "ca.pem"), (source.token_server.ca, "token-ca.pem")):
        pathlib.Path(shutil.copy(authority, target.secrets / "new.pem")).replace(target.secrets / copy)

    replace_properties(target.secrets / f"{name}.properties", {"security.protocol": "SASL_SSL", "ssl.truststore.location": "ca.pem", **login})
    return f"--credentials {name}.properties"


def replace_properties(file: pathlib.Path, settings: dict[str, str]) -> None:
    """Writes a file so that a running broker never reads a part of it."""
    write_properties(file.with_suffix(".new"), settings).replace(file)


def copy_for(link: Link, seconds: int) -> float:
    """Writes to the link's topic for this long, and waits for the copy. Returns the seconds that both took."""
    started = time.monotonic()
    link.wait_for("end of the load", lambda: write(link.source, link.name, 10) and time.monotonic() > started + seconds)
    link.catch_up(link.name)
    return time.monotonic() - started


def wait_until_constant(link: Link, what: str, count: Callable[[], int]) -> None:
    """Copies until a count stays the same for two sessions. A busy machine delays some renewals, whereas a fault affects every session."""

    def is_constant() -> bool:
        before = count()
        copy_for(link, 2 * SESSION_SECONDS)
        return count() == before

    link.wait_for(f"period without {what}", is_constant, 120)


def refusal(target: Target, address: str, options: str) -> str:
    """Returns the message with which `link check` rejects a credentials file."""
    problems = target.json(f"link check --source {address} {options}", NOT_HEALTHY)["problems"]
    assert [problem["code"] for problem in problems] == ["credentials"], problems
    return problems[0]["message"]


def assert_hidden(target: Target, output: str, hidden: list[str]) -> None:
    """Searches a command's output and the brokers' logs."""
    logs = "".join(target.log(broker).read_text(errors="replace") for broker in target.processes)
    assert not [secret for secret in hidden if secret in output or secret in logs]
