//! A command reaches the cluster that was chosen for it, whatever the environment names.

use std::path::Path;
use std::process::{Command, Output};

use ottla_tests::process::{DevProcess, ottla_binary, printed};

fn ottla(home: &Path, line: &str) -> Command {
    let mut command = Command::new(ottla_binary().unwrap());
    command.args(line.split(' ')).current_dir(home).env("XDG_CONFIG_HOME", home);
    command.env_remove("OTTLA_PROFILE").env_remove("OTTLA_COMMAND_CONFIG");
    command
}

fn assert_refused(output: &Output, reason: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(2) && stderr.contains(reason), "{stderr}");
}

#[test]
fn the_environment_does_not_lead_a_command_to_another_cluster() {
    let dir = ottla_testing::folder();
    let [chosen, other] =
        ["chosen", "other"].map(|name| DevProcess::start(&dir.path().join(name), &[]).unwrap());
    printed(&other.ottla(&["topics", "create", "of-the-other"], "").unwrap()).unwrap();
    let run = |line: &str| {
        let mut command = ottla(dir.path(), line);
        command.env("OTTLA_BOOTSTRAP_SERVER", &other.brokers[0]);
        command.env("OTTLA_COORDINATORS", &other.coordinator).output().unwrap()
    };
    let (broker, member) = (&chosen.brokers[0], &chosen.coordinator);
    printed(&run(&format!("profiles set brokers -b {broker}"))).unwrap();
    printed(&run(&format!("profiles set members -c {member}"))).unwrap();
    assert_refused(&run("coordinator leaders --profile brokers"), "names no coordinators");
    let topics = printed(&run("topics list --profile members")).unwrap();
    assert!(!topics.contains("of-the-other"), "{topics}");

    assert_refused(&run(&format!("coordinator leaders -b {broker}")), "belong to cluster");
    assert_refused(&run(&format!("topics delete of-the-other -c {member}")), "belong to cluster");
    let topics = printed(&run(&format!("topics list -c {}", other.coordinator))).unwrap();
    assert!(topics.contains("of-the-other"), "{topics}");
}

#[test]
fn a_profile_has_absolute_paths() {
    let dir = ottla_testing::folder();
    let home = dir.path().canonicalize().unwrap();
    std::fs::create_dir(home.join("keys")).unwrap();
    std::fs::write(home.join("keys/ca.pem"), "").unwrap();
    let text = "ssl.ca.location=ca.pem\r\nssl.key.password=${file:secrets:key}\r\n";
    std::fs::write(home.join("keys/client"), text).unwrap();
    let line = "profiles set copy --command-config keys/client ssl.key.location=own.pem";
    printed(&ottla(&home, line).output().unwrap()).unwrap();
    let profile = std::fs::read_to_string(home.join("ottla/profiles/copy.properties")).unwrap();
    for path in ["keys/ca.pem", "secrets:key}", "own.pem"] {
        assert!(profile.contains(home.join(path).to_str().unwrap()), "{path}: {profile}");
    }
}
