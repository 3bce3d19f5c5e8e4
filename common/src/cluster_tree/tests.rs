//! Compares the JSON of znode values byte by byte where Kafka defines it, and checks that values
//! and paths survive a round trip.

use super::*;

fn text(data: Vec<u8>) -> String {
    String::from_utf8(data).unwrap()
}

#[test]
fn a_broker_registration_has_kafkas_json() {
    let mut broker = BrokerRegistration {
        takes_handovers: false,
        reports_logs: false,
        knows_mirrors: false,
        knows_roles: false,
        reads_groups: false,
        awaits_keys: false,
        requires_groups: false,
        keeps_outcomes: false,
        watches_disks: false,
        knows_moves: false,
        knows_holds: false,
        has_bucket: false,
        log_dirs: RegisteredLogDirs::default(),
        endpoints: vec![
            Endpoint {
                listener: "INTERNAL".to_owned(),
                host: "::1".to_owned(),
                port: 9093,
                security_protocol: "SSL".to_owned(),
            },
            Endpoint {
                listener: "PLAINTEXT".to_owned(),
                host: "b1.example".to_owned(),
                port: 9092,
                security_protocol: "PLAINTEXT".to_owned(),
            },
        ],
        rack: Some("r1".to_owned()),
        features: BTreeMap::new(),
        shutting_down: true,
        registered_at_ms: 1_700_000_000_000,
        lock_files: Vec::new(),
        open_listeners: Vec::new(),
    };
    assert_eq!(BrokerRegistration::path(BrokerId(1)), "/brokers/ids/1");
    let written = text(broker.encode());
    assert_eq!(
        written,
        concat!(
            r#"{"version":5,"host":"b1.example","port":9092,"jmx_port":-1,"#,
            r#""timestamp":"1700000000000","#,
            r#""endpoints":["INTERNAL://[::1]:9093","PLAINTEXT://b1.example:9092"],"#,
            r#""listener_security_protocol_map":{"INTERNAL":"SSL","PLAINTEXT":"PLAINTEXT"},"#,
            r#""rack":"r1","features":{},"shutting_down":true}"#,
        )
    );
    assert_eq!(BrokerRegistration::decode(written.as_bytes()).unwrap(), broker);
    let without_port = written.replace(":9093", "");
    assert!(BrokerRegistration::decode(without_port.as_bytes()).is_err());
    broker.lock_files = vec!["b/1/2".to_owned()];
    let written = text(broker.encode());
    assert!(written.ends_with(r#""shutting_down":true,"lock_files":["b/1/2"]}"#), "{written}");
    assert_eq!(BrokerRegistration::decode(written.as_bytes()).unwrap(), broker);
}

#[test]
fn a_topic_assignment_has_kafkas_json() {
    let brokers = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
    let mut topic = TopicAssignment {
        topic_id: Uuid([7; 16]),
        partitions: vec![PartitionAssignment::default(); 11],
    };
    for partition in &mut topic.partitions {
        partition.replicas = brokers(&[1, 2]);
    }
    topic.partitions[10].adding = brokers(&[3]);
    topic.partitions[2].removing = brokers(&[1]);
    let written = text(topic.encode());
    assert!(written.starts_with(r#"{"version":3,"topic_id":"BwcHBwcHBwcHBwcHBwcHBw","#));
    assert!(written.ends_with(r#""adding_replicas":{"10":[3]},"removing_replicas":{"2":[1]}}"#));
    assert_eq!(TopicAssignment::decode(written.as_bytes()).unwrap(), topic);
    let without_4 = written.replace(r#""4":[1,2],"#, "");
    let error = TopicAssignment::decode(without_4.as_bytes()).unwrap_err();
    assert_eq!(error.to_string(), "partition 4 is missing");
}

#[test]
fn a_partition_state_has_kafkas_json() {
    let mut state = PartitionState {
        leader: Some(BrokerId(2)),
        leader_epoch: 5,
        isr: vec![BrokerId(2), BrokerId(1)],
        controller_epoch: 3,
        elr: Vec::new(),
        unclean_epoch: None,
    };
    let written = text(state.encode());
    assert_eq!(
        written,
        r#"{"version":1,"leader":2,"leader_epoch":5,"isr":[2,1],"controller_epoch":3,"elr":[]}"#
    );
    assert_eq!(PartitionState::decode(written.as_bytes()).unwrap(), state);
    (state.leader, state.unclean_epoch) = (None, Some(4));
    assert_eq!(PartitionState::decode(&state.encode()).unwrap(), state);
    state.leader_epoch = i32::MAX;
    PartitionState::decode(&state.encode()).unwrap_err();
    // Kafka writes the fields in another order, and has neither `elr` nor `unclean_epoch`.
    let kafka = r#"{"controller_epoch":1,"leader":0,"version":1,"leader_epoch":0,"isr":[0]}"#;
    assert_eq!(PartitionState::decode(kafka.as_bytes()).unwrap().leader, Some(BrokerId(0)));
}

#[test]
fn small_values_survive_a_round_trip() {
    let id = ClusterId::new("abc");
    assert_eq!(text(id.encode()), r#"{"version":"1","id":"abc"}"#);
    assert_eq!(ClusterId::decode(&id.encode()).unwrap(), id);
    let controller = ControllerRegistration { broker_id: BrokerId(1), since_ms: 9 };
    assert_eq!(ControllerRegistration::decode(&controller.encode()).unwrap(), controller);
    assert_eq!(text(ControllerEpoch(4).encode()), "4");
    assert_eq!(ControllerEpoch::decode(b"4").unwrap(), ControllerEpoch(4));
    assert!(ControllerEpoch::decode(b"").is_err());
    let config = [("retention.ms".to_owned(), "5".to_owned())].into();
    let config = ConfigOverrides::new(config);
    assert_eq!(text(config.encode()), r#"{"version":1,"config":{"retention.ms":"5"}}"#);
    assert_eq!(ConfigOverrides::decode(&config.encode()).unwrap(), config);
    let deleted = DeletedTopic::new("t", [BrokerId(2), BrokerId(1)].into());
    assert_eq!(text(deleted.encode()), r#"{"version":1,"name":"t","pending":[1,2]}"#);
    assert_eq!(DeletedTopic::decode(&deleted.encode()).unwrap(), deleted);
    let block = ProducerIdBlock { broker_id: BrokerId(1), first: 1000, last: 1999 };
    assert_eq!(ProducerIdBlock::decode(&block.encode()).unwrap(), block);
    let backwards = ProducerIdBlock { first: 5, last: 4, ..block };
    assert!(ProducerIdBlock::decode(&backwards.encode()).is_err());
    let features = FinalizedFeatures::new([("group.version".to_owned(), 1)].into());
    assert_eq!(FinalizedFeatures::decode(&features.encode()).unwrap(), features);
}

#[test]
fn paths_survive_a_round_trip() {
    for name in [DEFAULT_ENTITY, "a b/c", "ö%", "..", ".", "*+", "plain-1.2_3"] {
        for kind in ConfigKind::ALL {
            let path = ConfigOverrides::path(kind, name);
            assert_eq!(path.matches('/').count(), 3, "{path}: slashes in names are escaped");
            let expected = TreePath::Config { kind, name: name.to_owned() };
            assert_eq!(TreePath::parse(&path), Some(expected), "{path}");
        }
    }
    let id = Uuid([9; 16]);
    let paths = [
        (ClusterId::PATH.to_owned(), TreePath::ClusterId),
        (BrokerRegistration::path(BrokerId(7)), TreePath::Broker(BrokerId(7))),
        (TopicAssignment::path("t.1"), TreePath::Topic("t.1".to_owned())),
        (
            PartitionState::path("t.1", 12),
            TreePath::PartitionState { topic: "t.1".to_owned(), partition: 12 },
        ),
        (ControllerRegistration::PATH.to_owned(), TreePath::Controller),
        (ControllerEpoch::PATH.to_owned(), TreePath::ControllerEpoch),
        (DeletedTopic::path(id), TreePath::DeletedTopic(id)),
        (TrashedTopic::path(id), TreePath::TrashedTopic(id)),
        (ProducerIdBlock::PATH.to_owned(), TreePath::ProducerIdBlock),
        (FinalizedFeatures::PATH.to_owned(), TreePath::Features),
    ];
    for (path, expected) in paths {
        assert_eq!(TreePath::parse(&path), Some(expected), "{path}");
        assert_eq!(TreePath::parse(&format!("{path}/more/and/more/and/more")), None);
    }
    // Znodes that only have children.
    for parent in PARENT_PATHS {
        assert_eq!(TreePath::parse(parent), None, "{parent}");
    }
    assert_eq!(TreePath::parse(&TopicAssignment::partitions_path("t")), None);
    assert_eq!(TreePath::parse(&PartitionState::partition_path("t", 0)), None);
    for invalid in ["", "/", "brokers/ids/1", "/brokers/ids/x", "/zookeeper", "/config/x/y"] {
        assert_eq!(TreePath::parse(invalid), None, "{invalid}");
    }
}

#[test]
fn parents_come_before_their_children() {
    for (index, path) in PARENT_PATHS.iter().enumerate() {
        let parent = &path[..path.rfind('/').unwrap()];
        assert!(parent.is_empty() || PARENT_PATHS[..index].contains(&parent), "{path}");
    }
}
