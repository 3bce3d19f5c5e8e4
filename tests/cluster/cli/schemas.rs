//! `ottla schemas`, and `produce`, `consume` and `search` with records that have schemas.

use ottla_common::http::Method;
use ottla_common::http_client::HttpClient;
use ottla_common::tls::ConnectorOptions;
use ottla_tests::process::{DevProcess, printed};
use serde_json::{Value, json};

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},
    {"name":"state","type":{"type":"enum","name":"State","symbols":["OPEN","SHIPPED"]}}]}"#;
const MONEY: &str = "syntax = \"proto3\";\nmessage Money { int32 cents = 1; }\n";
const PAYMENT: &str = "syntax = \"proto3\";\nimport \"money.proto\";\nmessage Other {}\n\
    message Payment { string payer = 1; Money sum = 2; }\n";

struct Dev {
    process: DevProcess,
    dir: tempfile::TempDir,
}

impl Dev {
    fn start() -> Self {
        let dir = ottla_testing::folder();
        Self { process: DevProcess::start(&dir.path().join("data"), &[]).unwrap(), dir }
    }

    fn ok(&self, line: &str, input: &str) -> String {
        let arguments: Vec<&str> = line.split(' ').collect();
        printed(&self.process.ottla(&arguments, input).unwrap()).unwrap()
    }

    /// Returns all that the command has printed.
    fn failing(&self, line: &str, input: &str) -> String {
        let output = self.process.ottla(&line.split(' ').collect::<Vec<_>>(), input).unwrap();
        let all = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(!output.status.success(), "{line}: {all}");
        all
    }

    /// Sends a request about a subject's mode, and returns the answer.
    fn mode(&self, method: &Method, subject: &str, body: &'static str) -> Value {
        self.ask(method, &format!("/mode/{subject}"), body)
    }

    fn ask(&self, method: &Method, path: &str, body: &'static str) -> Value {
        let url = format!("{}{path}", self.process.registry);
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let client = HttpClient::new(ConnectorOptions::default(), 1 << 20);
            for _ in 0..10 {
                let answer = client.send(method.clone(), &url, &[], body.into()).await.unwrap();
                if !answer.status.is_server_error() {
                    return serde_json::from_slice(&answer.body).unwrap();
                }
            }
            panic!("{url} keeps failing");
        })
    }

    fn register_payments(&self) {
        self.ok("schemas register shop/money.proto -", MONEY);
        self.ok("schemas register payments-value - -r money.proto=shop/money.proto", PAYMENT);
    }
}

fn with_field(field: &str) -> String {
    format!("{},{field}]}}", ORDER.strip_suffix("]}").unwrap())
}

