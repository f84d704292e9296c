"""Our programs that drive the clients in Go and JavaScript (driven.py), made ready to run."""

import json
import os
import pathlib
import re
import shutil

from harness import checked, needs_program

GO_PROGRAMS = pathlib.Path(__file__).with_name("go")
# kafkajs has gzip; the others are plugged in.
NODE_PACKAGES = {"kafkajs": "2.2.4", "kafkajs-snappy": "1.1.0", "lz4js": "0.2.0", "@mongodb-js/zstd": "1.2.2"}
NODE_PROGRAM = pathlib.Path(__file__).with_name("kafkajs_client.js")


def go(directory):
    """The path of a Go that is as new as go.mod wants. From 1.21 on Go fetches a newer one itself where it has to; for an
    older one, as Debian 12 has, the same module is fetched here."""
    needs_program("go", "golang")
    # Not in the directory of go.mod, which an older one cannot read.
    said = checked("ask Go for its version", ["go", "env", "GOVERSION", "GOOS", "GOARCH"], cwd=directory)
    version, system, machine = said.split()
    if tuple(int(number) for number in re.findall(r"\d+", version)[:2]) >= (1, 21):
        return "go"
    wanted = re.search(r"^go (\S+)", (GO_PROGRAMS / "go.mod").read_text(), re.MULTILINE)[1]
    module = f"golang.org/toolchain@v0.0.1-go{wanted}.{system}-{machine}"
    fetched = checked(f"fetch Go {wanted} with {version}", ["go", "mod", "download", "-json", module], cwd=directory)
    root = pathlib.Path(json.loads(fetched)["Dir"])
    # Modules have no programs: those of a toolchain have to be made executable.
    for program in [*root.glob("bin/*"), *root.glob("pkg/tool/*/*")]:
        program.chmod(0o755)
    return root / "bin/go"


def built(cluster):
    """Builds the programs in the cluster's directory, the clients in the versions of their go.mod."""
    command = go(cluster.directory)
    copy = cluster.directory / "go"
    shutil.copytree(GO_PROGRAMS, copy)
    programs = cluster.directory / "programs"
    programs.mkdir()
    environment = {**os.environ, "GOFLAGS": "-mod=mod", "GOWORK": "off", "CGO_ENABLED": "0", "GOTOOLCHAIN": "auto"}
    build = [command, "build", "-o", programs, "./franz", "./sarama"]
    checked("build the Go programs", build, cwd=copy, env=environment)
    return programs


def installed(cluster):
    """Our program in the cluster's directory, with the packages beside it."""
    needs_program("node", "nodejs")
    needs_program("npm", "npm")
    directory = cluster.directory / "node"
    directory.mkdir()
    wanted = [f"{package}@{version}" for package, version in NODE_PACKAGES.items()]
    command = ["npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix", directory, *wanted]
    checked(f"install {wanted}", command)
    return shutil.copy(NODE_PROGRAM, directory)
