//! Runs the shell blocks of the README, as a reader would in two terminals.
//!
//! The clusters take free ports.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use ottla_tests::process::{DevProcess, ottla_binary, printed};

const README: &str = include_str!("../../../README.md");

/// The lines of all shell blocks. `tests/deploy/image/` runs the one that needs a container engine.
fn shell_lines() -> impl Iterator<Item = &'static str> {
    let blocks = README.split("```").skip(1).step_by(2);
    let scripts = blocks.filter_map(|block| block.strip_prefix("sh\n"));
    scripts.filter(|script| !script.starts_with("docker ")).flat_map(str::lines)
}

/// The flags of a line that starts a cluster.
fn dev_flags(command: &str) -> Option<Vec<&str>> {
    let programs = ["cargo run -- dev", "target/debug/ottla dev"];
    let flags = programs.iter().find_map(|program| command.strip_prefix(program))?;
    Some(flags.split_whitespace().collect())
}

/// A shell in `dir` that runs `script` against the cluster.
fn shell(dir: &Path, cluster: &DevProcess, script: &str) -> Command {
    let broker = &cluster.brokers[0];
    let script = script.replace("localhost:9092", broker).replace("127.0.0.1:9092", broker);
    let mut shell = Command::new("sh");
    shell.args(["-e", "-c", &script]).current_dir(dir).stdin(Stdio::null());
    shell.env("OTTLA_BOOTSTRAP_SERVER", broker).env("OTTLA_COORDINATORS", &cluster.coordinator);
    shell.env("OTTLA_COMMAND_CONFIG", "");
    shell
}

/// The first line that a command prints that never ends by itself.
fn first_line(mut command: Command) -> String {
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    let read = BufReader::new(child.stdout.take().unwrap()).read_line(&mut line);
    child.kill().unwrap();
    child.wait().unwrap();
    read.unwrap();
    line
}

#[test]
fn the_commands_of_the_readme_work() {
    let dir = ottla_testing::folder();
    let (dir, built) = (dir.path(), dir.path().join("target/debug"));
    std::fs::create_dir_all(&built).unwrap();
    let program = std::path::absolute(ottla_binary().unwrap()).unwrap();
    std::os::unix::fs::symlink(program, built.join("ottla")).unwrap();
    let mut cluster: Option<DevProcess> = None;
    let (mut exports, mut output) = (String::new(), String::new());
    for line in shell_lines() {
        let (command, comment) = line.split_once(" # ").unwrap_or((line, ""));
        let command = command.trim();
        if let Some(flags) = dev_flags(command) {
            if let Some(mut earlier) = cluster.take() {
                assert!(earlier.stop().unwrap().success());
            }
            let (program, data) = (built.join("ottla"), dir.join("ottla-data"));
            cluster = Some(DevProcess::start_by(&program, &data, &flags).unwrap());
        } else if command.starts_with("export ") {
            exports += &format!("{command}\n");
        } else if command.starts_with("cargo ") {
            assert_eq!(
                command, "cargo test --workspace",
                "only this test's own command may be left out"
            );
        } else if comment.starts_with("Ctrl-C") {
            // Without a record, the consumer gives up instead of hanging the test.
            let script = format!("{exports}exec {command} --timeout-ms 60000");
            output += &first_line(shell(dir, cluster.as_ref().unwrap(), &script));
        } else {
            let mut shell = shell(dir, cluster.as_ref().unwrap(), &format!("{exports}{command}"));
            let result = printed(&shell.output().unwrap());
            output += &result.unwrap_or_else(|error| panic!("{command}: {error}"));
        }
    }
    for expected in ["Created topic greetings (3 partitions", "\nhello, world\n"] {
        assert!(output.contains(expected), "{expected:?} is missing in:\n{output}");
    }
}
