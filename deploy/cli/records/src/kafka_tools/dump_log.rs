//! `kafka-dump-log`: `ottla log dump` with the flags and defaults of Kafka's tool.

use std::path::PathBuf;

use clap::Parser;

use crate::commands::log::{DumpOptions, IndexDump, InternalTopic, dump_files};
use crate::output::{Output, misuse, refuse};

/// Print the batches of log segments and the entries of their indexes.
#[derive(Debug, Parser)]
#[command(name = "kafka-dump-log", version)]
pub(crate) struct DumpLog {
    /// The files to print, separated by commas: segments, indexes, snapshots or checkpoints.
    #[arg(long, required = true, value_delimiter = ',')]
    files: Vec<PathBuf>,
    /// Print the records of each batch too.
    #[arg(long)]
    deep_iteration: bool,
    /// Print the records with their keys and values.
    #[arg(long)]
    print_data_log: bool,
    /// Print records without their offsets, timestamps, sizes and header keys.
    #[arg(long)]
    skip_record_metadata: bool,
    /// Stop after this many bytes of each log.
    #[arg(long, default_value_t = i32::MAX as u64)]
    max_bytes: u64,
    /// Has no effect here: messages of any size are read.
    #[arg(long, hide = true)]
    max_message_size: Option<u64>,
    /// Check indexes as a broker does when it starts, without printing them.
    #[arg(long)]
    index_sanity_check: bool,
    /// Compare indexes with their logs, without printing them.
    #[arg(long)]
    verify_index_only: bool,
    /// Decoder of the keys; only StringDecoder is supported. Implies --print-data-log.
    #[arg(long, value_name = "CLASS", num_args = 0..=1, default_missing_value = STRING_DECODER)]
    key_decoder_class: Option<String>,
    /// Decoder of the values; only StringDecoder is supported. Implies --print-data-log.
    #[arg(long, value_name = "CLASS", num_args = 0..=1, default_missing_value = STRING_DECODER)]
    value_decoder_class: Option<String>,
    /// Print the records as those of __consumer_offsets.
    #[arg(long, group = "decoder")]
    offsets_decoder: bool,
    /// Print the records as those of __transaction_state.
    #[arg(long, group = "decoder")]
    transaction_log_decoder: bool,
    /// Print the records as those of __share_group_state.
    #[arg(long, group = "decoder")]
    share_group_state_decoder: bool,
}

const STRING_DECODER: &str = "org.apache.kafka.tools.api.StringDecoder";

impl DumpLog {
    /// # Errors
    /// If a flag has a value that cannot take effect.
    fn options(&self) -> anyhow::Result<DumpOptions> {
        let advice = "messages of any size are read; leave it out";
        refuse("--max-message-size", self.max_message_size.is_some(), advice)?;
        check_decoder("--key-decoder-class", self.key_decoder_class.as_deref())?;
        check_decoder("--value-decoder-class", self.value_decoder_class.as_deref())?;
        let decoders = [
            self.offsets_decoder.then_some(InternalTopic::Offsets),
            self.transaction_log_decoder.then_some(InternalTopic::Transactions),
            self.share_group_state_decoder.then_some(InternalTopic::ShareState),
        ];
        let internal = decoders.into_iter().flatten().next();
        let contents = self.print_data_log
            || internal.is_some()
            || self.key_decoder_class.is_some()
            || self.value_decoder_class.is_some();
        let is_unused = self.skip_record_metadata && !contents && !self.deep_iteration;
        refuse("--skip-record-metadata", is_unused, "--print-data-log prints records")?;
        let has_both = self.index_sanity_check && self.verify_index_only;
        refuse("--verify-index-only", has_both, "--index-sanity-check takes its place")?;
        Ok(DumpOptions {
            records: self.deep_iteration || contents,
            contents,
            record_metadata: !self.skip_record_metadata,
            internal,
            max_bytes: self.max_bytes,
            index: match (self.index_sanity_check, self.verify_index_only) {
                (true, _) => IndexDump::SanityCheck,
                (false, true) => IndexDump::Verify,
                (false, false) => IndexDump::Print,
            },
        })
    }
}

/// Refuses a class that would have to be loaded: there is no JVM here.
fn check_decoder(flag: &str, class: Option<&str>) -> anyhow::Result<()> {
    // Ignores the package, because Kafka has moved the class from one to another.
    match class {
        Some(class) if class.rsplit('.').next() != Some("StringDecoder") => {
            Err(misuse(format!("{flag} {class} is not offered, only {STRING_DECODER}")))
        }
        _ => Ok(()),
    }
}

pub(crate) fn run(arguments: &DumpLog) -> anyhow::Result<()> {
    dump_files(Output { json: false }, &arguments.files, arguments.options()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(flags: &str) -> anyhow::Result<DumpOptions> {
        let line = format!("kafka-dump-log --files 0.log {flags}");
        DumpLog::try_parse_from(line.split_whitespace())?.options()
    }

    #[test]
    fn each_flag_has_its_effect_or_is_refused() {
        let plain = options("").unwrap();
        assert!(!plain.records && plain.index == IndexDump::Print);
        let decoded = options("--value-decoder-class kafka.serializer.StringDecoder").unwrap();
        assert!(decoded.records && decoded.contents);
        assert_eq!(options("--verify-index-only").unwrap().index, IndexDump::Verify);
        assert_eq!(options("--index-sanity-check").unwrap().index, IndexDump::SanityCheck);
        for refused in [
            "--max-message-size 5",
            "--skip-record-metadata",
            "--verify-index-only --index-sanity-check",
            "--key-decoder-class com.example.Avro",
        ] {
            let error = options(refused).unwrap_err().to_string();
            let flag = refused.split(' ').next().unwrap();
            assert!(error.starts_with(flag), "{error}");
        }
    }
}
