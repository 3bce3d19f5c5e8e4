"""Runs `.ci/run` in small repositories, whose steps only note that they ran."""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Callable
from pathlib import Path

HERE = Path(__file__).resolve().parent
PATIENCE_S = 60
# It runs until it is interrupted, and then cleans up. Its child is in another process group.
HANGS = "trap 'touch target/cleaned' EXIT; timeout 600 sleep 600 & echo $! >target/child; touch target/hangs; wait"


def until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline, "the condition does not come true"
        time.sleep(0.02)


def has_ended(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0] == "Z"
    except OSError:
        return True


class Repository(unittest.TestCase):
    def setUp(self) -> None:
        self.top = Path(self.enterContext(tempfile.TemporaryDirectory()))
        shutil.copytree(HERE / "runner", self.top / ".ci/runner")
        for name in ("run", "main.py"):
            shutil.copy(HERE / name, self.top / ".ci")
        self.write(".gitignore", "/target\n")
        self.write("one/file", "")
        self.write("two/file", "")
        for tool in ("rustc", "go", "java", "node"):
            self.write(f"target/tools/{tool}", f"#!/bin/sh\necho {tool} 1.0.0 of a test\n").chmod(0o755)
        (self.top / "target/tools/python3").symlink_to(sys.executable)
        path = f"{self.top}/target/tools:{os.environ['PATH']}"
        self.environment = {"PATH": path, "HOME": str(self.top)}
        self.table = 'rust = "1.0.0"\n[areas]\nBOTH = ["one", "two"]\n[gate]\n[setup]\n[slow]\n'
        self.table += '[needs]\njars = ["java"]\nnpm = ["node"]\nrare = ["java", "no-such-program"]\n'
        self.git("init", "--quiet")

    def write(self, name: str, text: str) -> Path:
        path = self.top / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def git(self, *arguments: str) -> str:
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", *arguments]
        return subprocess.check_output(command, cwd=self.top, env=self.environment, text=True).strip()

    def commit(self) -> str:
        self.write(".ci/steps.toml", self.table)
        self.git("add", "--all")
        self.git("commit", "--quiet", "--allow-empty", "--message", "Change")
        return self.git("rev-parse", "HEAD")

    def step(self, section: str, name: str, run: str = "true", **keys: object) -> None:
        watches = {"watches": ["one"]} if section == "slow" else {}
        keys = {"run": f"echo {name} >>target/ran; {run}", "limit_s": PATIENCE_S, "lane": "only", **watches, **keys}
        self.table += f"[{section}.{name}]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items())

    def start(self, *arguments: str, **variables: str) -> subprocess.Popen[str]:
        self.write("target/ran", "")
        command = ["bash", ".ci/run", *arguments]
        environment = {**self.environment, **variables}
        return subprocess.Popen(
            command, cwd=self.top, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )

    def expect(self, process: subprocess.Popen[str], status: int, ran: str) -> str:
        """Waits for a run, and checks its status and which steps it started. Returns its output."""
        printed = process.communicate(timeout=2 * PATIENCE_S)[0]
        started = " ".join((self.top / "target/ran").read_text().split())
        self.assertEqual((process.returncode, started), (status, ran), printed)
        return printed

    def results(self) -> dict[str, str]:
        rows = [line.split("\t") for line in (self.top / ".ci/results.tsv").read_text().splitlines()[1:]]
        self.assertEqual(len(rows), len({row[0] for row in rows}))
        return {row[0]: f"{row[2]} {row[1]}" for row in rows}


