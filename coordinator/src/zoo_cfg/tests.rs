//! How settings in a `zoo.cfg` are translated or refused.

use ottla_common::types::MemberId;

use super::*;
use crate::config::Config;

/// All settings in ZooKeeper's administrator's guide and in its parser.
const DOCUMENTED: &str = include_str!("tests/documented.txt");

/// Reads a file in a new folder, with a `myid` if one is given. `DIR` in the text stands for that
/// folder.
fn read_text(text: &str, id: Option<&str>, properties: &[&str]) -> Result<ZooCfg, ConfigError> {
    let dir = ottla_testing::folder();
    let file = dir.path().join("zoo.cfg");
    std::fs::write(&file, text.replace("DIR", &dir.path().display().to_string())).unwrap();
    if let Some(id) = id {
        std::fs::write(dir.path().join("myid"), id).unwrap();
    }
    let properties: Vec<String> = properties.iter().map(|text| (*text).to_owned()).collect();
    read(&file, &properties)
}

fn config(text: &str) -> Config {
    Config::from_settings(&read_text(text, None, &[]).unwrap().settings).unwrap()
}

fn error(text: &str) -> String {
    match read_text(text, Some("1"), &[]) {
        Ok(cfg) => Config::from_settings(&cfg.settings).unwrap_err().to_string(),
        Err(error) => error.to_string(),
    }
}

const STANDALONE: &str = "dataDir=DIR\nclientPort=2181\n";

#[test]
fn the_shortest_file_has_zookeepers_defaults_but_serves_this_machine_only() {
    let cfg = read_text(STANDALONE, None, &[]).unwrap();
    assert!(cfg.warnings.iter().any(|warning| warning.contains("port 2181")), "{:?}", cfg.warnings);
    let config = config(STANDALONE);
    assert_eq!(config.listen, "127.0.0.1:2181");
    assert!(config.data_dir.ends_with("ottla"));
    assert_eq!((config.session_timeout_min_ms, config.session_timeout_max_ms), (6_000, 60_000));
    assert_eq!(config.connections_per_ip_max, 60);
    assert!(config.zookeeper.allows_word("srvr") && !config.zookeeper.allows_word("ruok"));
    assert!(config.ensemble.members.is_empty() && config.http_listen.is_none());
    assert!(!config.zookeeper.reconfig && config.tls.is_none());
}

#[test]
fn jute_maxbuffer_bounds_nodes_as_well() {
    const MIB: usize = 1024 * 1024;
    for (given, message_size_max, node_data_size_max, has_warning) in [
        ("4194304", 4 * MIB, 4 * MIB, false),
        ("0xfffff", MIB - 1, MIB, false),
        ("50000000", 50_000_000, 15 * MIB, true),
        ("2147483647", 64 * MIB, 15 * MIB, true),
    ] {
        let cfg = read_text(&format!("{STANDALONE}jute.maxbuffer={given}\n"), None, &[]).unwrap();
        assert_eq!(
            cfg.warnings.iter().any(|warning| warning.contains("jute.maxbuffer")),
            has_warning
        );
        let options = Config::from_settings(&cfg.settings).unwrap().zookeeper;
        assert_eq!(options.message_size_max, message_size_max, "{given}");
        assert_eq!(options.node_data_size_max(), node_data_size_max, "{given}");
    }
}

#[test]
fn options_that_mean_something_are_taken_over() {
    let config = config(
        "dataDir=DIR\ndataLogDir=DIR/fast\nclientPort=2181\nclientPortAddress=::\ntickTime=100\n\
         maxSessionTimeout=9000\nmaxClientCnxns=0\n4lw.commands.whitelist=*\nskipACL=yes\n\
         reconfigEnabled=true\njute.maxbuffer=0x400000\nottla.disconnect.grace.ms=7\n\
         autopurge.purgeInterval=1\nadmin.serverPort=8080\nsnapCount=5\n\
         metricsProvider.className=a.PrometheusMetricsProvider",
    );
    assert_eq!(config.http_listen.as_deref(), Some("127.0.0.1:7000"));
    assert_eq!(config.listen, "[::]:2181");
    assert!(config.data_dir.ends_with("fast/ottla"), "{:?}", config.data_dir);
    assert_eq!((config.session_timeout_min_ms, config.session_timeout_max_ms), (200, 9_000));
    assert_eq!((config.connections_per_ip_max, config.disconnect_grace_ms), (1_000_000, 7));
    let options = &config.zookeeper;
    assert!(options.skip_acl && options.reconfig && options.allows_word("mntr"));
    assert_eq!(options.message_size_max, 4 * 1024 * 1024);
}

