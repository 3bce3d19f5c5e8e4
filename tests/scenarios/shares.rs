//! Data-driven tests of a share partition: its leader, its log and its stored state.
//!
//! ```text
//! config KEY=VALUE...      sets configs of the group
//! produce RECORD...        appends a batch. A number is that many records; otherwise a record is
//!                          KEY, @MS (header `due`, from the start of the test) or KEY@MS
//!     [txn=ID]             in the transaction of this producer
//! commit ID, abort ID      ends a transaction
//! compact OFFSET           removes the batch that begins there
//! compact-record OFFSET    removes one record from a batch that has others
//! delete-before OFFSET     moves the log's start
//! high-watermark OFFSET    moves the log's end
//! fetch MEMBER [max=N] [strict] [batch-size=N] [bytes=N]
//! ack MEMBER RANGE:TYPE... TYPE is gap, accept, release, reject, renew or a number; several with
//!                          commas are one for each offset
//! close MEMBER             ends the member's session
//! pass MS                  lets time pass
//! write                    makes the changes durable, and prints them with the lag
//! dead-letters             prints the dead letters that can be written, and archives their records
//! failover                 starts new leaders, and prints the state that they read
//! ```
//!
//! `3-5x2` stands for the offsets 3 to 5 with the delivery count 2.

#[path = "shares_random.rs"]
mod shares_random;
#[path = "shares_world.rs"]
mod shares_world;

use std::fmt::Write as _;
use std::ops::RangeInclusive;
use std::path::Path;

use ottla_metadata::config::broker::ShareDeliveryConfig;
use ottla_protocol::record_batch::RecordBatch;
use ottla_protocol::records::RecordLimits;
use ottla_share::dead_letters::{self, Origin};
use ottla_share::partition::{Acknowledgement, Demand, RecordSource};
use ottla_share::state::Progress;
use ottla_tests::datadriven::{self, Step};
use shares_world::{EPOCH_MS, Produced, World, demand};

fn range_text(offsets: &RangeInclusive<i64>) -> String {
    let (first, last) = (offsets.start(), offsets.end());
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}

fn progress_text(progress: &Progress) -> String {
    let mut text = format!("start {}", progress.start_offset);
    for batch in &progress.batches {
        let offsets = range_text(&(batch.first_offset..=batch.last_offset));
        write!(text, ", {offsets}x{} {:?}", batch.delivery_count, batch.state).unwrap();
        if batch.not_before_ms > 0 {
            write!(text, " @{}", batch.not_before_ms - EPOCH_MS).unwrap();
        }
    }
    if let Some(extension) = &progress.extension {
        write!(text, ", frontier {}", extension.frontier.offset).unwrap();
        for zone in &extension.zones {
            let offsets = range_text(&(zone.first_offset..=zone.last_offset));
            let next_ms = zone.next.time_ms - EPOCH_MS;
            write!(text, ", {} waiting in {offsets} from @{next_ms}", zone.count).unwrap();
        }
    }
    text
}

fn produce(world: &mut World, step: &Step) -> String {
    let mut records = Vec::new();
    for word in step.words[1..].iter().filter(|word| !word.contains('=')) {
        if let Ok(count) = word.parse() {
            records.extend(vec![Produced::default(); count]);
            continue;
        }
        let (key, due) =
            word.split_once('@').map_or((&**word, None), |(key, due)| (key, Some(due)));
        let time =
            |due: &str| due.parse().map_or(due.into(), |ms: i64| (EPOCH_MS + ms).to_string());
        records.push(Produced { key: (!key.is_empty()).then(|| key.into()), due: due.map(time) });
    }
    let (first, transaction) = (world.log.end_offset, step.value("txn"));
    world.log.produce(&records, transaction.map(|id| id.parse().unwrap()), world.now.wall_time_ms);
    range_text(&(first..=world.log.end_offset - 1))
}

fn fetch(world: &mut World, step: &Step) -> String {
    let number = |name, default| step.value(name).map_or(default, |it| it.parse().unwrap());
    let demand = Demand {
        is_record_limit: step.words.iter().any(|word| word == "strict"),
        batch_size: number("batch-size", 500),
        max_bytes: usize::try_from(number("bytes", 1 << 20)).unwrap(),
        ..demand(&step.words[1], number("max", 500))
    };
    let acquired = world.fetch(&demand).acquired;
    let ranges =
        acquired.iter().map(|it| format!("{}x{}", range_text(&it.offsets), it.delivery_count));
    if acquired.is_empty() { "nothing".into() } else { ranges.collect::<Vec<_>>().join(" ") }
}

