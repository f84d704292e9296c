"""Runs Kafka's Java software, and the programs in programs/java/, in the background."""

import atexit
import contextlib
import itertools
import pathlib
import shutil
import subprocess
import tempfile

from support.harness import ROOT, checked, wait_for
from support.java import fetched_class_path

VERSION = "4.4.0"
JAVA = ["java", "-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto"]
LOGGING = [f"-Dorg.slf4j.simpleLogger.{it}" for it in ("defaultLogLevel=warn", "showDateTime=true", "dateTimeFormat=HH:mm:ss.SSS")]
PATIENCE_SECONDS = 180


def build(artifacts, programs):
    """Fetches Kafka's artifacts (NAME:VERSION), compiles programs of programs/java/ against them, and returns the class path."""
    directory = pathlib.Path(tempfile.mkdtemp(prefix="raftline-java-"))
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    jars = fetched_class_path(directory, *(f"org.apache.kafka:{artifact}" for artifact in artifacts))
    sources = [ROOT / f"tests/clients/programs/java/{name}.java" for name in programs]
    checked("compile the Java programs", ["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", jars, "-d", directory, *sources])
    return f"{jars}:{directory}"


@contextlib.contextmanager
def running(cluster, class_path):
    """Yields a function that starts a `Program`. Afterwards, stops all programs and the cluster, and checks the brokers' logs."""
    started = []

    def start(main, *args):
        started.append(Program(cluster.directory, class_path, main, args))
        return started[-1]

    try:
        yield start
        complaints = cluster.complaints()
        assert not complaints, "\n".join(complaints[:10])
    finally:
        for program in started:
            program.kill()
        cluster.close()


class Program:
    """A Java process whose output goes to files."""

    numbers = itertools.count(1)

    def __init__(self, directory, class_path, main, args):
        self.name = f"{main.rsplit('.', 1)[-1]}-{next(self.numbers)}"
        self.output, self.log = directory / f"{self.name}.out", directory / f"{self.name}.log"
        # RocksDB unpacks its library to the temporary directory, and a killed process leaves it there.
        command = [*JAVA, *LOGGING, f"-Djava.io.tmpdir={directory}", "-cp", class_path, main, *map(str, args)]
        with self.output.open("w") as output, self.log.open("w") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=log, text=True)

    def send(self, text):
        self.process.stdin.write(text)
        self.process.stdin.flush()

    def lines(self):
        """Returns the complete lines of standard output so far."""
        return self.output.read_text().split("\n")[:-1]

    def wait_for(self, what, condition):
        """Waits for a condition, and fails at once if the program exits."""

        def checked_condition():
            assert self.process.poll() is None, self.failure()
            return condition()

        try:
            return wait_for(what, checked_condition, PATIENCE_SECONDS)
        except AssertionError:
            if self.process.poll() is None:
                print(f"        the log of {self.name} ends with: {self.log.read_text()[-3000:]}")
            raise

    def finish(self):
        """Closes standard input, waits for a successful exit, and returns standard output."""
        self.process.stdin.close()
        assert self.process.wait(PATIENCE_SECONDS) == 0, self.failure()
        return self.output.read_text()

    def kill(self):
        self.process.kill()
        self.process.wait()

    def failure(self):
        return f"{self.name} exited with {self.process.returncode}: {self.log.read_text()[-3000:]}"