#[test]
fn no_documented_setting_stops_a_start_in_either_spelling() {
    let without_effect = DOCUMENTED.split_whitespace().filter(|key| {
        assert_ne!(keys::meaning(key), keys::Meaning::Unknown, "{key}");
        matches!(keys::meaning(key), keys::Meaning::WithoutEffect(_))
    });
    let without_effect: Vec<&str> = without_effect.collect();
    let lines: String = without_effect.iter().map(|key| format!("{key}=7\n")).collect();
    let file = read_text(&format!("{STANDALONE}{lines}"), None, &[]).unwrap();
    let properties = without_effect.iter().map(|key| format!("-Dzookeeper.{key}=7"));
    let properties: Vec<String> = properties.collect();
    let properties: Vec<&str> = properties.iter().map(String::as_str).collect();
    let line = read_text(STANDALONE, None, &properties).unwrap();
    for cfg in [file, line] {
        let matching = cfg.warnings.iter().filter(|warning| warning.contains("without effect"));
        let matching: Vec<&String> = matching.collect();
        assert_eq!(matching.len(), 1, "{matching:?}");
        assert!(without_effect.iter().all(|key| matching[0].contains(key)), "{matching:?}");
    }
}

#[test]
fn what_has_no_effect_is_told_once_with_reasons_and_what_nobody_knows_is_refused() {
    let text = format!(
        "{STANDALONE}snapCount=3\nautopurge.purgeInterval=1\nnetty.x=1\nadmin.enableServer=false\n"
    );
    let warnings = read_text(&text, None, &[]).unwrap().warnings;
    let matching: Vec<_> =
        warnings.iter().filter(|warning| warning.contains("without effect")).collect();
    assert_eq!(matching.len(), 1, "{warnings:?}");
    let group = "autopurge.purgeInterval, snapCount (the log and the snapshots";
    assert!(matching[0].contains(group) && matching[0].contains("netty.x ("), "{matching:?}");
    assert!(!matching[0].contains("admin.enableServer"), "there is none anyway: {matching:?}");
    let error = error(&format!("{STANDALONE}\nclientPotr=1\n"));
    assert!(error.contains("zoo.cfg line 4") && error.contains("\"clientPort\""), "{error}");
}

#[test]
fn members_may_be_numbered_from_zero_or_above_255() {
    let text = format!("{STANDALONE}server.0=a:1:2\nserver.301=b:1:2");
    for id in [0, 301] {
        let cfg = read_text(&text, Some(&id.to_string()), &[]).unwrap();
        let config = Config::from_settings(&cfg.settings).unwrap();
        assert_eq!((config.member_id, config.ensemble.members.len()), (MemberId(id), 2));
    }
}

#[test]
fn a_comment_after_a_value_draws_a_warning() {
    let cfg = read_text("dataDir=DIR # fast disk\nclientPort=2181", None, &[]).unwrap();
    assert!(cfg.warnings.concat().contains("part of the value of dataDir"), "{:?}", cfg.warnings);
}

#[test]
fn what_cannot_be_kept_is_refused_and_names_its_line() {
    for (line, part) in [
        ("ssl.crl=true", "revocation"),
        ("quorum.auth.enableSasl=true", "peer.key"),
        ("authProvider.1=com.example.Mine", "no Java"),
        ("maxClientCnxns=many", "number"),
        ("tickTime=0", "tickTime"),
        ("server.-1=a:1:2", "from 0 up"),
        ("requireClientAuthScheme=sasl", "sessionRequireClientSASLAuth=true"),
        ("server.1=a:1", "host:port:port"),
        ("4lw.commands.whitelist=*\nreadonlymode.enabled=perhaps", "true or false"),
        ("enforce.auth.enabled=true", "enforce.auth.schemes must be set"),
        ("enforce.auth.enabled=true\nenforce.auth.schemes=sasl,x509", "expected sasl"),
        ("ssl.clientHostnameVerification=true", "certificates"),
        ("secureClientPort=2182", "ssl.keyStore.location"),
        ("datadir.autocreate=false\ndataLogDir=DIR/none", "datadir.autocreate"),
    ] {
        let error = error(&format!("{STANDALONE}{line}\n"));
        assert!(error.contains(part), "{line}: {error}");
    }
    assert!(error("clientPort=1").contains("dataDir must be set"));
    assert!(error("dataDir=DIR").contains("clientPort must be set"));
}