fn acknowledge(world: &mut World, step: &Step) -> String {
    let names = ["gap", "accept", "release", "reject", "renew"];
    let id = |name: &str| {
        let known = (0..).zip(names).find(|(_, known)| *known == name);
        known.map_or_else(|| name.parse().unwrap(), |(id, _)| id)
    };
    let batch = |word: &String| -> (RangeInclusive<i64>, Vec<i8>) {
        let (offsets, types) = word.split_once(':').unwrap();
        let (first, last) = offsets.split_once('-').unwrap_or((offsets, offsets));
        (
            first.parse().unwrap()..=last.parse().unwrap(),
            types.split_terminator(',').map(id).collect(),
        )
    };
    let batches: Vec<_> = step.words[2..].iter().map(batch).collect();
    let parsed = Acknowledgement::parse(batches.iter().map(|it| (it.0.clone(), &*it.1)), true);
    match parsed.and_then(|all| world.partition.acknowledge(&step.words[1], &all, world.now)) {
        Ok(0) => "ok".into(),
        Ok(_) => "ok, after the next write".into(),
        Err(refusal) => format!("{}: {}", refusal.code.name(), refusal.message.unwrap()),
    }
}

fn dead_letters(world: &mut World) -> String {
    let records: Vec<_> = world.partition.undeliverable().collect();
    if records.is_empty() {
        return "nothing".into();
    }
    let copies = world.partition.config().dead_letter_copy_record;
    let log = copies.then_some::<&dyn RecordSource>(&world.log);
    let origin =
        Origin { group_id: "g", topic: "jobs", partition: 0, log, size_max: 9999, now_ms: 0 };
    let letters = match dead_letters::build(origin, &records) {
        Ok(letters) => letters,
        Err(code) => return format!("{code:?}"),
    };
    letters.offsets.into_iter().for_each(|offsets| world.partition.archive(offsets));
    let mut text = String::new();
    for letter in RecordBatch::parse_one(letters.batch).unwrap().records(RecordLimits::default()) {
        let letter = letter.unwrap();
        write!(text, "key={:?} value={:?}", letter.key, letter.value).unwrap();
        for header in letter.headers {
            let name = str::from_utf8(&header.key).unwrap().strip_prefix("__dlq.errors.").unwrap();
            write!(text, " {name}={}", str::from_utf8(&header.value.unwrap()).unwrap()).unwrap();
        }
        text.push('\n');
    }
    text
}

fn run(world: &mut World, step: &Step) -> String {
    let number = || step.words[1].parse::<i64>().unwrap();
    match step.words[0].as_str() {
        "produce" => return produce(world, step),
        "fetch" => return fetch(world, step),
        "ack" => return acknowledge(world, step),
        "dead-letters" => return dead_letters(world),
        "failover" => return progress_text(&world.fail_over()),
        "write" => {
            let change = world.write().as_ref().map_or("nothing".into(), progress_text);
            return format!("{change}; lag {}", world.lag());
        }
        "config" => {
            let pairs = step.words[1..].iter().map(|word| word.split_once('=').unwrap());
            let overrides = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            let old = world.partition.config();
            let mut new = old.with(&overrides);
            // These two have no broker-wide value that `with` would keep.
            if step.value("share.delay.header").is_none() {
                new.delay_header.clone_from(&old.delay_header);
            }
            new.dead_letter_topic = new.dead_letter_topic.or(old.dead_letter_topic.clone());
            world.partition.configure(new);
        }
        "commit" => world.log.end_transaction(number(), true),
        "abort" => world.log.end_transaction(number(), false),
        "compact" => world.log.batches.retain(|batch| batch.header.base_offset != number()),
        "compact-record" => world.log.remove_record(number()),
        "high-watermark" => world.log.end_offset = number(),
        "delete-before" => world.log.start_offset = number(),
        "close" => world.partition.release_all(&step.words[1], world.now),
        "pass" => world.pass(number().try_into().unwrap()),
        other => panic!("unknown command {other}"),
    }
    String::new()
}

#[test]
fn scenarios() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/shares");
    datadriven::run_files(&folder, || World::new(ShareDeliveryConfig::default()), run);
}
