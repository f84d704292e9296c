"""Our programs that drive the clients in Go and JavaScript (driven.py), made ready to run."""

import os
import shutil

from support.harness import ROOT, checked

GO_PROGRAMS = ROOT / "tests/clients/programs/go/kafka"
# kafkajs has gzip, and Node.js has zstd; the others are plugged in.
NODE_PACKAGES = {"kafkajs": "2.2.4", "kafkajs-snappy": "1.1.0", "lz4js": "0.2.0"}
NODE_PROGRAM = ROOT / "tests/clients/programs/javascript/kafkajs_client.js"


def built(cluster):
    """Builds the programs in the cluster's directory, the clients in the versions of their go.mod."""
    copy = cluster.directory / "go"
    shutil.copytree(GO_PROGRAMS, copy)
    programs = cluster.directory / "programs"
    programs.mkdir()
    environment = {**os.environ, "GOFLAGS": "-mod=mod", "GOWORK": "off", "CGO_ENABLED": "0"}
    build = ["go", "build", "-o", programs, "./franz", "./sarama"]
    checked("build the Go programs", build, cwd=copy, env=environment)
    return programs


def installed(cluster):
    """Our program in the cluster's directory, with the packages beside it."""
    directory = cluster.directory / "node"
    directory.mkdir()
    wanted = [f"{package}@{version}" for package, version in NODE_PACKAGES.items()]
    command = ["npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix", directory, *wanted]
    checked(f"install {wanted}", command)
    return shutil.copy(NODE_PROGRAM, directory)