#[test]
fn all_mistakes_are_reported_together_each_with_file_and_line() {
    let text = "dataDir=DIR\nclientPort=2181\nssl.crl=true\ntickTime=0\nclientPotr=1\n\
        readonlymode.enabled=perhaps\nserver.x=a:1:2\nserver.2=a\nserver.1=192.0.2.1:1:2\n\
        server.3=192.0.2.3:1:2\nmaxClientCnxns=many\nsecureClientPort=1\n";
    let error = error(text);
    for (line, key) in [
        (3, "ssl.crl"),
        (4, "tickTime"),
        (5, "clientPotr"),
        (6, "readonlymode.enabled"),
        (7, "server.x"),
        (8, "server.2"),
        (11, "maxClientCnxns"),
        (12, "ssl.keyStore.location"),
        (12, "ssl.trustStore.location"),
    ] {
        let place = format!("zoo.cfg line {line}");
        let is_it =
            |line: &str| line.contains(&format!("{place}:")) || line.contains(&format!("{place} "));
        let is_named = error.lines().any(|line| is_it(line) && line.contains(key));
        assert!(is_named, "{key} of line {line} is missing in {error}");
    }
    assert_eq!(error.lines().count(), 10, "{error}");
}

#[test]
fn ssl_quorum_names_the_stores_of_the_peer_port() {
    let text = "sslQuorum=true\nssl.quorum.keyStore.location=k\nssl.quorum.keyStore.password=p\n\
        ssl.quorum.trustStore.location=t\nssl.quorum.hostnameVerification=true";
    let stores = config(&format!("{STANDALONE}{text}")).ensemble.peer_stores.unwrap();
    assert_eq!(stores.key_store.password.expose(), "p");
    assert_eq!(stores.trust_store, ottla_common::tls::Store::file("t"));
    let bare = read_text(&format!("{STANDALONE}sslQuorum=true"), None, &[]).unwrap().settings;
    assert!(Config::from_settings(&bare).unwrap_err().to_string().contains("key.store"));
}

#[test]
fn peers_are_met_on_all_addresses_if_that_is_wanted() {
    let text = "dataDir=DIR\nclientPort=2181\nottla.peer.key=k\nquorumListenOnAllIPs=true\n\
        server.1=192.0.2.1:2888:3888\nserver.2=192.0.2.2:2888:3888\n";
    let listen = |text: &str| {
        let settings = read_text(text, Some("1"), &[]).unwrap().settings;
        Config::from_settings(&settings).unwrap().ensemble.peer_listen
    };
    assert_eq!(listen(text), ":2888");
    assert_eq!(listen(&text.replace("true", "false")), "192.0.2.1:2888");
}

#[test]
fn a_member_alone_meets_others_if_it_may_grow() {
    let read = |text: &str| {
        let text = format!("{STANDALONE}{text}");
        let cfg = read_text(&text, None, &[]).unwrap();
        let members = Config::from_settings(&cfg.settings).unwrap().ensemble.members;
        let has_warning = cfg.warnings.iter().any(|warning| warning.contains("ottla.peer.key"));
        (members.len(), has_warning)
    };
    let here = "server.1=127.0.0.1:2888:3888;2181\n";
    let there = "server.1=192.0.2.1:2888:3888;2181\n";
    assert_eq!(read(here), (0, false));
    assert_eq!(read(&format!("{here}standaloneEnabled=false")), (1, false));
    assert_eq!(read(&format!("{there}standaloneEnabled=false")), (0, true));
    assert_eq!(read(&format!("{there}standaloneEnabled=false\nottla.peer.key=k")), (1, false));
}

#[test]
fn containers_live_as_long_as_zookeepers() {
    let config = config(STANDALONE);
    assert_eq!(
        (config.idle_check_interval_ms, config.idle_removals_per_minute_max),
        (60_000, 10_000)
    );
    let properties = [
        "-Dznode.container.checkIntervalMs=5000",
        "-Dznode.container.maxPerMinute=6",
        "-Dznode.container.maxNeverUsedIntervalMs=7",
    ];
    let cfg = read_text(STANDALONE, None, &properties).unwrap();
    let config = Config::from_settings(&cfg.settings).unwrap();
    assert_eq!((config.idle_check_interval_ms, config.idle_removals_per_minute_max), (5_000, 6));
    assert_eq!(config.container_unused_max_ms, 7);
}

