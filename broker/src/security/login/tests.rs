//! Sessions on a listener with PLAIN and SCRAM, by a clock that the tests set.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_common::cluster_tree::ConfigKind;
use ottla_common::scram::{ScramCredential, ScramMechanism};
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::image::Guarded;

use super::super::authenticator::Authenticator;
use super::*;

fn authenticator(lifetime_ms: &str) -> Authenticator {
    let jaas = format!("{} required user_a=a user_b=b;", ottla_common::jaas::PLAIN_MODULE);
    let config = BrokerConfig::from_properties([
        ("node.id", "1"),
        ("log.dirs", "/data"),
        ("listeners", "PLAINTEXT://:1,SASL_PLAINTEXT://:2"),
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256"),
        ("listener.name.sasl_plaintext.plain.sasl.jaas.config", &jaas),
        ("connections.max.reauth.ms", lifetime_ms),
    ]);
    Authenticator::new(&config.unwrap().sasl, vec![1; 32])
}

fn at(monotonic_ms: u64) -> Moment {
    Moment { monotonic_ms, wall_ms: 0 }
}

/// Logs in with PLAIN, as a user whose password is its name. Returns the lifetime.
fn log_in(
    session: &mut LoginSession,
    with: &Authenticator,
    user: &str,
    now_ms: u64,
) -> Option<u64> {
    let listener = with.listener("SASL_PLAINTEXT").unwrap();
    session.begin(listener, "PLAIN", false, now_ms).ok()?;
    assert!(!session.is_open(|| now_ms));
    let message = format!("\0{user}\0{user}");
    let answered =
        session.step(listener, &MetadataImage::default(), message.as_bytes(), at(now_ms));
    answered.ok().map(|answered| answered.lifetime_ms)
}

#[test]
fn a_session_ends_unless_the_same_user_logs_in_again() {
    let (authenticator, mut session) = (authenticator("5000"), LoginSession::new(0));
    assert_eq!(log_in(&mut session, &authenticator, "a", 0), Some(5000));
    assert!(session.is_open(|| 4999) && !session.is_open(|| 5000));
    assert_eq!(log_in(&mut session, &authenticator, "a", 6000), Some(5000));
    assert_eq!(log_in(&mut session, &authenticator, "a", 6999), None, "too soon");
    assert!(session.is_open(|| 7000));
    assert_eq!(log_in(&mut session, &authenticator, "b", 7000), None);
    assert_eq!(log_in(&mut session, &authenticator, "a", 9000), None, "a failure is final");
    assert!(!session.is_open(|| 9000));
}

#[test]
fn a_session_changes_neither_its_mechanism_nor_into_a_broker() {
    let (authenticator, mut session) = (authenticator("5000"), LoginSession::new(0));
    log_in(&mut session, &authenticator, "a", 0).unwrap();
    assert!(!session.begin_broker());
    let listener = authenticator.listener("SASL_PLAINTEXT").unwrap();
    let refusal = session.begin(listener, "SCRAM-SHA-256", false, 2000);
    assert!(matches!(refusal, Err(HandshakeRefusal::Mechanism(_))) && !session.is_open(|| 2000));
}

#[test]
fn a_session_without_a_lifetime_stays_and_cannot_be_renewed() {
    let (authenticator, mut session) = (authenticator("0"), LoginSession::new(0));
    assert_eq!(log_in(&mut session, &authenticator, "a", 0), Some(0));
    assert_eq!(log_in(&mut session, &authenticator, "a", 5000), None);
    let listener = authenticator.listener("SASL_PLAINTEXT").unwrap();
    assert_eq!(session.review(listener, &MetadataImage::default(), at(u64::MAX)), None);
    assert!(session.is_open(|| u64::MAX));
}

#[test]
fn a_stranger_may_ask_for_versions_once_and_cannot_stay() {
    let (mut session, image) = (LoginSession::new(0), MetadataImage::default());
    assert!(session.ask_versions(false) && session.ask_versions(true));
    assert!(!session.ask_versions(true));
    let authenticator = authenticator("0");
    let listener = authenticator.listener("SASL_PLAINTEXT").unwrap();
    assert_eq!(session.review(listener, &image, at(29_999)), None);
    let reason = session.review(listener, &image, at(30_000)).unwrap();
    assert_eq!(reason, "not authenticated within 30 s");
}

#[test]
fn decoys_look_like_the_usual_credentials_and_stay_when_a_user_is_added() {
    let (mechanism, mut image) = (ScramMechanism::Sha256, MetadataImage::default());
    let decoys = |image: &MetadataImage| -> Vec<ScramCredential> {
        let accounts = authenticator("0").accounts;
        (0..100).map(|n| accounts.user(image, mechanism, &format!("u{n}")).credential).collect()
    };
    let before = decoys(&image);
    let real = ScramCredential::from_salted_password(mechanism, &[1; 32], vec![b'x'; 26], 5000);
    let value = Arc::new(BTreeMap::from([(mechanism.name().to_owned(), real.encode())]));
    image.other_configs.insert((ConfigKind::Users, "a".into()), Guarded { value, node_version: 0 });
    assert_eq!(decoys(&image), before);
    assert_ne!(before[0].salt, before[1].salt);
    let has = |length, is_text, iterations| {
        before.iter().any(|decoy| {
            let shape = (decoy.salt.len(), decoy.salt.iter().all(u8::is_ascii_alphanumeric));
            shape == (length, is_text) && decoy.iterations == iterations
        })
    };
    assert!(has(24, false, 8192) && has(25, true, 4096) && has(26, true, 4096));
}
