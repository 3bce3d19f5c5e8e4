//! `ottla produce --transactional-id`: divides the input into transactions.

use std::collections::BTreeMap;

use clap::Args;
use ottla_client::producer::{Acks, Producer, ProducerOptions, TransactionError};
use ottla_common::quantities::count_of;

use crate::output::misuse;

/// The flags of `ottla produce` for transactions.
#[derive(Args, Clone, Debug)]
pub(crate) struct TransactionArguments {
    /// Write all records in one transaction, which a bad line or Ctrl-C aborts. An older producer
    /// with the same ID is fenced.
    #[arg(long, value_name = "ID", conflicts_with = "no_idempotence")]
    transactional_id: Option<String>,
    /// Commit after this many records, and begin another transaction.
    #[arg(
        long,
        value_name = "COUNT",
        requires = "transactional_id",
        value_parser = clap::value_parser!(u64).range(1..)
    )]
    transaction_records: Option<u64>,
    /// The cluster aborts a transaction that is open for longer [default: 60000]
    #[arg(
        long,
        value_name = "DURATION",
        requires = "transactional_id",
        value_parser = crate::flag_values::timeout_ms
    )]
    transaction_timeout_ms: Option<i32>,
}

impl TransactionArguments {
    /// Adds what these flags ask for to the options of a producer.
    pub(crate) fn apply(&self, options: ProducerOptions) -> anyhow::Result<ProducerOptions> {
        if self.transactional_id.is_some() && options.acks != Acks::All {
            return Err(misuse("--transactional-id needs --acks all"));
        }
        let timeout_ms = self.transaction_timeout_ms.unwrap_or(options.transaction_timeout_ms);
        Ok(ProducerOptions {
            transactional_id: self.transactional_id.clone(),
            transaction_timeout_ms: timeout_ms,
            ..options
        })
    }

    /// The transactions of this producer, if it has a transactional ID.
    pub(crate) fn of(&self, producer: &Producer) -> Option<InputTransactions> {
        self.transactional_id.as_ref().map(|_| InputTransactions {
            producer: producer.clone(),
            records_max: self.transaction_records.unwrap_or(u64::MAX),
            stage: Stage::Idle,
            records: 0,
            acknowledged: BTreeMap::new(),
            committed: 0,
        })
    }
}

/// Where the latest transaction is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Committed, aborted or given up after an error, or none was begun yet.
    Idle,
    Open,
    /// The commit was requested but not confirmed: it can only be repeated.
    Committing,
}

/// The transactions of a producer, one after the other.
pub(crate) struct InputTransactions {
    producer: Producer,
    records_max: u64,
    stage: Stage,
    /// Records that were sent in the latest transaction.
    records: u64,
    /// Those of them that were acknowledged, by partition.
    acknowledged: BTreeMap<i32, u64>,
    committed: u64,
}

impl InputTransactions {
    /// Begins a transaction, unless one is open.
    pub(crate) async fn begin(&mut self) -> Result<(), TransactionError> {
        if self.stage != Stage::Open {
            self.producer.begin_transaction().await?;
            (self.stage, self.records) = (Stage::Open, 0);
        }
        Ok(())
    }

    /// Counts a record that was sent. Returns whether the transaction has all of its records.
    pub(crate) fn add_record(&mut self) -> bool {
        self.records += 1;
        self.records >= self.records_max
    }

    /// Counts a record that was acknowledged.
    pub(crate) fn acknowledge(&mut self, partition: i32) {
        *self.acknowledged.entry(partition).or_default() += 1;
    }

    /// Whether the future of [`Self::commit`] was dropped before the outcome was known.
    pub(crate) fn is_committing(&self) -> bool {
        self.stage == Stage::Committing
    }

    /// Commits the transaction, if there is one to commit. Returns the number of its records in
    /// each partition.
    pub(crate) async fn commit(&mut self) -> Result<BTreeMap<i32, u64>, TransactionError> {
        if self.stage == Stage::Idle {
            return Ok(BTreeMap::new());
        }
        self.stage = Stage::Committing;
        loop {
            match self.producer.commit_transaction().await {
                Ok(()) => break,
                Err(TransactionError::Unfinished(error)) => {
                    eprintln!("Warning: the commit was not confirmed yet, trying again: {error}");
                }
                Err(error) => {
                    let is_open = matches!(error, TransactionError::Abortable(_));
                    self.stage = if is_open { Stage::Open } else { Stage::Idle };
                    return Err(error);
                }
            }
        }
        self.stage = Stage::Idle;
        self.committed += 1;
        Ok(std::mem::take(&mut self.acknowledged))
    }

    /// Aborts the transaction, if one is open, and says so on standard error.
    pub(crate) async fn abort(&mut self) {
        if self.stage != Stage::Open {
            return;
        }
        let what = format!("the open transaction ({})", count_of(self.records, "record"));
        match self.producer.abort_transaction().await {
            Ok(()) => eprintln!("Aborted {what}"),
            Err(error) => eprintln!(
                "Warning: cannot abort {what}, so it stays open until it times out: {error}"
            ),
        }
        self.stage = Stage::Idle;
        self.acknowledged.clear();
    }

    /// The number of committed transactions.
    pub(crate) fn committed(&self) -> u64 {
        self.committed
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Flags {
        #[command(flatten)]
        transactions: TransactionArguments,
        #[arg(long)]
        no_idempotence: bool,
    }

    fn parse(flags: &[&str]) -> Result<Flags, clap::Error> {
        Flags::try_parse_from([&["produce"], flags].concat())
    }

    #[test]
    fn flags_set_the_options_of_the_producer() {
        let flags = ["--transactional-id", "t", "--transaction-timeout-ms", "7"];
        let parsed = parse(&flags).unwrap();
        assert!(!parsed.no_idempotence);
        let options = parsed.transactions.apply(ProducerOptions::default()).unwrap();
        assert_eq!(options.transactional_id.as_deref(), Some("t"));
        assert_eq!(options.transaction_timeout_ms, 7);
        let one_replica = ProducerOptions { acks: Acks::Leader, ..ProducerOptions::default() };
        assert!(parsed.transactions.apply(one_replica.clone()).is_err());
        assert!(parse(&[]).unwrap().transactions.apply(one_replica).is_ok());
    }

    #[test]
    fn flags_of_transactions_need_an_id() {
        for flags in [
            &["--transaction-records", "5"][..],
            &["--transaction-timeout-ms", "5"],
            &["--transactional-id", "t", "--transaction-records", "0"],
            &["--transactional-id", "t", "--no-idempotence"],
        ] {
            assert!(parse(flags).is_err(), "{flags:?}");
        }
    }
}
