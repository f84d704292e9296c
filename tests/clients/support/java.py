"""Kafka's own command-line tools, the Java clients in them: fetched with Maven, run as processes."""

import functools
import os
import re
import shutil
import subprocess
import time

from support.harness import ROOT, checked, one_at_a_time

VERSION = os.environ.get("KAFKA_VERSION", "4.4.0")
TOPICS = "org.apache.kafka.tools.TopicCommand"
PRODUCER = "org.apache.kafka.tools.ConsoleProducer"
CONSUMER = "org.apache.kafka.tools.consumer.ConsoleConsumer"
CONFIGS = "org.apache.kafka.tools.ConfigCommand"
ACLS = "org.apache.kafka.tools.AclCommand"
OFFSETS = "org.apache.kafka.tools.GetOffsetShell"
GROUPS = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"
PRODUCER_PERFORMANCE = "org.apache.kafka.tools.ProducerPerformance"
DELETE_RECORDS = "org.apache.kafka.tools.DeleteRecordsCommand"
LOG_DIRS = "org.apache.kafka.tools.LogDirsCommand"
REASSIGN = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"
ELECT = "org.apache.kafka.tools.LeaderElectionCommand"
API_VERSIONS = "org.apache.kafka.tools.BrokerApiVersionsCommand"

# Plugin and all have their versions: nothing has to be asked that may be answered differently tomorrow.
CLASS_PATH_GOAL = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath"
POM = """<project xmlns="http://maven.apache.org/POM/4.0.0">
<modelVersion>4.0.0</modelVersion><groupId>none</groupId><artifactId>none</artifactId><version>1</version>
<dependencies>{}</dependencies></project>"""
DEPENDENCY = "<dependency><groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version></dependency>"
LOGGER = "org.slf4j:slf4j-simple:2.0.20"
ATTEMPTS = 3


@functools.cache
def needs_java():
    """Ends the script if the JDK or Maven is missing or too old."""
    for program, name, minimum in (("javac", "JDK", "25"), ("mvn", "Maven", "3.10")):
        output = checked(f"run {program}", [program, "--version"]) if shutil.which(program) else ""
        found = re.search(r"(?:javac|Maven) (\d+(?:\.\d+)*)", output)
        if not found or [*map(int, found[1].split("."))] < [*map(int, minimum.split("."))]:
            raise SystemExit(f"{name} {minimum} or later is required, but PATH has {found[0] if found else f'no {program}'}: install it")


def fetched_class_path(directory, *artifacts):
    """Has Maven download what is not there yet of each GROUP:ARTIFACT:VERSION; a download that breaks is tried again."""
    needs_java()
    # The logger comes first, so that Maven selects its version of SLF4J's API. With an older API, nothing is logged.
    dependencies = "".join(DEPENDENCY.format(*artifact.split(":")) for artifact in (LOGGER, *artifacts))
    (directory / "pom.xml").write_text(POM.format(dependencies))
    command = ["mvn", "-q", "-B", CLASS_PATH_GOAL, "-Dmdep.outputFile=class-path"]
    for attempt in range(1, ATTEMPTS + 1):
        with one_at_a_time("maven"):
            done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=600)
        if done.returncode == 0:
            return (directory / "class-path").read_text().strip()
        print(f"Maven, attempt {attempt} of {ATTEMPTS}: {(done.stdout + done.stderr)[-500:]}", flush=True)
        time.sleep(2 * attempt)  # whoever refused is not asked at once again
    raise SystemExit(f"Maven cannot fetch {', '.join(artifacts)}")


class Java:
    """The tools against one cluster. `login` are the arguments that `kafka-topics` needs there."""

    def __init__(self, cluster, *login):
        self.cluster = cluster
        artifacts = [f"org.apache.kafka:{name}:{VERSION}" for name in ("kafka-tools", "kafka_2.13")]
        self.class_path = fetched_class_path(cluster.directory, *artifacts)
        # The classes that a first run loaded, laid out for the next ones: these start in half the time.
        self.archive = cluster.directory / "classes.jsa"
        first = self.command(TOPICS, "--list", *login)
        first.insert(1, f"-XX:ArchiveClassesAtExit={self.archive}")
        subprocess.run(first, capture_output=True, timeout=120)

    def compiled(self, name):
        """The directory with the classes of a program of `programs/java/`, compiled."""
        directory = self.cluster.directory / "classes"
        source = ROOT / f"tests/clients/programs/java/{name}.java"
        checked(f"compile {source}", ["javac", "-nowarn", "-proc:none", "-cp", self.class_path, "-d", directory, source])
        return directory

    def command(self, tool, *args, classes=None, bootstrap=None):
        class_path = self.class_path if classes is None else f"{self.class_path}:{classes}"
        java = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", class_path]
        if self.archive.exists() and classes is None:
            java += [f"-XX:SharedArchiveFile={self.archive}", "-Xshare:auto", "-Xlog:disable", "-Xlog:all=off"]
        java += ["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", tool]
        return [*java, "--bootstrap-server", bootstrap or self.cluster.bootstrap, *map(str, args)]

    def run(self, tool, *args, input=None, expected=None, text=True, seconds=120, classes=None):
        """Runs a tool to its end; returns what it wrote."""
        command = self.command(tool, *args, classes=classes)
        done = subprocess.run(command, input=input, capture_output=True, text=text, timeout=seconds)
        said = done.stderr if text else done.stderr.decode(errors="replace")
        assert done.returncode == 0, f"{tool} {args}: {done.stdout[-2000:]} {said}"
        check_warnings(said, expected)
        return done.stdout

    def refused(self, tool, *args):
        """Runs a tool that is to fail; returns all that it said."""
        done = subprocess.run(self.command(tool, *args), capture_output=True, text=True, timeout=120)
        assert done.returncode != 0 or "Exception" in done.stdout + done.stderr, f"{tool} {args}: {done.stdout}"
        return done.stdout + done.stderr

    def consume(self, topic, count, *args, **options):
        args = ("--topic", topic, "--max-messages", count, "--timeout-ms", 30_000, *args)
        return self.run(CONSUMER, *args, **options).splitlines()


def check_warnings(said, expected=None):
    # A warning's cause may be an exception on the next line.
    lines = re.findall(r"(?m)^\[.*\] (?:WARN|ERROR) .*(?:\n[\w.]+Exception.*)?", said)
    lines = [line for line in lines if expected is None or not expected.search(line)]
    causes = [line for line in said.splitlines() if re.match(r"(Caused by: )?[\w.]+Exception", line)]
    assert not lines, "\n".join(lines + causes)
