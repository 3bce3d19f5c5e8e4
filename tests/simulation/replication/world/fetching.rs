//! The follower's side of the pipeline. [`Credits`] and [`Intake`] are the product's.

use ottla_broker::replication::rules::pipeline::credits::{Credits, Taken};
use ottla_broker::replication::rules::pipeline::stream::{Continuation, Intake, Stream, Verdict};

use super::*;

/// A follower's connection to its leader.
pub(super) struct Link {
    id: u64,
    leader: BrokerId,
    broker_epoch: BrokerEpoch,
    /// Both brokers know the pipeline.
    is_pipelined: bool,
    throttled_until: u64,
    /// A flush is known by its end offset.
    credits: Credits<i64>,
    pub(super) intake: Intake,
    next_request: u64,
    next_response: u64,
    /// When the last request arrives.
    arrives_at: u64,
    heard_at: u64,
    /// When the leader sent the last response.
    last_answer: Option<u64>,
    /// What the leader's session has.
    reported: Option<Position>,
    /// Until then the pipeline runs without this partition: it is new, or has had an error.
    absent_until: u64,
    /// The log's end when a response last had a bad checksum.
    damaged_offset: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) epoch: i32,
    pub(super) ends: Ends,
    pub(super) last_epoch: i32,
    pub(super) stream: Option<Stream>,
    pub(super) has_met_damage: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Report {
    Unchanged,
    Forgotten,
    At(Position),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct FetchRequest {
    pub(super) link: u64,
    pub(super) number: u64,
    pub(super) broker_epoch: BrokerEpoch,
    pub(super) unanswered: Option<usize>,
    pub(super) report: Report,
    /// When the leader sent the previous response that the follower received.
    pub(super) had_answer_of: Option<u64>,
}

#[derive(Clone, Debug)]
pub(super) struct FetchResponse {
    pub(super) link: u64,
    pub(super) number: u64,
    pub(super) sent: u64,
    pub(super) depth: Option<usize>,
    pub(super) parts: Vec<Part>,
}

pub(super) type Part = (Option<Continuation>, Answer);

#[derive(Clone, Debug)]
pub(super) enum Answer {
    Error,
    Diverging(EpochEnd),
    /// The follower's log ends before the leader's start.
    OutOfRange {
        start: usize,
    },
    Records {
        from: i64,
        batches: Batches,
        high_watermark: usize,
        start: usize,
    },
}

impl Answer {
    /// Each record counts as one byte.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Records { batches, .. } => batches.records.len(),
            Self::Error | Self::Diverging(_) | Self::OutOfRange { .. } => 0,
        }
    }
}

impl Link {
    /// Returns the next request, if one is due.
    fn next(&mut self, mut position: Position, now: u64) -> Option<FetchRequest> {
        if !self.credits.has_room() {
            return None;
        }
        let mut is_urgent = !self.intake.is_open();
        let wanted = (now >= self.absent_until).then(|| {
            let id = self.intake.open(self.next_request);
            let stream = Stream { id, is_throttled: now < self.throttled_until };
            position.stream = self.is_pipelined.then_some(stream);
            position.has_met_damage = self.damaged_offset == Some(position.ends.log_end_offset);
            position
        });
        is_urgent &= wanted.is_some();
        let flushed = |known: Option<Position>| known.map(|known| known.ends.flushed_offset);
        is_urgent |= flushed(wanted) != flushed(self.reported);
        if !is_urgent && !self.credits.is_due() {
            return None;
        }
        let is_same = std::mem::replace(&mut self.reported, wanted) == wanted && !is_urgent;
        if !is_same && wanted.is_some() {
            self.intake.note_report();
        }
        self.next_request += 1;
        Some(FetchRequest {
            link: self.id,
            number: self.next_request - 1,
            broker_epoch: self.broker_epoch,
            unanswered: self.is_pipelined.then_some(self.credits.send()),
            report: if is_same {
                Report::Unchanged
            } else {
                wanted.map_or(Report::Forgotten, Report::At)
            },
            had_answer_of: self.last_answer,
        })
    }

    pub(super) fn pause(&mut self, until: u64) {
        self.intake.close();
        self.absent_until = until;
    }
}

impl ReplicationWorld {
    /// Sends the requests that are due, over a new connection if the old one is of no use.
    pub(super) fn fetch(&mut self, at: usize) {
        let now = self.now;
        let ends = self.counted(&self.brokers[at].log);
        let broker = &mut self.brokers[at];
        let known = broker.link.take();
        let Role::Follower { epoch, leader: Some(leader) } = broker.role else { return };
        let Some(broker_epoch) = broker.broker_epoch else { return };
        let position = Position {
            epoch,
            ends,
            last_epoch: broker.log.last_epoch(),
            stream: None,
            has_met_damage: false,
        };
        let id = broker.id;
        let mut link = known
            .filter(|link| (link.leader, link.broker_epoch) == (leader, broker_epoch))
            .filter(|link| now < link.heard_at + RETRY)
            .unwrap_or_else(|| self.connect(id, leader, broker_epoch));
        link.credits.release(now, |end| *end <= ends.flushed_offset);
        while let Some(request) = link.next(position, now) {
            let event = Event::Fetch { from: at, to: leader, request };
            self.send_in_order(id, leader, &mut link.arrives_at, event);
        }
        self.brokers[at].link = Some(link);
    }

