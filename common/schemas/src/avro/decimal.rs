//! Avro's logical type `decimal`: a big-endian two's complement integer with a fixed scale. In JSON
//! it is an exact number.

use super::{Kind, Type};
use crate::errors::PayloadError;
use crate::json::{ExactNumber, Json};
use crate::shape::Shape;

/// Converting is quadratic in the number of digits. Larger decimals are treated as plain bytes.
const PRECISION_MAX: usize = 1000;
const BYTES_MAX: usize = 512;

#[derive(Clone, Copy)]
pub(super) struct Decimal {
    precision: usize,
    scale: usize,
}

impl Decimal {
    /// `None` also for an invalid decimal, which Avro says to ignore.
    pub(super) fn of(ty: &Type) -> Option<Decimal> {
        let number = |value: &Json| usize::try_from(value.as_i64()?).ok();
        let precision = number(ty.property("precision")?)?;
        let scale = ty.property("scale").map_or(Some(0), number)?;
        let is_valid = ty.property("logicalType")?.as_str()? == "decimal"
            && matches!(ty.kind, Kind::Bytes | Kind::Fixed(1..=BYTES_MAX))
            && (1..=PRECISION_MAX).contains(&precision)
            && scale <= precision;
        is_valid.then_some(Decimal { precision, scale })
    }

    pub(super) fn shape(self) -> Shape {
        Shape::Decimal { precision: self.precision, scale: self.scale }
    }

    pub(super) fn write(self, out: &mut String, bytes: &[u8]) -> Result<(), PayloadError> {
        if bytes.len() > BYTES_MAX {
            return Err(PayloadError::new(format!("a decimal has more than {BYTES_MAX} bytes")));
        }
        let mut magnitude = bytes.to_vec();
        if bytes.first().is_some_and(|byte| *byte >= 0x80) {
            negate(&mut magnitude);
            out.push('-');
        }
        // The least significant digit comes first.
        let mut digits = Vec::new();
        for byte in magnitude {
            multiply_and_add(&mut digits, 10, 256, byte);
        }
        digits.resize(digits.len().max(self.scale + 1), 0);
        for (place, digit) in digits.iter().enumerate().rev() {
            out.push(char::from(b'0' + digit));
            if place == self.scale && place > 0 {
                out.push('.');
            }
        }
        Ok(())
    }

    /// Accepts a number, also in a string. `size` is that of a fixed type.
    pub(super) fn read(self, value: &Json, size: Option<usize>) -> Result<Vec<u8>, PayloadError> {
        let Decimal { precision, scale } = self;
        let unfit = || {
            let what = format!("a decimal with precision {precision} and scale {scale}");
            PayloadError::expected(&what, value)
        };
        let number = value.as_number().or(value.as_str()).and_then(ExactNumber::parse);
        let number = number.ok_or_else(unfit)?;
        let zeros = usize::try_from(number.exponent + scale as i64).map_err(|_| unfit())?;
        if !number.digits.is_empty() && number.digits.len() + zeros > precision {
            return Err(unfit());
        }
        let mut bytes = Vec::new();
        for digit in number.digits.bytes().chain(std::iter::repeat_n(b'0', zeros)) {
            multiply_and_add(&mut bytes, 256, 10, digit - b'0');
        }
        bytes.resize((bytes.len() + 1).max(size.unwrap_or(0)), 0);
        bytes.reverse();
        if number.is_negative {
            negate(&mut bytes);
        }
        while bytes.len() > size.unwrap_or(1)
            && matches!(bytes[..2], [0, 0..=0x7f] | [0xff, 0x80..=0xff])
        {
            bytes.remove(0);
        }
        if size.is_some_and(|size| bytes.len() > size) { Err(unfit()) } else { Ok(bytes) }
    }
}

/// `digits` are in the given base, the least significant first.
fn multiply_and_add(digits: &mut Vec<u8>, base: u32, factor: u32, addend: u8) {
    let mut carry = u32::from(addend);
    for digit in digits.iter_mut() {
        carry += u32::from(*digit) * factor;
        *digit = (carry % base) as u8;
        carry /= base;
    }
    while carry > 0 {
        digits.push((carry % base) as u8);
        carry /= base;
    }
}

fn negate(big_endian: &mut [u8]) {
    let mut carry = true;
    for byte in big_endian.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(u8::from(carry));
    }
}
