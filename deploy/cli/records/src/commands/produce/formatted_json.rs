//! Refuses an input that is JSON spanning several lines, since each line would become a record.

use serde::de::IgnoredAny;

use super::input::{Chunk, Chunks};

const ADVICE: &str = "the input is JSON that spans several lines, but each line would \
    become a record. For one record per array element, pipe the input through jq -c '.[]'; for one \
    per object, through jq -c '.'. --whole writes a file as one record, and --input-format lines \
    writes the lines as they are";

/// Bounds the wait and the memory for an input that begins with blank lines.
const CHUNKS_AHEAD_MAX: usize = 8;

/// `first` begins an input. Waits for a second line only if the first one leaves a bracket open.
pub(super) async fn refuse(first: &Chunk, chunks: &mut Chunks) -> anyhow::Result<()> {
    let mut lines: Vec<Vec<u8>> = first_lines(first).collect();
    for index in 0..CHUNKS_AHEAD_MAX {
        if lines.len() > 1 || lines.first().is_some_and(|line| !is_open(line)) {
            break;
        }
        let Some(chunk) = chunks.peek(index).await else { break };
        lines.extend(first_lines(chunk));
    }
    let is_formatted = matches!(&lines[..], [first, second, ..] if continues(first, second));
    anyhow::ensure!(!is_formatted, "{}: {ADVICE}", first.place(1));
    Ok(())
}

fn first_lines(chunk: &Chunk) -> impl Iterator<Item = Vec<u8>> {
    let lines = chunk.records().map(<[u8]>::trim_ascii).filter(|line| !line.is_empty());
    lines.take(2).map(<[u8]>::to_vec)
}

fn is_open(line: &[u8]) -> bool {
    matches!(line.first(), Some(b'[' | b'{'))
        && serde_json::from_slice::<IgnoredAny>(line).is_err_and(|error| error.is_eof())
}

/// A broken record among JSON lines is followed by a whole one, with which it is not JSON.
fn continues(first: &[u8], second: &[u8]) -> bool {
    let parsed = serde_json::from_slice::<IgnoredAny>(&[first, b"\n", second].concat());
    is_open(first) && parsed.err().is_none_or(|error| error.is_eof())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formatted_json_is_told_from_json_lines_and_logs() {
        for (first, second, is_formatted) in [
            ("[", "{", true),
            ("[", r#"{"a": 1},"#, true),
            ("[{", r#""a": 1"#, true),
            (r#"[{"a": 1},"#, r#"{"a": 2}]"#, true),
            ("{", r#""a": 1"#, true),
            ("[", "1,", true),
            (r#"[{"a": 1}"#, r#",{"a": 2}]"#, true),
            ("[1, 2]", "[3]", false),
            ("{}", "{}", false),
            ("{", r#"{"a": 1}"#, false),
            ("[INFO] a,", "[INFO] b", false),
        ] {
            assert_eq!(continues(first.as_bytes(), second.as_bytes()), is_formatted, "{first}");
        }
    }
}