    fn connect(&mut self, from: BrokerId, leader: BrokerId, broker_epoch: BrokerEpoch) -> Link {
        self.sequence += 1;
        let is_new_topic = self.rng.u8(..4) == 0;
        Link {
            id: self.sequence,
            leader,
            broker_epoch,
            is_pipelined: ![from, leader].contains(&self.older_broker),
            throttled_until: if self.rng.u8(..8) == 0 { self.faults_until } else { 0 },
            credits: Credits::default(),
            intake: Intake::default(),
            next_request: 0,
            next_response: 0,
            arrives_at: 0,
            heard_at: self.now,
            last_answer: None,
            reported: None,
            damaged_offset: None,
            absent_until: self.now + if is_new_topic { self.rng.u64(..3 * TICK) } else { 0 },
        }
    }

    pub(super) fn fetched(
        &mut self,
        at: usize,
        response: FetchResponse,
    ) -> Result<(), BrokenInvariant> {
        let broker = &mut self.brokers[at];
        let Some(mut link) = broker.link.take_if(|link| link.id == response.link) else {
            return Ok(());
        };
        // A response with the wrong correlation ID ends the connection.
        if !broker.runs || response.number != link.next_response {
            return Ok(());
        }
        link.next_response += 1;
        link.heard_at = self.now;
        link.last_answer = Some(response.sent);
        let record_bytes = response.parts.iter().map(|(_, answer)| answer.bytes()).sum();
        for (named, answer) in response.parts {
            let verdict =
                match link.intake.judge(response.number, named, self.brokers[at].log.end()) {
                    Verdict::Broken if self.has_bug(ReplicationBug::NoContinuityCheck) => {
                        Verdict::Continues
                    }
                    verdict => verdict,
                };
            match verdict {
                Verdict::Continues => self.take(at, &mut link, answer)?,
                Verdict::Broken => {
                    let id = self.brokers[at].id;
                    self.trace(|| format!("{id} cannot continue with {named:?}"));
                    link.pause(self.now + 2);
                }
                Verdict::Outdated => {}
            }
        }
        let broker = &mut self.brokers[at];
        let flush = (record_bytes > 0).then_some(broker.log.end());
        link.credits.take(Taken { depth: response.depth, record_bytes, flush }, self.now);
        broker.link = Some(link);
        self.flush(at);
        self.fetch(at);
        Ok(())
    }

    fn take(&mut self, at: usize, link: &mut Link, answer: Answer) -> Result<(), BrokenInvariant> {
        if let Answer::Records { batches, .. } = &answer {
            self.check_received(at, batches);
            if batches.has_bad_checksum() && !self.has_bug(ReplicationBug::AppendDamaged) {
                link.damaged_offset = Some(self.brokers[at].log.end());
                link.pause(self.now + 2);
                return Ok(());
            }
            self.check_accepted(at, batches);
        }
        let Broker { role: Role::Follower { epoch, .. }, log, .. } = &mut self.brokers[at] else {
            return Ok(());
        };
        let epoch = *epoch;
        match answer {
            Answer::Error => link.pause(self.now + 2),
            Answer::Diverging(_) if !link.intake.may_truncate() => link.intake.close(),
            Answer::Diverging(diverging) => {
                link.intake.close();
                self.cut(at, epoch, diverging)?;
            }
            Answer::OutOfRange { start } => {
                link.pause(self.now + 2);
                while log.records.len() < start {
                    log.append(Record { epoch: -1, value: GAP });
                }
                self.follow_start(at, start);
            }
            Answer::Records {
                from,
                batches: Batches { records, damage },
                high_watermark,
                start,
            } => {
                let to = from + len(&records);
                for (offset, record) in
                    (from..).zip(records).take_while(|(_, new)| new.epoch <= epoch)
                {
                    // A log accepts a gap, since compaction leaves some.
                    while log.end() < offset {
                        log.append(Record { value: GAP, ..record });
                    }
                    if offset == log.end() {
                        log.damage.extend(damage.get_key_value(&log.records.len()));
                        log.append(record);
                    }
                }
                log.high_watermark = log.high_watermark.max(high_watermark.min(log.records.len()));
                if link.is_pipelined && log.end() != to {
                    link.pause(self.now + 2);
                }
                if start <= log.high_watermark {
                    self.follow_start(at, start);
                }
            }
        }
        Ok(())
    }

    /// A follower deletes its records before the leader's start.
    fn follow_start(&mut self, at: usize, start: usize) {
        let own = self.brokers[at].log.start;
        self.check_deleted(at, own..start);
        self.brokers[at].log.start = own.max(start);
    }

    /// A follower truncates its log where it diverges from the leader's.
    fn cut(
        &mut self,
        at: usize,
        request_epoch: i32,
        diverging: EpochEnd,
    ) -> Result<(), BrokenInvariant> {
        let cuts_once = self.has_bug(ReplicationBug::TruncateOnce);
        let log = &mut self.brokers[at].log;
        let high_watermark = log.high_watermark as i64;
        let offset = match cut_offset(diverging, |epoch| log.end_of(epoch)) {
            _ if cuts_once => diverging.end_offset.max(high_watermark),
            Some(offset) => offset,
            None => return Ok(()),
        };
        let is_lossy = offset < high_watermark && !self.may_cut_committed(at, offset);
        let Some(offset) = self.cut_with_damage(at, offset) else { return Ok(()) };
        let log = &mut self.brokers[at].log;
        log.truncate(offset);
        if cuts_once {
            log.epochs.assign(request_epoch, offset);
        }
        if is_lossy {
            let what =
                format!("{} truncates to {offset}, below {high_watermark}", self.brokers[at].id);
            return Err(BrokenInvariant {
                invariant: "no truncation below the high watermark",
                what,
            });
        }
        Ok(())
    }
}
