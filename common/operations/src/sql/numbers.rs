//! What the numbers of a column need: how many digits, and whether a double keeps them.

use super::Place;

/// Of DuckDB's widest decimal.
pub(super) const DIGITS_MAX: usize = 38;

/// Of a decimal that no schema declares. With more, ordinary products and sums overflow.
pub(super) const SCALE_MAX: usize = 9;

/// Any whole number of this many characters fits a double, and any double has at most the second
/// number of digits.
const SHORT_LENGTH_MAX: usize = 15;
const DOUBLE_DIGITS_MAX: usize = 17;

/// The digits before and after the point.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Digits {
    pub whole: usize,
    pub scale: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Width {
    #[default]
    Signed64,
    Unsigned64,
    Wider,
}

#[derive(Debug, Default)]
pub(super) struct Numbers {
    /// What the values need.
    pub digits: Digits,
    /// The record that raised `digits` last.
    pub widest: Place,
    /// Of the whole numbers.
    pub width: Width,
    /// Whether a schema declares a float, or a number is written like one.
    pub has_float: bool,
    pub has_not_finite: bool,
    /// What holds the decimals that schemas declare.
    pub declared: Option<Digits>,
    /// The first record with a number that a double would round.
    pub long: Option<Place>,
}

impl Digits {
    pub(super) fn precision(self) -> usize {
        self.whole + self.scale
    }

    pub(super) fn max(self, other: Self) -> Self {
        Self { whole: self.whole.max(other.whole), scale: self.scale.max(other.scale) }
    }
}

impl Numbers {
    pub(super) fn declare_decimal(&mut self, digits: Digits) {
        self.declared = Some(self.declared.unwrap_or_default().max(digits));
    }

    pub(super) fn add_whole(&mut self, text: &str, place: Place) {
        self.widen(Digits { whole: text.trim_start_matches(['-', '0']).len(), scale: 0 }, place);
        if text.len() <= SHORT_LENGTH_MAX {
            return;
        }
        let number = text.parse::<i128>().unwrap_or(i128::MAX);
        self.width = self.width.max(match number {
            _ if i64::try_from(number).is_ok() => Width::Signed64,
            _ if u64::try_from(number).is_ok() => Width::Unsigned64,
            _ => Width::Wider,
        });
        if number.unsigned_abs() > 1 << f64::MANTISSA_DIGITS {
            self.long.get_or_insert(place);
        }
    }

    pub(super) fn add_fraction(&mut self, text: &str, place: Place) {
        let (digits, significant) = measure(text);
        self.has_float = true;
        self.widen(digits, place);
        // Without an exponent, a large number is rather an ID with `.0` than a double.
        let is_large = digits.whole > SHORT_LENGTH_MAX && digits.scale == 0;
        let is_amount = significant > SHORT_LENGTH_MAX && (1..=SCALE_MAX).contains(&digits.scale);
        let may_be_rounded =
            significant > DOUBLE_DIGITS_MAX || is_amount || is_large && !text.contains(['e', 'E']);
        if may_be_rounded && !is_double(text, significant) {
            self.long.get_or_insert(place);
        }
    }

    /// For the text of a declared decimal, which may exceed its declaration.
    pub(super) fn add_decimal(&mut self, text: &str, place: Place) {
        self.widen(measure(text).0, place);
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.widen(other.digits, other.widest);
        self.width = self.width.max(other.width);
        self.has_float |= other.has_float;
        self.has_not_finite |= other.has_not_finite;
        self.long = self.long.or(other.long);
        if let Some(digits) = other.declared {
            self.declare_decimal(digits);
        }
    }

    fn widen(&mut self, digits: Digits, place: Place) {
        if self.digits.max(digits) != self.digits {
            (self.digits, self.widest) = (self.digits.max(digits), place);
        }
    }
}

/// Whether it is a double that was printed with this many significant digits.
fn is_double(text: &str, significant: usize) -> bool {
    let digits = |text: &str| -> String {
        let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
        mantissa.replace(['-', '.'], "").trim_matches('0').to_owned()
    };
    let printed = |number: f64| format!("{number:.*e}", significant.clamp(1, 1000) - 1);
    text.parse().is_ok_and(|number| digits(&printed(number)) == digits(text))
}

/// The digits that a number needs as a decimal, and how many of them are significant.
fn measure(text: &str) -> (Digits, usize) {
    // The places of the first and the last digit that is not zero, and of the point.
    let (mut first, mut last, mut point, mut count, mut exponent) = (None, 0, None, 0_i64, 0_i64);
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'0' => count += 1,
            b'1'..=b'9' => {
                first.get_or_insert(count);
                count += 1;
                last = count;
            }
            b'.' => point = Some(count),
            b'e' | b'E' => {
                let digits = text.get(at + 1..).unwrap_or_default();
                // The scanner has refused what is too large, so this is too small.
                exponent = digits.parse::<i32>().unwrap_or(i32::MIN).into();
                break;
            }
            _ => {}
        }
    }
    let Some(first) = first else { return (Digits::default(), 0) };
    let point = point.unwrap_or(count) + exponent;
    let length = |from: i64, to: i64| usize::try_from(to - from).unwrap_or(0);
    (Digits { whole: length(first, point), scale: length(point, last) }, length(first, last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeros_at_either_end_need_no_digits() {
        for (text, whole, scale, significant) in [
            ("-012.500", 2, 1, 3),
            ("0.003", 0, 3, 1),
            ("1.25E+5", 6, 0, 3),
            ("100e-4", 0, 2, 1),
            ("-0.0", 0, 0, 0),
        ] {
            assert_eq!(measure(text), (Digits { whole, scale }, significant), "{text}");
        }
    }

    #[test]
    fn a_number_is_long_if_no_double_has_its_digits() {
        for (text, is_long) in [
            ("99999999999999.99", true),
            ("99999999999999.98", false),
            ("0.30000000000000004", false),
            ("0.10000000000000000555", false),
            ("0.10000000000000000001", true),
        ] {
            let mut numbers = Numbers::default();
            numbers.add_fraction(text, Place::default());
            assert_eq!(numbers.long.is_some(), is_long, "{text}");
        }
    }
}