class Gate(Repository):
    def test_only_a_whole_pass_on_a_clean_tree_names_the_commit(self) -> None:
        self.step("gate", "smoke", phase=3)
        self.step("gate", "lints", phase=1)
        commit, passed = self.commit(), self.top / "target/gate-passed"
        self.expect(self.start("--phase", "3"), 0, "smoke")
        self.assertFalse(passed.exists())
        self.expect(self.start(), 0, "lints smoke")
        self.assertEqual(passed.read_text(), f"{commit}\n")
        self.write("one/new", "")
        self.expect(self.start(), 0, "lints smoke")
        self.assertFalse(passed.exists())

    def test_a_red_step_ends_the_run_and_is_named_with_its_cause(self) -> None:
        self.step("gate", "test", "echo thread panicked at here; seq 100; exit 101", phase=2)
        self.step("gate", "smoke", phase=3)
        self.commit()
        end = self.expect(self.start(), 1, "test").partition("--- from")[2]
        for text in ("panicked at here", "Repeat it with: .ci/run test", "not run: smoke"):
            self.assertIn(text, end)
        self.assertFalse((self.top / "target/gate-passed").exists())

    def test_a_skip_is_red_unless_the_step_may_skip(self) -> None:
        self.step("gate", "power", "exit 77", phase=3, may_skip=True)
        self.step("gate", "client", "exit 77", phase=3)
        self.commit()
        self.assertIn("0 passed, 0 failed, 1 skipped", self.expect(self.start("power"), 0, "power"))
        self.expect(self.start("client"), 1, "client")

    def test_a_step_that_hangs_fails_and_leaves_no_process(self) -> None:
        self.step("gate", "hangs", "timeout 600 sleep 600 & echo $! >target/child; wait", phase=3, limit_s=3)
        self.commit()
        self.assertIn("not done after 3 s", self.expect(self.start(), 1, "hangs"))
        until(lambda: has_ended(int((self.top / "target/child").read_text())))

    def test_the_callers_variables_change_no_seed_and_name_no_cluster(self) -> None:
        self.step("gate", "test", '[ "$seed $OTTLA_SEED$BROKER" = "1 " ]', phase=2)
        self.commit()
        self.expect(self.start(OTTLA_SEED="5", BROKER="127.0.0.1:1"), 0, "test")

    def test_steps_side_by_side_have_different_ports(self) -> None:
        for name, other in (("a", "b"), ("b", "a")):
            run = f"echo $OTTLA_TEST_PORTS >target/{name}; until [ -s target/{other} ]; do sleep 0.02; done"
            self.step("gate", name, f": >target/ran; {run}; : >target/ran; ! cmp target/a target/b", phase=3, lane=name)
        self.commit()
        self.expect(self.start(), 0, "")

    def test_red_slow_steps_are_shown_and_do_not_fail_it(self) -> None:
        self.step("gate", "test", phase=2)
        self.step("slow", "red", "false")
        self.commit()
        self.expect(self.start("--slow", "--seed", "7"), 1, "red")
        self.assertIn(".ci/run --seed 7 red", self.expect(self.start(), 0, "test"))
        self.write(".ci/results.tsv", "<<<<<<< HEAD\n")
        self.assertIn("results.tsv:1 is no result", self.expect(self.start(), 0, "test"))

    def test_a_change_that_is_taken_back_during_the_run_still_counts(self) -> None:
        self.step("gate", "edit", "echo edited >one/file", phase=1)
        self.step("gate", "undo", ": >one/file", phase=2)
        self.commit()
        self.expect(self.start(), 0, "edit undo")
        self.assertFalse((self.top / "target/gate-passed").exists())


