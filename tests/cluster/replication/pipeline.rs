//! Broker 2 follows broker 1 through a relay that changes their fetches and responses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use ottla_client::admin::{Admin, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_client::producer::{Producer, ProducerOptions, ProducerRecord};
use ottla_common::types::BrokerId;
use ottla_protocol::ApiKey;
use ottla_protocol::additions::{PIPELINE_TAG, STREAM_TAG};
use ottla_protocol::frame::{EncodedFrame, FrameCodec};
use ottla_protocol::messages::fetch::response::FetchableTopicResponse;
use ottla_protocol::messages::fetch::{FetchRequest, FetchResponse};
use ottla_protocol::request::{decode_header, encode_request};
use ottla_protocol::response::{decode_response, encode_response};
use ottla_protocol::wire::{Decode as _, Reader, Records};
use ottla_tests::brokers::Brokers;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::codec::FramedRead;

const TIMEOUT: Duration = Duration::from_secs(60);
const TOPIC: &str = "events";

/// Each is a response of its own.
const RECORDS: usize = 60;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    /// Each broker takes the other for one that does not know the pipeline.
    HidePipeline,
    Lose,
    /// No later records show the loss.
    LoseLast,
    Repeat,
    Reorder,
    /// A response has one batch more than it names.
    Overrun,
}

struct Relay {
    leader: String,
    fault: Fault,
    /// The leader's responses with records.
    responses: AtomicUsize,
}

impl Relay {
    async fn carry(self: Arc<Self>, mut follower: TcpStream) -> anyhow::Result<()> {
        let mut leader = TcpStream::connect(&self.leader).await?;
        leader.set_nodelay(true).and(follower.set_nodelay(true))?;
        let (requests, mut to_follower) = follower.split();
        let (responses, mut to_leader) = leader.split();
        let mut requests = FramedRead::new(requests, FrameCodec::new(1 << 20));
        let mut responses = FramedRead::new(responses, FrameCodec::new(1 << 20));
        // Once a connection fetches, it does nothing else.
        let mut fetch_version = None;
        let mut late = Vec::new();
        loop {
            tokio::select! {
                frame = requests.next() => {
                    let Some(frame) = frame.transpose()? else { return Ok(()) };
                    let mut passed = EncodedFrame::bare(&frame)?;
                    let mut body = Reader::new(frame);
                    let header = decode_header(&mut body)?;
                    if header.api_key == ApiKey::Fetch {
                        let version = *fetch_version.insert(header.api_version);
                        let mut request = FetchRequest::decode(&mut body, version)?;
                        self.change_request(&mut request);
                        passed = encode_request(version, header.correlation_id, None, &request)?;
                    }
                    to_leader.write_all(&passed.to_bytes()?).await?;
                }
                frame = responses.next() => {
                    let Some(frame) = frame.transpose()? else { return Ok(()) };
                    let mut passed = EncodedFrame::bare(&frame)?;
                    if let Some(version) = fetch_version {
                        let (id, mut response) = decode_response::<FetchResponse>(frame, version)?;
                        self.change_response(&mut response.responses, &mut late);
                        passed = encode_response(version, id, &response)?;
                    }
                    to_follower.write_all(&passed.to_bytes()?).await?;
                }
            }
        }
    }

    fn change_request(&self, request: &mut FetchRequest) {
        if self.fault == Fault::HidePipeline {
            request.unknown_tagged_fields.retain(|field| field.tag != PIPELINE_TAG);
            for partition in request.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                partition.unknown_tagged_fields.retain(|field| field.tag != STREAM_TAG);
            }
        }
    }

    fn change_response(
        &self,
        topics: &mut Vec<FetchableTopicResponse>,
        late: &mut Vec<FetchableTopicResponse>,
    ) {
        let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
        if partitions.all(|data| data.records.as_ref().is_none_or(Records::is_empty)) {
            return;
        }
        topics.append(late);
        let number = self.responses.fetch_add(1, Ordering::Relaxed) + 1;
        match (self.fault, number) {
            (Fault::Lose, 5 | 20 | 35) | (Fault::LoseLast, RECORDS) => topics.clear(),
            (Fault::Repeat, 5 | 20 | 35) => late.clone_from(topics),
            (Fault::Reorder, 5 | 20 | 35) => late.append(topics),
            (Fault::Overrun, 5) => {
                let records = &mut topics[0].partitions[0].records;
                let Some(Records::Bytes(batch)) = &*records else { return };
                let extended =
                    [batch, &5_i64.to_be_bytes()[..], &batch[size_of::<i64>()..]].concat();
                *records = Some(Records::Bytes(extended.into()));
            }
            _ => {}
        }
    }
}

