//! Reads files that users pass to a command. Every error names the file.

use std::io::Read;
use std::path::Path;

use anyhow::Context;
use ottla_cli_records::packed;
use ottla_common::text::decode;
use ottla_operations::reassignment::{Plan, PlanError};
use serde::de::DeserializeOwned;

use crate::output::misuse;

/// Reads a text file of any encoding that [`decode`] detects.
pub(crate) fn text(path: &Path) -> anyhow::Result<String> {
    let name = path.display().to_string();
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {name}"))?;
    packed::check(&name, &bytes)?;
    Ok(decode(bytes))
}

/// Like [`text`], but `-` is standard input.
pub(crate) fn text_or_stdin(path: &Path) -> anyhow::Result<String> {
    if path != Path::new("-") {
        return text(path);
    }
    let mut bytes = Vec::new();
    std::io::stdin().read_to_end(&mut bytes).context("cannot read standard input")?;
    packed::check("standard input", &bytes)?;
    Ok(decode(bytes))
}

/// Parses a JSON file. Errors name the line and column, too.
pub(crate) fn json<T: DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    serde_json::from_str(&text(path)?).with_context(|| path.display().to_string())
}

/// Reads and checks the file of a reassignment.
pub(crate) fn plan(path: &Path) -> anyhow::Result<Plan> {
    let name = path.display();
    Plan::parse(&text(path)?).map_err(|error| match error {
        PlanError::Syntax(error) => anyhow::Error::new(error).context(name.to_string()),
        PlanError::Invalid(reason) => misuse(format!("{name}: {reason}")),
    })
}

#[cfg(test)]
mod tests {
    use ottla_common::types::{BrokerId, TopicPartition};
    use ottla_operations::reassignment::Placed;

    use super::Plan;

    #[test]
    fn a_plan_is_written_as_kafka_writes_it_and_read_with_less() {
        let name = TopicPartition::new("orders", 0);
        let plan = Plan::new(vec![Placed::new(&name, &[BrokerId(1), BrokerId(2)])]);
        let text = "{\"version\":1,\"partitions\":[{\"topic\":\"orders\",\"partition\":0,\
                    \"replicas\":[1,2],\"log_dirs\":[\"any\",\"any\"]}]}";
        assert_eq!(plan.json().unwrap(), text);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text.replace(",\"log_dirs\":[\"any\",\"any\"]", "")).unwrap();
        let read = super::plan(file.path()).unwrap();
        assert_eq!(read.partitions[0].name(), name);
        std::fs::write(file.path(), text.replace("\"version\":1,", "")).unwrap();
        assert_eq!(super::plan(file.path()).unwrap(), plan);
    }

    #[test]
    fn a_file_with_a_mistake_is_refused_with_its_name_and_the_cause() {
        let one = r#"{"topic":"t","partition":0,"replicas":[1,2]}"#;
        let file = |version: i32, partitions: &str| {
            format!(r#"{{"version":{version},"partitions":[{partitions}]}}"#)
        };
        for (text, cause) in [
            (file(2, one), "version 2 is not supported"),
            (file(1, ""), "the list of partitions is empty"),
            (file(1, &one.replace("\"t\"", "\" t\"")), "\" t\" is not a valid topic name"),
            (file(1, &one.replace("[1,2]", "[]")), "partition t-0 has no replicas"),
            (file(1, &one.replace("[1,2]", "[1,1]")), "partition t-0 lists a broker twice"),
            (file(1, &format!("{one},\n{one}")), "partition t-0 is listed twice at line 2"),
            (file(1, &one.replace("}", r#","log_dirs":["any"]}"#)), "log dirs list differ"),
            (file(1, &one.replace("}", r#","log_dir":["any"]}"#)), "unknown field `log_dir`"),
            (file(1, &one.replace("0,", "\n\"0\",")), "line 2"),
        ] {
            let path = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(path.path(), &text).unwrap();
            let error = format!("{:#}", super::plan(path.path()).unwrap_err());
            let name = path.path().display().to_string();
            assert!(error.starts_with(&name) && error.contains(cause), "{text}: {error}");
        }
    }
}