#[test]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
fn a_schema_is_registered_checked_compared_and_deleted() {
    let dev = Dev::start();
    let file = dev.dir.path().join("order.avsc");
    std::fs::write(&file, format!("\u{feff}{}", ORDER.replace('\n', "\r\n"))).unwrap();
    let registered = dev.ok(&format!("schemas register orders-value {}", file.display()), "");
    assert_eq!(registered, "Registered version 1 of orders-value (ID 1)\n");
    let again = dev.ok("schemas register orders-value -", &dev.ok("schemas get --id 1", ""));
    assert_eq!(again, "This is already version 1 of orders-value (ID 1)\n");

    let (required, optional) = (
        with_field(r#"{"name":"note","type":"string"}"#),
        with_field(r#"{"name":"note","type":"string","default":""}"#),
    );
    let refusal = dev.failing("schemas check orders-value -", &required);
    assert!(refusal.contains("note") && refusal.contains("(BACKWARD)"), "{refusal}");
    assert!(dev.failing("schemas register orders-value -", &required).contains("note"));
    assert!(dev.ok("schemas check orders-value -", &optional).contains("is compatible"));
    let planned = dev.ok("schemas diff orders-value --file -", &optional);
    dev.ok("schemas register orders-value -", &optional);
    for diff in [planned, dev.ok("schemas diff orders-value", "")] {
        assert!(diff.lines().any(|line| line.starts_with("+ ") && line.contains("note")), "{diff}");
        assert!(!diff.contains("\n- "), "{diff}");
    }
    assert_eq!(dev.ok("schemas compatibility orders-value --set none", ""), "NONE\n");
    let list = |flags: &str| dev.ok(&format!("schemas list {flags}--json"), "");
    assert_eq!(
        list(""),
        "{\"id\":2,\"subject\":\"orders-value\",\"type\":\"AVRO\",\"version\":2}\n"
    );
    dev.ok("schemas delete orders-value --version 1", "");
    assert!(
        list("--deleted ").contains("\"version\":1") && list("orders-value ").lines().count() == 1
    );
    assert!(dev.failing("schemas delete orders-value --permanent", "").contains("--yes"));
    dev.ok("schemas delete orders-value --permanent --yes", "");
    assert_eq!(list("") + &list("--deleted "), "");
    assert!(dev.failing("schemas get orders-value", "").contains("not found"));
}

#[test]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
fn records_are_encoded_decoded_and_searched_by_their_schemas() {
    let dev = Dev::start();
    dev.ok("schemas register orders-value -", ORDER);
    dev.ok("schemas register orders-key -", "\"long\"");
    let orders =
        "1\t{\"id\":9007199254740993,\"state\":\"SHIPPED\"}\n2\t{\"id\":2,\"state\":\"OPEN\"}\n";
    let produce = "produce orders --schema orders-value --key-schema orders-key -K \\t";
    let mistake = dev.failing(produce, &format!("{orders}3\t{{\"id\":3,\"state\":\"LOST\"}}\n"));
    assert!(mistake.contains("line 3") && mistake.contains("field state"), "{mistake}");
    assert_eq!(dev.ok("consume orders -f -e --keys --decode", ""), orders);
    assert_eq!(dev.ok("consume orders -o 1 -e", ""), "\0\0\0\0\x01\x04\0\n", "a pipe gets bytes");

    let exported = dev.ok("consume orders -f -e --json --decode", "");
    assert!(exported.contains(r#""value_json":{"id":9007199254740993,"#), "{exported}");
    dev.ok("produce copy --json", &exported);
    assert_eq!(dev.ok("consume copy -f -e --keys --decode", ""), orders);

    for filter in ["shipped", "key:1", "value.id>9007199254740992", "NOT value.state:OPEN"] {
        assert_eq!(dev.ok(&format!("search orders {filter} --format %o"), ""), "0", "{filter}");
    }
    assert!(
        dev.ok("search orders -n 1", "").ends_with("Z\t0/1\t2\t{\"id\":2,\"state\":\"OPEN\"}\n")
    );
    assert_eq!(dev.ok("search orders shipped --raw", ""), "");
    let output = dev.process.ottla(&["search", "orders", "value.id:5", "--json"], "").unwrap();
    let report: Value = serde_json::from_slice(&output.stderr).unwrap();
    assert_eq!(report["bytes_received"], 0, "the broker decodes: {report}");
    assert!(dev.failing("search orders state:OPEN", "").contains("write value.state"));

    dev.register_payments();
    let payment = "{\"payer\":\"Ann\",\"sum\":{\"cents\":5}}\n";
    dev.ok("produce payments --schema payments-value --message Payment", payment);
    dev.ok("produce payments", "\0\0\0\0\x63unknown\nplain\n");
    let output = dev.process.ottla(&["consume", "payments", "-f", "-e", "--decode"], "").unwrap();
    assert_eq!(printed(&output).unwrap(), format!("{payment}\0\0\0\0\x63unknown\nplain\n"));
    assert!(String::from_utf8_lossy(&output.stderr).contains("schema 99"));
}

#[test]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
fn a_registry_is_imported_with_its_ids() {
    let (old, new) = (Dev::start(), Dev::start());
    old.ok("schemas register gone -", "\"int\"");
    old.ok("schemas delete gone --permanent --yes", "");
    old.ok("schemas register orders-value -", ORDER);
    old.register_payments();
    old.ok("schemas compatibility orders-value --set NONE", "");
    old.ok("schemas register orders-value -", "\"string\"");
    old.ok("schemas delete orders-value --version 1", "");
    old.ok("schemas register :.test:orders-value -", "\"long\"");
    let import = format!("schemas import --from {}", old.process.registry);
    assert!(new.ok(&format!("{import} --dry-run"), "").starts_with("Would import 5 versions"));
    new.mode(&Method::PUT, "payments-value", r#"{"mode":"IMPORT"}"#);
    assert!(new.ok(&import, "").starts_with("Imported 5 versions of 4 subjects"));
    assert_eq!(new.mode(&Method::GET, "payments-value", "")["mode"], "IMPORT", "as before");
    for line in
        ["list", "list --deleted", "get payments-value --json", "compatibility orders-value"]
    {
        let line = format!("schemas {line}");
        assert_eq!(new.ok(&line, ""), old.ok(&line, ""), "{line}");
    }
    assert!(new.ok(&import, "").starts_with("Imported 0 versions"));

    assert!(new.ok("schemas register orders-value -", "\"bytes\"").contains("version 3 of"));
    old.ok("schemas register other -", "\"double\"");
    let refusal = new.failing(&import, "");
    assert!(
        refusal.contains("ID 6 of other") && refusal.contains("nothing was changed"),
        "{refusal}"
    );
}

#[test]
fn references_are_those_of_the_schemas_own_context() {
    let dev = Dev::start();
    let pair = |first: &str, second: &str| {
        let fields = [first, second].map(|name| format!(r#"{{"name":"{name}","type":"int"}}"#));
        format!(r#"{{"type":"record","name":"Pair","fields":[{}]}}"#, fields.join(","))
    };
    dev.ok("schemas register pair -", &pair("width", "height"));
    dev.ok("schemas register :.eu:pair -", &pair("height", "width"));
    let tile = r#"{"type":"record","name":"Tile","fields":[{"name":"size","type":"Pair"}]}"#;
    dev.ok("schemas register :.eu:tiles-value - -r Pair=pair:1", tile);
    let record = "{\"size\":{\"height\":1,\"width\":2}}\n";
    dev.ok("produce tiles --schema :.eu:tiles-value", record);
    assert_eq!(dev.ok("consume tiles -f -e --decode", ""), record);
    assert_eq!(dev.ok("search tiles value.size.height:1 --format %o", ""), "0");
}

#[test]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
fn a_guid_that_contexts_share_has_the_references_of_the_topics_subject() {
    let dev = Dev::start();
    let tile = r#"{"type":"record","name":"Tile","fields":[{"name":"size","type":"Side"}]}"#;
    let mut guids = Vec::new();
    for (context, topic, field) in [("", "walls", "width"), (":.eu:", "tiles", "height")] {
        let fields = format!(r#"[{{"name":"{field}","type":"int"}}]"#);
        let side = format!(r#"{{"type":"record","name":"Side","fields":{fields}}}"#);
        dev.ok(&format!("schemas register {context}side -"), &side);
        dev.ok(&format!("schemas register {context}{topic}-value - -r Side=side:1"), tile);
        let path = format!("/subjects/{context}{topic}-value/versions/1");
        let guid = dev.ask(&Method::GET, &path, "")["guid"].as_str().unwrap().replace('-', "");
        dev.ok("produce guids --value-encoding hex", &format!("01{guid}"));
        let header = dev.ok("consume guids -o 0 -n 1 --value-encoding base64", "");
        let header = json!({"key": "__value_schema_id", "value_base64": header.trim()});
        let record = json!({"value": "\u{2}", "headers": [header]});
        dev.ok(&format!("produce {topic} --input-format json"), &record.to_string());
        let shown = dev.ok(&format!("consume {topic} -f -e --decode"), "");
        assert_eq!(shown, format!("{{\"size\":{{\"{field}\":1}}}}\n"));
        guids.push(guid);
    }
    assert_eq!(guids[0], guids[1]);
}

#[test]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
fn a_key_is_found_and_shown_as_what_it_is() {
    let dev = Dev::start();
    let key = r#"{"type":"record","name":"Key","fields":[{"name":"id","type":"int"}]}"#;
    dev.ok("schemas register rows-key -", key);
    // In Avro, 25 is the byte of the digit 2.
    let rows = "{\"id\":2}\ta\n{\"id\":25}\tb\n{\"id\":9000}\tc\n";
    dev.ok("produce rows --key-schema rows-key -K \\t", rows);
    for (filter, value) in [("key:2", "a"), ("key:{\"id\":25}", "b"), ("9000", "c")] {
        assert_eq!(dev.ok(&format!("search rows {filter} --format %s"), ""), value, "{filter}");
    }

    let records = dev.ok("consume rows -f -e --json", "");
    for topic in ["rows.dead", "archive"] {
        dev.ok(&format!("produce {topic} --input-format json --repartition"), &records);
        assert_eq!(dev.ok(&format!("search {topic} key.id:9000 --format %s"), ""), "c");
    }
    assert_eq!(dev.ok("search rows.dead key:9000 --format %k", ""), "{\"id\":9000}");
    // Two longs, which only look as if they began with a schema's ID.
    dev.ok("produce windows --key-encoding hex --key 00000000630000000000000000000001", "e\nf\n");
    assert_eq!(dev.ok("search windows e --key-encoding hex --format %k%s", "").len(), 33);

    // The bytes of the last key of rows: the ID 1, and 9000 in three bytes.
    let long = 0x01d0_8c01_i64.to_string();
    dev.ok(&format!("produce longs --key-encoding long --key {long}"), "d\n");
    let shown = dev.ok("search longs -n 1", "");
    assert!(shown.ends_with("\td\n") && !shown.contains("9000}"), "{shown}");
    assert_eq!(
        dev.ok(&format!("search longs key:{long} --key-encoding long --format %k"), ""),
        long
    );

    let nothing = dev.process.ottla(&["search", "rows", "key.id in 2"], "").unwrap();
    let said = String::from_utf8_lossy(&nothing.stderr);
    assert!(said.contains("was read as: any part contains \"key.id\" AND"), "{said}");
}

#[test]
fn a_record_that_breaks_its_json_schema_is_refused_or_a_warning_says_why_not() {
    let dev = Dev::start();
    let schema = r#"{"type":"object","properties":{"id":{"type":"integer"}}}"#;
    dev.ok("schemas register ids-value - --type JSON", schema);
    let produce = ["produce", "ids", "--quiet", "--schema", "ids-value"];
    let output = dev.process.ottla(&produce, "{\"id\":\"one\"}\n").unwrap();
    let words = if output.status.success() { "records are not checked" } else { "field id" };
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains(words), "{said}");
}
