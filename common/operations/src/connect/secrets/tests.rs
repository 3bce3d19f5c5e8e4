//! Every secret here contains `hush`.

use super::*;

const JAAS: &str = "a.PlainLoginModule required username=\"me\" password=\"a hush\\\"b\";";

const SECRET_ENTRIES: [(&str, &str); 32] = [
    ("connection.password", "hush"),
    ("consumer.override.sasl.jaas.config", JAAS),
    ("snowflake.private.key", "-----BEGIN KEY-----\nAAAAhushAAAA\nBBhush==\n-----END KEY-----"),
    ("kennwort", "hush"),
    ("apiKey", "hush"),
    ("aws.access.key.id", "hush"),
    ("aws.secret.name", "hush"),
    ("gcp.keyfile", r#"{"private_key": "hush"}"#),
    ("headers", "Authorization: Bearer hush"),
    ("storage.list", "AccountName=a;AccountKey=hush=="),
    ("connection.url", "jdbc:postgresql://db:5432/shop?user=me&password=a@hush"),
    ("connection.url", "jdbc:sqlserver://db;password={a;hush}"),
    ("connection.url", "jdbc:oracle:thin:me/hush@//db:1521/shop"),
    ("connection.url", "jdbc:db2://db:50000/shop:password=hush;"),
    ("connection.url", "jdbc:mysql://(host=db,password=hush)/shop"),
    ("connection.url", "jdbc:teradata://db/PASSWORD=hush,USER=me"),
    ("connection.url", "me:hush@db"),
    ("connection.uri", "mongodb+srv://me:a/b@hush@db/shop"),
    ("connection.uri", "redis://:hush@db"),
    ("connection.urls", "http://one:9200,http://me:hush@two:9200"),
    ("http.api.url", "https://hooks.example/services/hush"),
    ("http.headers.list", "X-Api-Key:hush"),
    ("request.body.pattern", "token: hush"),
    ("http.authorization.type", "hush"),
    ("query", "select * from dblink('host=db password=hush', 'select 1')"),
    ("query", "SELECT aes_decrypt(card, 'hush') FROM cards"),
    ("query", "SELECT aes_decrypt(card, 0xhush) FROM cards"),
    ("query", "SELECT /* hush */ * FROM cards"),
    ("snapshot.select.statement.overrides.shop.groups", "SELECT decrypt(a, 'hush') FROM groups"),
    ("query.masked", "SELECT hush FROM cards"),
    ("azure.connection.string", "Endpoint=sb://db/;SharedAccessKey=hush"),
    ("database", "amqp://me:hush@db"),
];

fn scrubbed(key: &str, value: &str, text: &str) -> String {
    Secrets::of(&Config::from([(key.to_owned(), value.to_owned())])).scrub(text)
}

#[test]
fn a_secret_is_hidden_in_the_config_and_in_a_trace() {
    for (key, value) in SECRET_ENTRIES {
        let shown = shown_value(key, value);
        assert!(!shown.contains("hush") && shown.contains(HIDDEN), "{key}={shown}");
        let word = value.split(|c: char| !c.is_alphanumeric()).find(|it| it.contains("hush"));
        for repeated in [value, word.unwrap()] {
            let text = scrubbed(key, value, &format!("a.Error: cannot use '{repeated}' here"));
            assert!(!text.contains("hush") && text.starts_with("a.Error: cannot use"), "{text}");
        }
    }
}

#[test]
fn what_says_where_and_how_a_connector_works_is_shown() {
    for (key, value) in [
        ("name", "a=b"),
        ("connector.class", "a.JdbcSinkConnector"),
        ("key.converter", "a.StringConverter"),
        ("topics.regex", "orders-.*"),
        ("consumer.override.group.id", "own"),
        ("poll.interval.ms", "60000"),
        ("anything", "10"),
        ("transforms.AddAuthor.type", "a.InsertField$Value"),
        ("transforms.rename.renames", "a:b,c:d"),
        ("query", "SELECT * FROM orders WHERE file IS NULL"),
        ("path.format", "'year'=YYYY"),
        ("behavior.on.null.values", "ignore"),
        ("source.cluster.alias", "old"),
        ("source.cluster.bootstrap.servers", "SASL_SSL://one:9093,SASL_SSL://two:9093"),
        ("mongodb.connection.string", "mongodb://db:27017/shop"),
        ("auth.enable", "true"),
        ("connection.password", "${file:/etc/secrets:db}"),
        ("connection.url", "jdbc:postgresql://one:5432,[::1]:5432/shop"),
        ("schema.registry.url", "https://registry:8081/"),
    ] {
        assert_eq!(shown_value(key, value), value);
    }
    let shown = shown_value("connection.uri", "mongodb://me:hush@db:27017/shop?w=1");
    assert_eq!(shown, "mongodb://[hidden]@db:27017/shop?[hidden]");
}

#[test]
fn a_harmless_key_does_not_repeat_a_secret() {
    let entries = [("file", "/tmp/hush-1"), ("password", "hush-1"), ("topics", "orders")];
    let shown = shown_config(&entries.map(|(key, it)| (key.to_owned(), it.to_owned())).into());
    assert_eq!(shown.values().collect::<Vec<_>>(), [HIDDEN, HIDDEN, "orders"]);
}

#[test]
fn a_secret_is_found_in_other_spellings() {
    assert_eq!(scrubbed("url", "x://me:h%40sh@db", "no h@sh for db"), "no [hidden] for db");
    assert_eq!(scrubbed("pw", "h@\"sh", r#"h%40%22sh, h@\"sh"#), "[hidden], [hidden]");
    assert_eq!(scrubbed("jaas", JAAS, "password a hush\"b fails"), "password [hidden] fails");
    assert_eq!(scrubbed("pw", "ü1", "ü1 ü12 äü1"), "[hidden] ü12 äü1");
}

#[test]
fn what_a_provider_has_filled_in_is_found_by_its_form() {
    for text in [
        "No driver for jdbc:x://db/shop?password=hush&ssl=true",
        "cannot open mongodb://me:hush@db",
        "cannot open jdbc:oracle:thin:me/hush@db",
        r#"sent {"api_key": "a hush"}"#,
        "sent Authorization: Basic hush",
        JAAS,
    ] {
        assert!(!Secrets::default().scrub(text).contains("hush"), "{text}");
    }
    let harmless =
        "a.AuthenticationException: password authentication failed\n\tat a.B.c(B.java:1)";
    assert_eq!(scrubbed("pw", "java", harmless), harmless);
}

#[test]
fn a_long_line_is_cut_but_not_within_a_secret() {
    let padded = format!("a.Error: hush-1{}end\nnext", " ".repeat(1 << 20));
    assert_eq!(scrubbed("pw", "hush-1", &padded), "a.Error: [hidden] …\nnext");
    let secret = "hush".repeat(2_000);
    assert_eq!(scrubbed("pw", &secret, &format!("a.Error: {secret}")), "a.Error: …");
}
