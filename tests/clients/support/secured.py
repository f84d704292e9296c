"""A cluster that lets no stranger in."""

import secrets
import urllib.request

from support.harness import Cluster, checked, plain_environment


def librdkafka_settings(login):
    """For a login as driven.py has it."""
    common = {"ssl.ca.location": login["ca"]}
    if "cert" in login:
        return {**common, "security.protocol": "SSL", "ssl.certificate.location": login["cert"], "ssl.key.location": login["key"]}
    common |= {"security.protocol": "SASL_SSL", "sasl.mechanism": login["mechanism"]}
    if "token_url" not in login:
        return {**common, "sasl.username": login["user"], "sasl.password": login["password"]}
    return {
        **common,
        "sasl.oauthbearer.method": "oidc",
        "sasl.oauthbearer.client.id": login["user"],
        "sasl.oauthbearer.client.secret": login["password"],
        "sasl.oauthbearer.token.endpoint.url": login["token_url"],
        "https.ca.location": login["token_ca"],
    }


class Secured(Cluster):
    """A secured cluster with users, and the ways in which they log in."""

    def __init__(self, certified=(), **options):
        self.passwords = {}
        super().__init__(secured=True, http=True, sasl=True, certified=certified, **options)

    def administer(self, line, **options):
        """As `do`, without a word."""
        return checked(line[:80], self.cli_command(line), env=plain_environment(), **options)

    def add_user(self, user):
        self.passwords[user] = secrets.token_hex(12)
        self.administer(f"user create {user} --password-stdin", input=self.passwords[user])

    def cli_login(self, user):
        """What a line for `cli` needs to be this user's, by SCRAM."""
        file = self.directory / f"{user}.password"
        if not file.exists():
            file.touch(0o600)
            file.write_text(self.passwords[user])
        return f"--username {user} --password-file {file}"

    def by_password(self, user, mechanism="SCRAM-SHA-256"):
        return {"ca": self.ca, "mechanism": mechanism, "user": user, "password": self.passwords[user]}

    def bootstrap_for(self, login):
        return ",".join(f"127.0.0.1:{port}" for port in (self.sasl if "mechanism" in login else self.kafka))

    def kcat_command(self, login):
        settings = (f"-X{name}={value}" for name, value in librdkafka_settings(login).items())
        return ["kcat", "-b", self.bootstrap_for(login), *settings]

    def metrics(self):
        pages = (urllib.request.urlopen(f"{broker}/metrics", timeout=30, context=self.tls()) for broker in self.registries)
        return "".join(page.read().decode() for page in pages)

    def counted(self, series):
        """In all brokers together."""
        return sum(float(line.split()[-1]) for line in self.metrics().splitlines() if line.startswith(series))