#[test]
fn access_lists_may_name_the_schemes_of_the_providers() {
    let schemes = |text: &str| {
        let schemes = config(&format!("{STANDALONE}{text}")).zookeeper.acl_schemes;
        schemes.into_iter().collect::<Vec<_>>().join(" ")
    };
    assert_eq!(schemes(""), "digest ip");
    let provider = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
    assert_eq!(schemes(&format!("authProvider.1={provider}")), "digest ip sasl");
    let users = config(&format!("{STANDALONE}superUser=a\nsuperUser.1=b")).zookeeper.super_users;
    assert!(users.into_iter().eq(["a", "b"]));
}

#[test]
fn members_are_listed_and_myid_tells_which_one_this_is() {
    let text = "dataDir=DIR\nserver.1=127.0.0.1:2888:3888;127.0.0.1:2181\n\
        server.2=127.0.0.2:2888:3888\nserver.3=127.0.0.3:2888:3888:observer\n";
    let cfg = read_text(text, Some("1\n"), &[]).unwrap();
    let config = Config::from_settings(&cfg.settings).unwrap();
    assert_eq!((config.member_id, config.listen.as_str()), (MemberId(1), "127.0.0.1:2181"));
    let members = &config.ensemble.members;
    assert_eq!(members.len(), 3);
    assert_eq!(members[&MemberId(1)].client_address, "127.0.0.1:2181");
    assert_eq!(members[&MemberId(2)].peer_address, "127.0.0.2:2888");
    assert_eq!(members[&MemberId(2)].election_address, "127.0.0.2:3888");
    assert!(members[&MemberId(3)].is_observer);
    let far = text.replace("127.0.0.2", "192.0.2.1");
    let far = read_text(&far, Some("1"), &[]).unwrap().settings;
    assert!(Config::from_settings(&far).unwrap().ensemble.spans_network());
    let error = |id| read_text(text, id, &[]).unwrap_err().to_string();
    assert!(error(None).contains("myid"));
    assert!(error(Some("x")).contains("myid"));
    assert!(error(Some("9")).contains("server.9"));
}

#[test]
fn members_may_stand_in_a_file_of_their_own() {
    let text = "dataDir=DIR\ndynamicConfigFile=DIR/dynamic\n";
    let dir = ottla_testing::folder();
    let path = |text: &str| text.replace("DIR", &dir.path().display().to_string());
    std::fs::write(dir.path().join("zoo.cfg"), path(text)).unwrap();
    std::fs::write(dir.path().join("myid"), "1").unwrap();
    std::fs::write(
        dir.path().join("dynamic"),
        "server.1=127.0.0.1:1:2;2181\nserver.2=127.0.0.1:3:4\nversion=100\n",
    )
    .unwrap();
    let cfg = read(&dir.path().join("zoo.cfg"), &[]).unwrap();
    assert_eq!(
        cfg.settings.text("members", ""),
        "1=127.0.0.1:1:2:participant;0.0.0.0:2181,2=127.0.0.1:3:4:participant"
    );
}

#[test]
fn javas_properties_are_taken_and_java_s_own_left_out() {
    let dir = ottla_testing::folder();
    let jaas = dir.path().join("jaas.conf");
    std::fs::write(&jaas, "Server { a.DigestLoginModule required user_bob=\"hush\"; };").unwrap();
    let jaas = format!("-Djava.security.auth.login.config=={}", jaas.display());
    let properties = [
        "-Dfile.encoding=UTF-8",
        "-Dreadonlymode.enabled=true",
        "-Dzookeeper.log.dir=/tmp",
        "-Dzookeeper.DigestAuthenticationProvider.superDigest=super:abc",
        &jaas,
    ];
    let cfg = read_text(STANDALONE, None, &properties).unwrap();
    let config = Config::from_settings(&cfg.settings).unwrap();
    assert!(config.zookeeper.read_only_mode);
    assert_eq!(config.super_digest.as_deref(), Some("super:abc"));
    assert_eq!(config.zookeeper.sasl_users.as_ref().unwrap()["bob"].expose(), "hush");
    assert!(!format!("{config:?}").contains("hush"));
    assert!(!config.zookeeper.requires_sasl);
    let enforced =
        ["-Dzookeeper.enforce.auth.enabled=true", "-Dzookeeper.enforce.auth.schemes=sasl"];
    let cfg = read_text(STANDALONE, None, &[&properties[..], &enforced].concat()).unwrap();
    assert!(Config::from_settings(&cfg.settings).unwrap().zookeeper.requires_sasl);
    let unknown = read_text(STANDALONE, None, &["-Dzookeeper.foo=1"]).unwrap_err().to_string();
    assert!(unknown.contains("-Dzookeeper.foo"), "{unknown}");
    assert!(read_text(STANDALONE, None, &["foo=1"]).is_err());
}
