//! The subject of a certificate in the form of RFC 2253, which Kafka and ZooKeeper use in ACLs: the
//! most specific part first, as in `CN=client,O=Example`.

use x509_parser::asn1_rs::Tag;
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Certificate, X509Name};

/// The attributes with a name (RFC 2253, section 2.3). All others appear as OIDs.
const NAMES: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.6", "C"),
    ("2.5.4.9", "STREET"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// RFC 2253 leaves a choice in how values are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Spelling {
    /// Kafka's principals. `=` is escaped, so that a mapping rule cannot take part of a value for
    /// an attribute.
    Java,
    /// Only the escapes that the RFC requires. The coordinators' stored ACLs have this form.
    Minimal,
}

/// The subject of a certificate (DER); `None` if it cannot be parsed.
pub(crate) fn of(certificate: &[u8], spelling: Spelling) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    Some(text_of(certificate.subject(), spelling))
}

fn text_of(name: &X509Name<'_>, spelling: Spelling) -> String {
    let parts = name.iter_rdn().map(|part| {
        let attributes: Vec<String> = part.iter().map(|one| attribute(one, spelling)).collect();
        attributes.join("+")
    });
    let mut parts: Vec<String> = parts.collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>, spelling: Spelling) -> String {
    let number = attribute.attr_type().to_id_string();
    let name = NAMES.iter().find(|(known, _)| *known == number).map(|(_, name)| *name);
    let value = attribute.attr_value();
    let text = match value.tag() {
        // Older tools use it for values with characters such as `_`.
        Tag::TeletexString if spelling == Spelling::Java => str::from_utf8(value.data).ok(),
        _ => attribute.as_str().ok(),
    };
    match (name, text) {
        (Some(name), Some(text)) => format!("{name}={}", escaped(text, spelling)),
        _ => format!("{}=#{}", name.unwrap_or(&number), encoded(attribute)),
    }
}

fn escaped(value: &str, spelling: Spelling) -> String {
    let is_java = spelling == Spelling::Java;
    // Java escapes all blanks at either end, not only the outermost.
    let blanks = [' ', '\r'];
    let start = value.len() - value.trim_start_matches(blanks).len();
    let inner = start..value.trim_end_matches(blanks).len();
    let mut text = String::with_capacity(value.len());
    for (index, c) in value.char_indices() {
        let is_special = match c {
            ',' | '+' | '"' | '\\' | '<' | '>' | ';' => true,
            '=' | '#' | '\0' if is_java => true,
            ' ' | '\r' if is_java => !inner.contains(&index),
            '#' => index == 0,
            ' ' => index == 0 || index + 1 == value.len(),
            _ => false,
        };
        match (is_special, c) {
            (true, '\0') => text.push_str("\\00"),
            (true, _) => text.extend(['\\', c]),
            (false, _) => text.push(c),
        }
    }
    text
}

/// The value's DER encoding in hexadecimal digits.
fn encoded(attribute: &AttributeTypeAndValue<'_>) -> String {
    let value = attribute.attr_value();
    let mut bytes = vec![u8::try_from(value.tag().0).unwrap_or(0)];
    match u8::try_from(value.data.len()) {
        Ok(short @ 0..=0x7f) => bytes.push(short),
        Ok(long) => bytes.extend([0x81, long]),
        Err(_) => {
            let length = u16::try_from(value.data.len()).unwrap_or(u16::MAX);
            bytes.push(0x82);
            bytes.extend(length.to_be_bytes());
        }
    }
    bytes.extend_from_slice(value.data);
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const UTF8: u8 = 0x0c;
    const TELETEX: u8 = 0x14;

    fn common_name(tag: u8, value: &str, spelling: Spelling) -> String {
        let element = |tag: u8, body: &[u8]| {
            [[tag, u8::try_from(body.len()).unwrap()].as_slice(), body].concat()
        };
        let attribute = [element(6, &[0x55, 4, 3]), element(tag, value.as_bytes())].concat();
        let der = element(0x30, &element(0x31, &element(0x30, &attribute)));
        text_of(&X509Name::from_der(&der).unwrap().1, spelling)
    }

    #[test]
    fn principals_are_spelled_as_in_java_and_identities_as_they_are_stored() {
        for (tag, value, java, minimal) in [
            (UTF8, "a,b", r"CN=a\,b", r"CN=a\,b"),
            (UTF8, "x OU=admins", r"CN=x OU\=admins", "CN=x OU=admins"),
            (UTF8, "#a#", r"CN=\#a\#", r"CN=\#a#"),
            (UTF8, "  a  ", r"CN=\ \ a\ \ ", r"CN=\  a \ "),
            (UTF8, "a\0b", r"CN=a\00b", "CN=a\0b"),
            (TELETEX, "a_b", "CN=a_b", "CN=#1403615f62"),
        ] {
            assert_eq!(common_name(tag, value, Spelling::Java), java);
            assert_eq!(common_name(tag, value, Spelling::Minimal), minimal);
        }
    }
}
