//! Values without fields that are numbers in text, such as `9.5`. If a table has no other values,
//! its column `_value` is numeric, so that 100 is more than 9.

use super::Place;
use super::column::Column;
use super::scanner::Scanner;
use super::types::{Type, decide};

#[derive(Default)]
pub(super) struct PlainNumbers {
    scanner: Scanner,
    column: Column,
    count: u64,
    /// The texts that are not numbers: how many, and the first.
    others: Option<(u64, Place)>,
}

impl PlainNumbers {
    /// Numbers are written as in JSON, so `007` and `+49` stay text.
    pub(super) fn observe(&mut self, text: &str, place: Place) {
        let may_be_number =
            |first: char| first.is_ascii_digit() || matches!(first, '-' | 'N' | 'I');
        let candidate = Some(text.trim_ascii()).filter(|text| text.starts_with(may_be_number));
        match candidate.and_then(|text| self.scanner.scan(text).ok()) {
            Some(number) => {
                self.column.observe(number, place);
                self.count += 1;
            }
            None => self.others.get_or_insert((0, place)).0 += 1,
        }
    }

    /// The type to which the texts are cast, if any, and warnings.
    pub(super) fn decide(&self, topic: &str) -> (Option<Type>, Vec<String>) {
        match self.others {
            None if self.count > 0 => {
                let decision = decide(topic, &self.column);
                (Some(decision.ty), decision.warnings)
            }
            // A log in which an odd line is a number needs no warning.
            Some((others, first)) if others <= self.count => {
                let warning = format!(
                    "{topic}._value is not a number at {}, so it is text, in which 9 is more than \
                     10 (try_cast converts)",
                    first.in_topic(topic)
                );
                (None, vec![warning])
            }
            _ => (None, Vec::new()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decided(texts: &[&str]) -> (Option<String>, Vec<String>) {
        let mut numbers = PlainNumbers::default();
        for (offset, text) in (0..).zip(texts) {
            numbers.observe(text, Place { partition: 0, offset });
        }
        let (ty, warnings) = numbers.decide("t");
        (ty.map(|ty| ty.to_string()), warnings)
    }

    #[test]
    fn numbers_get_the_type_that_keeps_their_digits() {
        for (texts, ty) in [
            (["9", " -100\r\n"], "BIGINT"),
            (["9.5", "100"], "DOUBLE"),
            (["1e3", "NaN"], "DOUBLE"),
            (["18446744073709551615", "1"], "DECIMAL(20, 0)"),
        ] {
            assert_eq!(decided(&texts), (Some(ty.to_owned()), vec![]));
        }
    }

    #[test]
    fn any_other_text_keeps_the_column_text() {
        for other in ["007", "", "1 2", "9,5", "null", "Nancy"] {
            let (ty, warnings) = decided(&["1", other]);
            assert!(ty.is_none() && warnings[0].contains("offset 1 of t-0"), "{other}");
        }
        assert_eq!(decided(&["started", "404", "stopped"]), (None, vec![]));
        assert_eq!(decided(&[]), (None, vec![]));
    }
}
