#!/usr/bin/env python3
"""Tests .ci/long with fake steps in a temporary repository, and checks the real table of steps."""

import json
import os
import re
import runpy
import shutil
import signal
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PATIENCE_SECONDS = 60

HEADER = """
releases = ["one", "two"]
unchecked = ["*.md", "*/tests"]

[builds]
debug = "echo debug >>$target/events"
release = 'echo release "$@" >>$target/events'
broken = "echo the compiler failed; false"
slow = "until grep -qx 'end a' $target/events; do sleep 0.02; done; echo slow >>$target/events"
"""
# Starts a child that would outlive the step's shell.
HANG = "sleep 600 & echo $! >$target/child.tmp; mv $target/child.tmp $target/child; wait"


def step(name, command="true", **fields):
    """Returns a table entry whose command also notes its start and its end."""
    script = f"echo start {name} >>$target/events\n{command}\necho end {name} >>$target/events"
    fields = {"set": "fake", "command": script, "minutes": 1, **fields}

    return f"[steps.{name}]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in fields.items())


def after(event):
    """Returns a command that waits for an event."""
    return f"until grep -qx '{event}' $target/events; do sleep 0.02; done"


def is_running(pid):
    try:
        return ") Z " not in Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return False


class FakeSteps(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="raftline-long-")))
        self.target = self.root / "target"
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith(("CARGO_", "GIT_"))}

        self.write(".gitignore", "/target\n")
        self.write("core/lib.rs", "core")
        self.write(".ci/long.toml", "")
        shutil.copy(ROOT / ".ci/long", self.root / ".ci")
        self.git("init", "--quiet")

    def write(self, path, text):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def git(self, *arguments):
        settings = ["-c", "user.name=Test", "-c", "user.email=test@localhost", "-c", "commit.gpgsign=false", "-c", "core.hooksPath=/dev/null"]
        return subprocess.check_output(["git", *settings, *arguments], cwd=self.root, env=self.environment, text=True)

    def commit(self):
        self.git("add", ".")
        self.git("commit", "--quiet", "--message", "Test")

    def define(self, *steps):
        self.write(".ci/long.toml", HEADER + "".join(steps))
        self.commit()

    def start(self, *arguments):
        command = [self.root / ".ci/long", *arguments]
        runner = self.enterContext(subprocess.Popen(command, env=self.environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True))
        self.addCleanup(runner.terminate)

        return runner

    def long(self, *arguments, status=0):
        (self.target / "events").unlink(missing_ok=True)
        runner = self.start(*arguments)
        output, _ = runner.communicate(timeout=2 * PATIENCE_SECONDS)
        self.assertEqual(runner.returncode, status, output)

        return output

    def selected(self, *arguments):
        return re.findall(r"^(\w+) +(?:fake|release) ", self.long(*arguments, "--list"), re.MULTILINE)

    def events(self):
        return (self.target / "events").read_text().splitlines()

    def results(self):
        lines = (self.target / "long/results.jsonl").read_text().splitlines()
        return {result["step"]: result for result in map(json.loads, filter(None, lines))}

    def wait_until(self, condition):
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not condition():
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.02)

    def test_names_select_steps_and_sets(self):
        self.define(step("a"), step("b"), step("rare", set="release"))

        self.assertEqual(self.selected("a", "release"), ["a", "rare"])
        self.assertEqual(self.selected("regular"), ["a", "b"])
        self.assertEqual(self.selected("all", "--skip", "b"), ["a", "rare"])
        self.assertRegex(self.long(), r"fake +a b\n")
        self.assertIn("nosuch", self.long("nosuch", status=2))

    def test_needed_builds_run_once_and_first(self):
        self.define(step("a", builds=["release x"]), step("b", builds=["release x $releases"]), step("unselected"))
        self.long("a", "b", "--jobs", "1")

        self.assertEqual(self.events(), ["release one two x", "start a", "end a", "start b", "end b"])

    def test_a_step_waits_only_for_its_own_builds(self):
        self.define(step("a"), step("b", builds=["slow"]))
        self.long("all")

        self.assertEqual(self.events(), ["debug", "start a", "end a", "slow", "start b", "end b"])

    def test_a_failed_build_stops_only_its_steps(self):
        self.define(step("a", builds=["broken"]), step("b"))

        self.assertIn("the compiler failed", self.long("all", status=1))
        self.assertEqual(self.events(), ["debug", "start b", "end b"])
        self.assertEqual(self.selected("--failed"), ["a"])

    def test_three_steps_overlap_and_a_fourth_waits(self):
        self.define(step("a", after("start c")), step("b", after("start c")), step("c", f"{after('start a')}; {after('start b')}"), step("d"))
        output = self.long("all", "--jobs", "3")

        self.assertLess(re.search(r"passed +[abc] ", output).start(), re.search(r"started +d\n", output).start())

    def test_locked_and_alone_steps_do_not_overlap(self):
        self.define(step("a", after("end c"), lock="x"), step("solo", alone=True), step("b", lock="x"), step("c"), step("solo2", alone=True))
        self.long("all")

        self.assertEqual(self.events()[-7:], ["end a", "start b", "end b", "start solo", "end solo", "start solo2", "end solo2"])

    def test_the_longest_step_starts_first(self):
        self.define(step("short"), step("long"))
        results = [{"step": "short", "status": "passed", "seconds": 1}, {"step": "long", "status": "passed", "seconds": 9}]
        self.write("target/long/results.jsonl", "".join(json.dumps(result) + "\n" for result in results))
        self.long("all", "--jobs", "1")

        self.assertEqual(self.events()[1], "start long")

    def test_a_timeout_ends_only_that_steps_processes(self):
        has_timed_out = "until grep -q timeout $target/long/results.jsonl; do sleep 0.02; done"
        self.define(step("hangs", HANG, minutes=0.03), step("other", has_timed_out))
        self.long("all", status=1)

        self.assertEqual(self.results()["hangs"]["status"], "timeout")
        self.assertEqual(self.results()["other"]["status"], "passed")
        self.assertFalse(is_running(int((self.target / "child").read_text())))

    def test_a_signal_ends_the_steps_and_the_pass_can_be_resumed(self):
        self.define(step("first", minutes=2), step("hangs", HANG), step("last", alone=True))

        for number in (signal.SIGINT, signal.SIGTERM):
            shutil.rmtree(self.target, ignore_errors=True)
            runner = self.start("all", "--jobs", "1")
            self.wait_until((self.target / "child").exists)
            runner.send_signal(number)

            self.assertEqual(runner.wait(PATIENCE_SECONDS), 128 + number)
            self.assertEqual(self.results()["hangs"]["status"], "interrupted")
            self.assertFalse(is_running(int((self.target / "child").read_text())))
            self.assertEqual(self.selected("--resume"), ["hangs", "last"])
            self.assertEqual(self.selected("--failed"), ["hangs", "last"])

    def test_a_second_pass_is_refused(self):
        self.define(step("hangs", HANG), step("other"))
        self.start("hangs")
        self.wait_until((self.target / "child").exists)

        self.assertIn("another pass", self.long("other", status=1))
        self.assertEqual(self.selected("other"), ["other"])

    def test_a_failure_is_shown_recorded_and_repeated(self):
        self.define(step("good"), step("bad", "echo the cause; test -e $target/fixed"), step("unselected"))
        output = self.long("good", "bad", status=1)

        self.assertIn("the cause", output)
        self.assertIn("target/long/bad.log", output)
        self.assertEqual(self.results()["bad"]["commit"], self.git("rev-parse", "HEAD").strip())
        self.assertFalse(self.results()["bad"]["dirty"])

        self.write("target/fixed", "")
        self.long("--failed")
        self.assertEqual(self.events(), ["debug", "start bad", "end bad"])
        self.assertEqual(self.selected("--failed"), [])

    def test_a_result_that_was_cut_off_is_skipped(self):
        self.define(step("a"), step("b"))
        self.write("target/long/results.jsonl", '{"step": "a", "sta')
        self.long("b", "--skip", "a")

        self.assertEqual(self.selected("--resume"), ["a"])

    def test_an_unknown_field_is_named_with_its_step(self):
        self.define(step("a", minute=1))

        self.assertRegex(self.long("a", status=1), "step a .*'minute'")

    def test_resume_counts_only_passes_on_the_same_source(self):
        self.define(step("a"), step("b"))

        for path, text in (("core/lib.rs", "edited"), ("core/new.rs", "untracked"), ("core/new.rs", "edited")):
            self.write(path, text)
            self.assertEqual(self.selected("--resume"), ["a", "b"])

            self.long("a")
            self.assertTrue(self.results()["a"]["dirty"])
            self.assertEqual(self.selected("--resume"), ["b"])

    def test_resume_repeats_a_step_during_which_the_source_changed(self):
        self.define(step("a", "echo edited >core/new.rs"))
        self.long("a")
        (self.root / "core/new.rs").unlink()

        self.assertEqual(self.selected("--resume"), ["a"])

    def test_changed_selects_steps_by_path(self):
        self.define(step("a", paths=["leaf"]), step("b", paths=["page.md"]), step("rare", set="release", paths=["package"]))
        expected = {
            "leaf/new.rs": ["a"],
            "leaf/tests/unit.rs": [],
            "page.md": ["b"],
            "plain.md": [],
            "package/script": ["rare"],
            "unknown.rs": ["a", "b"],
        }

        for path, steps in expected.items():
            self.write(path, "new")
            self.assertEqual(self.selected("--changed"), steps, path)
            (self.root / path).unlink()

    def test_changed_sees_both_names_of_a_file_moved_since_the_base(self):
        self.define(step("a", paths=["leaf"]), step("b", paths=["core"]), step("c"))
        self.git("mv", "core", "leaf")
        self.commit()

        self.assertEqual(self.selected("--changed"), [])
        self.assertEqual(self.selected("--changed", "HEAD~"), ["a", "b"])
        self.long("--changed", "nosuch", status=1)

    def test_changed_ignores_later_commits_of_the_base(self):
        self.define(step("a"))
        self.git("checkout", "--quiet", "-b", "ahead")
        self.write("core/lib.rs", "edited")
        self.commit()
        self.git("checkout", "--quiet", "-")

        self.assertEqual(self.selected("--changed", "ahead"), [])


