"""A cluster that lets no stranger in."""

import secrets
import ssl
import urllib.request

from harness import CLI, Cluster, checked, plain_environment


def make_certificates(directory, *clients):
    command = [CLI, "cert", "dev", "--out", directory, "--cluster=clients", "--clients", ",".join(("admin", *clients))]
    checked("make certificates", command, env=plain_environment())
    return directory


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
    """TLS on every door, and ACLs enforced. The ports of `kafka` are the listener CERTIFIED, those of `sasl` the listener LOGINS.

    Each of `certified` has a certificate, whose user is that name in small letters. What the harness asks, it asks as the super
    user `admin`."""

    def __init__(self, certified=(), **flags):
        self.certified = certified
        self.certificates = None
        self.passwords = {}
        usual = {
            "peer-tls": "required",
            "acls": "enforce",
            "super-users": "User:admin",
            "tls-principal-rules": "RULE:^CN=([^,]*).*$/$1/L,DEFAULT",
        }
        super().__init__(http=True, **{**usual, **flags})

    def start_all(self):
        if self.certificates is None:
            self.certificates = make_certificates(self.directory / "certificates", *self.certified)
            self.ca = str(self.certificates / "ca.pem")
            self.sasl = self._free_ports(self.size)
        super().start_all()

    def listeners(self, broker):
        return [
            f"--grpc=sasl+tls://127.0.0.1:{self.grpc[broker - 1]}",
            f"--http=sasl+tls://127.0.0.1:{self.http[broker - 1]}",
            f"--kafka=CERTIFIED=mtls://127.0.0.1:{self.kafka[broker - 1]}",
            f"--kafka=LOGINS=sasl+tls://127.0.0.1:{self.sasl[broker - 1]}",
            f"--tls-ca={self.ca}",
            f"--tls-cert={self.certificates}/node-{broker}.pem",
            f"--tls-key={self.certificates}/node-{broker}.key",
        ]

    @property
    def registries(self):
        return [f"https://127.0.0.1:{port}" for port in self.http]

    def tls(self, name="admin"):
        context, login = ssl.create_default_context(cafile=self.ca), self.by_certificate(name)
        context.load_cert_chain(login["cert"], login["key"])
        return context

    def connect(self, broker, name="admin"):
        return self.tls(name).wrap_socket(super().connect(broker), server_hostname="127.0.0.1")

    def cli_command(self, line):
        admin = [] if "--username" in line else ["--client-cert", self.certificates / "admin.pem"]
        return [*super().cli_command(line), "--ca-cert", self.ca, *admin]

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

    def by_certificate(self, name):
        return {"ca": self.ca, "cert": f"{self.certificates}/{name}.pem", "key": f"{self.certificates}/{name}.key"}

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