/// Creates the topic on brokers 1 and 2, and returns a producer with `acks=all`.
async fn create(brokers: &Brokers) -> Producer {
    let bootstrap = brokers.bootstrap();
    let servers: Vec<&str> = bootstrap.split(',').collect();
    let connect = async || Cluster::connect(&servers, ClusterOptions::default()).await.unwrap();
    let assignments = BTreeMap::from([(0, vec![BrokerId(1), BrokerId(2)])]);
    let topic = NewTopic { assignments, ..NewTopic::new(TOPIC, -1, -1) };
    Admin::new(connect().await).create_topic(&topic).await.unwrap();
    let options = ProducerOptions {
        linger_ms: 0,
        request_bytes_max: 200 << 20,
        buffer_bytes: 200 << 20,
        ..ProducerOptions::default()
    };
    Producer::new(connect().await, options).unwrap()
}

async fn write(producer: &Producer, size: usize) {
    let value = vec![7; size];
    let record = ProducerRecord { topic: TOPIC, value: Some(&value), ..Default::default() };
    producer.send(record).await.unwrap().await.unwrap();
}

async fn check_equal_and_stop(brokers: Brokers, producer: Producer) {
    let path = format!("0/{TOPIC}-0/00000000000000000000.log");
    let segment = |id| std::fs::read(brokers.folder(id).join(&path)).unwrap();
    assert!(segment(1) == segment(2), "the replicas differ");
    producer.close(TIMEOUT).await;
    brokers.stop().await;
}

/// Returns how many responses with records the copy has taken.
async fn copy_backlog(fault: Fault) -> usize {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let relayed = listener.local_addr().unwrap().to_string();
    let leader = ottla_testing::free_address();
    let properties = [
        ("min.insync.replicas", "1"),
        ("replica.fetch.max.bytes", "1"),
        ("inter.broker.listener.name", "PEERS"),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,PEERS:PLAINTEXT"),
    ];
    let follower = ottla_testing::free_address();
    let addresses = [(1, leader.clone(), relayed), (2, follower.clone(), follower)];
    let relay = Arc::new(Relay { leader, fault, responses: AtomicUsize::new(0) });
    let shared = Arc::clone(&relay);
    tokio::spawn(async move {
        while let Ok((follower, _)) = listener.accept().await {
            tokio::spawn(Arc::clone(&shared).carry(follower));
        }
    });
    let mut brokers = Brokers::start(0, &properties).await.unwrap();
    for (id, bound, advertised) in addresses {
        let listeners = format!("PLAINTEXT://{},PEERS://", ottla_testing::free_address());
        brokers.set_property("listeners", Some(&format!("{listeners}{bound}")));
        brokers.set_property("advertised.listeners", Some(&format!("{listeners}{advertised}")));
        brokers.start_broker(id).await.unwrap();
    }
    let image = brokers.broker(1).parts().image.clone();
    image.wait_until(TIMEOUT, |image| image.brokers.len() == 2).await.unwrap();
    let producer = create(&brokers).await;

    brokers.stop_broker(2).await.unwrap();
    for _ in 0..RECORDS {
        write(&producer, 100).await;
    }
    brokers.start_broker(2).await.unwrap();
    let in_sync = image.wait_until(TIMEOUT, |image| {
        image.topic(TOPIC).is_some_and(|topic| topic.partitions[0].isr.len() == 2)
    });
    in_sync.await.expect("broker 2 is not in sync");
    check_equal_and_stop(brokers, producer).await;
    relay.responses.load(Ordering::Relaxed)
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_fault_each_record_is_sent_once() {
    assert_eq!(copy_backlog(Fault::None).await, RECORDS);
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_replicate_without_the_pipeline() {
    assert_eq!(copy_backlog(Fault::HidePipeline).await, RECORDS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_response_is_sent_again() {
    assert!(copy_backlog(Fault::Lose).await > RECORDS);
    assert_eq!(copy_backlog(Fault::LoseLast).await, RECORDS + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_and_reordered_responses_leave_the_replicas_equal() {
    assert!(copy_backlog(Fault::Repeat).await >= RECORDS);
    assert!(copy_backlog(Fault::Reorder).await > RECORDS);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_beyond_the_named_end_are_not_appended() {
    assert!(copy_backlog(Fault::Overrun).await > RECORDS);
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_follower_copies_a_record_that_needs_raised_limits() {
    let raised = [("socket.request.max.bytes", "150000000"), ("message.max.bytes", "150000000")];
    let brokers = Brokers::start(2, &raised).await.unwrap();
    let producer = create(&brokers).await;
    write(&producer, 120_000_000).await;
    check_equal_and_stop(brokers, producer).await;
}
