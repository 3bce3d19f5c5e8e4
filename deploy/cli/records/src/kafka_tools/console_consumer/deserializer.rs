//! Kafka's deserializers. `kafka-console-consumer` prints their results like Java's `toString`.

use std::fmt::{Debug, UpperExp};
use std::io;

use ottla_common::quantities::java_double;

use crate::output::misuse;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Deserializer {
    /// Prints the bytes unchanged. Serves both `StringDeserializer` and `ByteArrayDeserializer`.
    #[default]
    Bytes,
    Boolean,
    Short,
    Integer,
    Long,
    Float,
    Double,
    Uuid,
    Void,
}

impl Deserializer {
    /// Finds a deserializer by the name of its Java class.
    pub(crate) fn of_class(class: &str) -> anyhow::Result<Self> {
        let name = class.trim().rsplit('.').next().unwrap_or_default();
        Ok(match name {
            "StringDeserializer" | "ByteArrayDeserializer" => Self::Bytes,
            "BooleanDeserializer" => Self::Boolean,
            "ShortDeserializer" => Self::Short,
            "IntegerDeserializer" => Self::Integer,
            "LongDeserializer" => Self::Long,
            "FloatDeserializer" => Self::Float,
            "DoubleDeserializer" => Self::Double,
            "UUIDDeserializer" => Self::Uuid,
            "VoidDeserializer" => Self::Void,
            _ => {
                return Err(misuse(format!(
                    "the deserializer {class} is not offered; String, ByteArray, Boolean, Short, \
                     Integer, Long, Float, Double, UUID and Void are, as \
                     org.apache.kafka.common.serialization.StringDeserializer"
                )));
            }
        })
    }

    /// The text to print.
    ///
    /// # Errors
    /// If the bytes have the wrong format.
    pub(crate) fn text_of(self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        let text = match self {
            Self::Bytes => return Ok(bytes.to_vec()),
            Self::Boolean => match bytes {
                [0] => Some("false".to_owned()),
                [1] => Some("true".to_owned()),
                _ => None,
            },
            Self::Short => bytes.try_into().ok().map(|b| i16::from_be_bytes(b).to_string()),
            Self::Integer => bytes.try_into().ok().map(|b| i32::from_be_bytes(b).to_string()),
            Self::Long => bytes.try_into().ok().map(|b| i64::from_be_bytes(b).to_string()),
            Self::Float => bytes.try_into().ok().map(|b| java_number(f32::from_be_bytes(b))),
            Self::Double => bytes.try_into().ok().map(|b| java_number(f64::from_be_bytes(b))),
            Self::Uuid => std::str::from_utf8(bytes).ok().map(str::to_owned),
            // Accepts only null, which the caller prints without a deserializer.
            Self::Void => None,
        };
        let invalid = || {
            let text = format!("{} bytes cannot be read by {self:?}Deserializer", bytes.len());
            io::Error::new(io::ErrorKind::InvalidData, text)
        };
        text.map(String::into_bytes).ok_or_else(invalid)
    }
}

/// Java's word for infinity differs from Rust's.
fn java_number(number: impl Into<f64> + Copy + Debug + UpperExp) -> String {
    java_double(number).replace("inf", "Infinity")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(class: &str, bytes: &[u8]) -> String {
        let class = format!("org.apache.kafka.common.serialization.{class}Deserializer");
        let text = Deserializer::of_class(&class).unwrap().text_of(bytes).unwrap();
        String::from_utf8(text).unwrap()
    }

    #[test]
    fn numbers_are_printed_as_java_prints_them() {
        assert_eq!(text("Long", &[0, 0, 0, 0, 0, 0, 0, 3]), "3");
        assert_eq!(text("Integer", &(-7_i32).to_be_bytes()), "-7");
        for (number, printed) in [
            (1.0, "1.0"),
            (0.1, "0.1"),
            (1e7, "1.0E7"),
            (-1.25e-4, "-1.25E-4"),
            (0.0, "0.0"),
            (f64::NEG_INFINITY, "-Infinity"),
        ] {
            assert_eq!(text("Double", &number.to_be_bytes()), printed);
        }
        assert_eq!(text("Float", &0.1_f32.to_be_bytes()), "0.1");
        assert_eq!(text("String", "ü".as_bytes()), "ü");
    }

    #[test]
    fn bytes_of_another_type_are_an_error() {
        let error = Deserializer::Long.text_of(b"text").unwrap_err().to_string();
        assert_eq!(error, "4 bytes cannot be read by LongDeserializer");
        assert!(Deserializer::of_class("com.example.AvroDeserializer").is_err());
    }
}