class Slow(Repository):
    def test_a_stopped_run_cleans_up_and_continues_where_it_was(self) -> None:
        self.step("slow", "red", "false")
        self.step("slow", "lacks", "exit 77")
        self.step("slow", "green")
        self.step("slow", "long", f"[ -e target/hangs ] || {{ {HANGS}; }}")
        self.step("slow", "last")
        commit = self.commit()[:10]
        process = self.start("--slow")
        until((self.top / "target/hangs").exists)
        process.send_signal(signal.SIGTERM)
        self.expect(process, 143, "red lacks green long")
        self.assertTrue((self.top / "target/cleaned").exists())
        self.assertEqual(list(json.loads((self.top / "target/ci/stopped.json").read_text())), ["long"])
        until(lambda: has_ended(int((self.top / "target/child").read_text())))
        self.assertEqual(self.results(), {"red": f"failed {commit}", "lacks": f"skipped {commit}", "green": f"passed {commit}"})
        self.commit()
        self.expect(self.start("--slow"), 1, "long last red lacks")
        self.assertEqual(len(self.results()), 5)

    def test_the_oldest_pass_is_first_and_what_cannot_end_in_time_is_left(self) -> None:
        for name in ("new", "old", "never", "long"):
            self.step("slow", name)
        rows = [("new", 1, "2026-02-01"), ("old", 1, "2026-01-01"), ("long", 9000, "2025-01-01")]
        text = "".join(f"{name}\tabc\tpassed\t{seconds}\t1\t{day}T00:00:00Z\tabc\n" for name, seconds, day in rows)
        self.write(".ci/results.tsv", text)
        self.commit()
        self.assertIn("have not run: long", self.expect(self.start("--slow", "--minutes", "60"), 0, "never old new"))

    def test_the_time_limit_stops_a_step_without_a_result(self) -> None:
        self.step("slow", "long", HANGS)
        self.commit()
        process = self.start("--slow", "--minutes", "0.05")
        self.assertIn("time is up", process.communicate(timeout=PATIENCE_S)[0])
        self.assertEqual(process.returncode, 0)
        self.assertFalse((self.top / ".ci/results.tsv").exists())

    def test_a_step_that_was_stopped_does_not_take_the_time_of_every_run(self) -> None:
        self.step("slow", "long", HANGS)
        self.step("slow", "short")
        self.commit()
        self.write("target/ci/stopped.json", '{"long": 3500}')
        self.expect(self.start("--slow", "--minutes", "60"), 0, "short")

    def test_a_skip_does_not_replace_a_failure(self) -> None:
        self.step("slow", "power", "[ -e target/tried ] && exit 77; touch target/tried; false")
        commit = self.commit()[:10]
        self.expect(self.start("--slow"), 1, "power")
        self.expect(self.start("--slow"), 0, "power")
        self.assertEqual(self.results(), {"power": f"failed {commit}"})

    def test_changed_runs_what_watches_a_file_until_it_has_passed_on_it(self) -> None:
        self.step("slow", "first")
        self.step("slow", "second", watches=["two"])
        self.step("slow", "both", watches=["BOTH"])
        base = self.commit()
        self.write("two/new", "")
        self.expect(self.start("--changed"), 0, "second both")
        self.assertEqual(self.results()["both"], f"passed {base[:10]}+")
        self.commit()
        self.assertIn("--since", self.expect(self.start("--changed"), 2, ""))
        self.expect(self.start("--changed", "--since", base, "second"), 0, "second")
        self.write("other", "")
        self.expect(self.start("--changed", "--since", base), 0, "both")
        self.expect(self.start("--changed", "--since", "unknown"), 2, "")

    def test_no_result_is_recorded_without_programs_of_this_tree(self) -> None:
        self.step("setup", "build", 'false "$binaries"')
        self.step("slow", "client", 'true "$binaries"')
        self.commit()
        self.expect(self.start("--slow"), 1, "build")
        self.write("target/given/ottla", "")
        self.expect(self.start("--slow", OTTLA_BINARIES="target/given"), 0, "client")
        self.assertFalse((self.top / ".ci/results.tsv").exists())

    def test_a_step_that_watches_a_missing_folder_is_refused(self) -> None:
        self.step("slow", "client", watches=["moved"])
        self.commit()
        self.assertIn("client watches moved, which does not exist", self.expect(self.start("--list"), 2, ""))


