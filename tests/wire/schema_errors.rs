//! Errors that the code generator reports for invalid schema files.

use std::path::Path;

use crate::Wire;
use crate::parse::parse_api;

/// Line 3 of an invalid schema with one field, and the expected error.
const INVALID_SCHEMAS: [(&str, &str); 15] = [
    ("  name string", "3: expected: NAME: TYPE"),
    ("  name: strng", "3: unknown type: strng"),
    ("  name: string  3++", "3: unexpected word: 3++"),
    ("  name: string  5-3", "3: unexpected word: 5-3"),
    ("  name: string  igorable", "3: unexpected word: igorable"),
    ("  name: string  null 1+", "3: unexpected word: null"),
    ("  name: string  tag", "3: expected a number after tag"),
    ("  count: i8  = 128", "3: the default does not fit the type"),
    ("  name: string  = null", "3: the default does not fit the type"),
    (" name: string", "3: invalid indentation: expected a multiple of two spaces"),
    ("  name: string\n    inner: i8", "4: fields indented under a field that is not a struct"),
    ("  parts: [Part]", "2: PingRequest.parts: unknown struct Part"),
    (
        "  parts: [Part]  0-1\n    part: i8  1+",
        "2: PingRequest.parts: array elements must not be empty",
    ),
    ("  part: Part\n    part: Part", "2: PingRequest.Part.part: struct Part contains itself"),
    (
        "  name: string  0+  tag 0 0+",
        "2: PingRequest.name: tagged in versions that are not flexible",
    ),
];

/// Each error names the file and the line.
pub(crate) fn errors_have_a_location(_: &Wire) -> String {
    for (line, error) in INVALID_SCHEMAS {
        let text = format!("api 99 Ping\nrequest 0-3  flexible 2+\n{line}\nresponse 0-3\n");
        let result = parse_api(Path::new("99_ping.api"), &text).map(|_| ());
        assert_eq!(result, Err(format!("99_ping.api:{error}")), "{line}");
    }
    let text = "api 99 Ping\nrequest 0-3\nresponse 0-2\n";
    let result = parse_api(Path::new("99_ping.api"), text).map(|_| ());
    let differ = "99_ping.api:1: request and response must have the same versions";
    assert_eq!(result, Err(differ.to_owned()));
    format!("{} invalid schemas", INVALID_SCHEMAS.len() + 1)
}