class RealTable(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.runner = runpy.run_path(str(ROOT / ".ci/long"))
        cls.steps = cls.runner["STEPS"]

    def test_steps_name_existing_scripts_and_builds(self):
        for real in self.steps:
            for script in re.findall(r"(?:\.ci|benches|tests/clients|tools)/[\w/]+", real.command):
                self.assertTrue(os.access(ROOT / script, os.X_OK), f"{real.name}: {script}")
            for need in real.builds:
                self.assertIn(need.split()[0], self.runner["TABLE"]["builds"], real.name)

    def test_every_set_is_documented_and_no_step_has_its_name(self):
        page = (ROOT / "docs/internals/testing.md").read_text()

        for real in self.steps:
            self.assertIn(f"| `{real.set}` |", page, real.name)
            self.assertNotIn(real.name, self.runner["groups"]())

    def test_every_path_exists(self):
        files = self.runner["git"]("ls-files", "--cached", "--others", "--exclude-standard").splitlines()

        for path in {path for real in self.steps for path in real.paths}:
            self.assertTrue(any(self.runner["matches"](file, [path]) for file in files), path)

    def test_commands_are_valid_bash(self):
        for real in [*self.runner["builds_for"](self.steps), *self.steps]:
            subprocess.run(["bash", "-n", "-c", real.command], check=True)

    def test_steps_that_call_cargo_run_alone(self):
        for real in self.steps:
            if re.search(r"\b(cargo|just) ", real.command):
                self.assertTrue(real.alone, real.name)

    def test_core_paths_select_every_regular_step(self):
        crates = ("raft", "storage", "proto", "client", "tools", "broker/shard", "broker/services", "broker/node", "broker/formats/kafka")

        for path in ("Cargo.lock", "tests/clients/support/harness.py", *(f"{crate}/src/lib.rs" for crate in crates)):
            self.assertEqual(self.runner["touched_by"](path), self.runner["named"](["regular"]), path)


if __name__ == "__main__":
    unittest.main()