class Needs(Repository):
    def setUp(self) -> None:
        super().setUp()
        self.step("setup", "fetch", "[ ! -e target/offline ]", needs=["jars"])
        self.step("slow", "java", needs=["jars"])
        self.step("slow", "plain")

    def row(self, step: str) -> dict[str, str]:
        head, *rows = (line.split("\t") for line in (self.top / ".ci/results.tsv").read_text().splitlines())
        return next(dict(zip(head, row, strict=True)) for row in rows if row[0] == step)

    def test_a_download_runs_only_for_the_steps_that_need_it(self) -> None:
        self.step("slow", "node", needs=["npm"])
        self.commit()
        self.expect(self.start("plain", "node"), 0, "plain node")
        self.expect(self.start("java"), 0, "fetch java")
        self.expect(self.start("java", "--without", "npm"), 0, "fetch java")

    def test_a_skipped_step_is_named_and_keeps_its_last_pass(self) -> None:
        self.write(".ci/results.tsv", "java\tabc\tpassed\t900\t1\t2026-01-01T00:00:00Z\tabc\n")
        commit = self.commit()[:10]
        printed = self.expect(self.start("--slow", "--without", "jars"), 0, "plain")
        for text in ("(needs jars: left out by --without)", "newest run: java", "that of java, at 2026-01-01T00:00:00Z on abc"):
            self.assertIn(text, printed)
        self.assertIn("steps: 1 passed, 0 failed, 1 skipped", printed)
        self.assertEqual(self.results(), {"java": f"skipped {commit}", "plain": f"passed {commit}"})
        kept = [self.row("java")[column] for column in ("seconds", "last_pass", "last_pass_commit")]
        self.assertEqual(kept, ["900", "2026-01-01T00:00:00Z", "abc"])
        self.expect(self.start("--slow"), 0, "fetch java")

    def test_a_pass_outlasts_a_skip_until_a_watched_file_changes(self) -> None:
        base = self.commit()
        self.write("one/file", "changed")
        self.commit()
        self.expect(self.start("--changed", "--since", base), 0, "fetch java plain")
        self.expect(self.start("java", "--without", "jars"), 0, "")
        self.expect(self.start("--changed", "--since", base), 0, "")
        self.write("one/file", "changed again")
        self.expect(self.start("--changed", "--since", base, "java"), 0, "fetch java")

    def test_a_missing_program_skips_the_step_and_nothing_is_built_for_it(self) -> None:
        self.step("setup", "build", 'true "$binaries"')
        self.step("slow", "odd", 'true "$binaries"', needs=["jars", "rare"])
        commit = self.commit()[:10]
        printed = self.expect(self.start("odd"), 0, "")
        self.assertIn("needs rare: no no-such-program on the PATH", printed)
        self.assertIn("without any pass: java plain odd", printed)
        self.assertEqual(self.results(), {"odd": f"skipped {commit}"})

    def test_a_failed_download_is_red_and_holds_back_only_its_steps(self) -> None:
        commit = self.commit()[:10]
        self.write("target/offline", "")
        printed = self.expect(self.start("--slow"), 1, "fetch plain")
        for text in ("FAILED: fetch", "have not run: java", "--without jars", "1 passed, 1 failed, 0 skipped"):
            self.assertIn(text, printed)
        self.assertEqual(self.results(), {"plain": f"passed {commit}"})

    def test_without_takes_the_usual_lists_and_refuses_what_has_no_effect(self) -> None:
        self.step("gate", "test", phase=2)
        self.step("slow", "node", needs=["npm"])
        self.commit()
        for flags in (["--without=jars,npm"], ["--without", "JARS, npm"], ["--without", "jars", "--without", "npm"]):
            self.expect(self.start("java", "node", *flags), 0, "")
        self.assertIn("(skipped, needs npm", self.expect(self.start("--list", "--without", "npm"), 0, ""))
        for wrong in ("jar", ""):
            self.assertIn("takes jars, npm, rare", self.expect(self.start("--slow", "--without", wrong), 2, ""))
        for gate in ([], ["--phase", "2"], ["test"]):
            self.assertIn("is for slow steps", self.expect(self.start(*gate, "--without", "jars"), 2, ""))

    def test_an_unknown_need_and_a_need_in_the_gate_are_refused(self) -> None:
        table = self.table
        self.step("slow", "typo", needs=["jar"])
        self.commit()
        self.assertIn("typo has an unknown need", self.expect(self.start("--list"), 2, ""))
        self.table = table
        self.step("gate", "test", phase=2, needs=["jars"])
        self.commit()
        self.assertIn("test is in the gate", self.expect(self.start("--list"), 2, ""))


if __name__ == "__main__":
    unittest.main()
