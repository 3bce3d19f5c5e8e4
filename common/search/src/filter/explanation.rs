//! Says in words how a filter was understood, for a search that has found nothing.

use std::cmp::Ordering;
use std::ops::Range;

use super::condition::{Axis, Condition, Place, Test};
use crate::framing::Part;

pub(super) fn of(condition: &Condition) -> String {
    let list = |parts: &[Condition], joiner: &str| {
        let part = |part: &Condition| match part {
            Condition::All(_) | Condition::Any(_) => format!("({})", of(part)),
            _ => of(part),
        };
        parts.iter().map(part).collect::<Vec<_>>().join(joiner)
    };
    match condition {
        Condition::All(parts) => list(parts, " AND "),
        Condition::Any(parts) => list(parts, " OR "),
        Condition::Not(inner) => format!("NOT ({})", of(inner)),
        Condition::Within(axis, range) => within(*axis, range),
        Condition::Key(forms) => format!("the key is exactly {}", literal(forms.text())),
        Condition::Test(place, test) => format!("{} {}", subject(place), predicate(test)),
    }
}

fn literal(text: &str) -> String {
    match text.contains('*') {
        true => format!("{text:?} (* is a wildcard only at the end; /end$/ finds an ending)"),
        false => format!("{text:?}"),
    }
}

fn within(axis: Axis, range: &Range<i64>) -> String {
    let name = match axis {
        Axis::Partition => "partition",
        Axis::Offset => "offset",
        Axis::Time => "timestamp",
    };
    match (range.start, range.end) {
        (i64::MIN, end) => format!("the {name} is less than {end}"),
        (start, i64::MAX) => format!("the {name} is at least {start}"),
        (start, _) => format!("the {name} is {start}"),
    }
}

fn subject(place: &Place) -> String {
    let name = |part: &Part| if *part == Part::Key { "key" } else { "value" };
    match place {
        Place::Anywhere => "any part".to_owned(),
        Place::Whole(part) => format!("the whole {}", name(part)),
        Place::Field(part, path) => format!("the field {path:?} of the {}", name(part)),
        Place::Header(header) => format!("the header {header:?}"),
    }
}

fn predicate(test: &Test) -> String {
    match test {
        Test::IsNull => "is null".to_owned(),
        Test::IsNotNull => "is not null".to_owned(),
        Test::Equals(text) => format!("is exactly {}", literal(text)),
        Test::Begins(text) => format!("begins with {}", literal(text)),
        Test::Contains(needle) => format!("contains {:?}", needle.text()),
        Test::Matches(regex) => format!("matches /{}/", regex.as_str()),
        Test::Compares { wanted, or_equal, operand, .. } => {
            let relation = match (wanted, or_equal) {
                (Ordering::Less, false) => "less than",
                (Ordering::Less, true) => "at most",
                (_, false) => "greater than",
                (_, true) => "at least",
            };
            match operand.parse::<f64>() {
                Ok(_) => format!("is {relation} {operand}"),
                Err(_) => format!("is {relation} {operand:?}"),
            }
        }
    }
}
