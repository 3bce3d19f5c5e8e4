//! Decodes primitives from a frame, without trusting any length in it.
//!
//! The generated decoders call these methods thousands of times. Copies of them at each call would
//! slow down the build, so the frequent ones are never inlined.
//!
//! `flexible` selects the compact encodings of Kafka's flexible versions (KIP-482).

use std::mem::size_of;

use crate::uuid::Uuid;
use bytes::Bytes;

use super::{
    ARRAY_ELEMENTS_MAX, DECODED_SIZE_FACTOR, DECODED_SIZE_MIN, DECODED_SIZE_SLACK, Decode,
    KafkaString, Records, STRING_SIZE_MAX, TAGGED_FIELDS_MAX, UnknownTaggedField, Value, WireError,
};

/// A position in a frame. Decoded strings, bytes and records share the frame's memory.
#[derive(Clone, Debug)]
pub struct Reader {
    frame: Bytes,
    position: usize,
    /// The bytes of memory that decoded array elements may still take.
    budget: usize,
}

impl Reader {
    /// Starts at the beginning of `frame`.
    ///
    /// The elements of all arrays together may take 64 times the size of the frame (at least 64
    /// KiB), but at most twice its size plus 256 MiB.
    pub fn new(frame: Bytes) -> Self {
        let size = frame.len();
        let small = size.saturating_mul(DECODED_SIZE_FACTOR);
        let large = size.saturating_mul(2).saturating_add(DECODED_SIZE_SLACK);
        Self::with_budget(frame, small.min(large).max(DECODED_SIZE_MIN))
    }

    /// Limits the memory of all decoded array elements to `budget` bytes.
    pub fn with_budget(frame: Bytes, budget: usize) -> Self {
        Self { frame, position: 0, budget }
    }

    pub fn remaining(&self) -> usize {
        self.frame.len().saturating_sub(self.position)
    }

    pub fn position(&self) -> usize {
        self.position
    }

    /// The bytes that were not read.
    pub fn into_rest(self) -> Bytes {
        self.frame.slice(self.position.min(self.frame.len())..)
    }

    #[inline]
    fn fixed<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        let rest = self.frame.get(self.position..).unwrap_or_default();
        let Some(bytes) = rest.first_chunk::<N>() else {
            return Err(WireError::Truncated { needed: N, left: rest.len() });
        };
        self.position += N;
        Ok(*bytes)
    }

    /// Returns the next `length` bytes without copying.
    fn take(&mut self, length: usize) -> Result<Bytes, WireError> {
        let left = self.remaining();
        if length > left {
            return Err(WireError::Truncated { needed: length, left });
        }
        let start = self.position;
        self.position += length;
        Ok(self.frame.slice(start..self.position))
    }

    /// Any byte but 0 means true.
    #[inline(never)]
    pub fn bool(&mut self) -> Result<bool, WireError> {
        Ok(self.fixed::<1>()? != [0])
    }

    #[inline(never)]
    pub fn i8(&mut self) -> Result<i8, WireError> {
        self.fixed().map(i8::from_be_bytes)
    }

    #[inline(never)]
    pub fn i16(&mut self) -> Result<i16, WireError> {
        self.fixed().map(i16::from_be_bytes)
    }

    pub fn u16(&mut self) -> Result<u16, WireError> {
        self.fixed().map(u16::from_be_bytes)
    }

    #[inline(never)]
    pub fn i32(&mut self) -> Result<i32, WireError> {
        self.fixed().map(i32::from_be_bytes)
    }

    pub fn u32(&mut self) -> Result<u32, WireError> {
        self.fixed().map(u32::from_be_bytes)
    }

    #[inline(never)]
    pub fn i64(&mut self) -> Result<i64, WireError> {
        self.fixed().map(i64::from_be_bytes)
    }

    /// IEEE 754.
    pub fn f64(&mut self) -> Result<f64, WireError> {
        self.fixed().map(f64::from_be_bytes)
    }

    #[inline(never)]
    pub fn uuid(&mut self) -> Result<Uuid, WireError> {
        self.fixed().map(Uuid)
    }

    /// An unsigned 32-bit varint: seven bits per byte, lowest first.
    #[inline]
    pub fn varint(&mut self) -> Result<u32, WireError> {
        // Nearly all lengths, counts and tags have one byte.
        match self.fixed()? {
            [byte] if byte & 0x80 == 0 => Ok(u32::from(byte)),
            [byte] => self.long_varint(byte),
        }
    }

    fn long_varint(&mut self, first: u8) -> Result<u32, WireError> {
        let mut value = u32::from(first & 0x7f);
        for shift in [7, 14, 21, 28] {
            let [byte] = self.fixed()?;
            if shift == 28 && byte > 0x0f {
                return Err(WireError::InvalidVarint);
            }
            value |= u32::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(WireError::InvalidVarint)
    }

    /// A length in the compact form (length + 1, or 0 for null) or in four bytes (-1 for null).
    fn length(&mut self, flexible: bool) -> Result<Option<usize>, WireError> {
        if flexible {
            return Ok(self.varint()?.checked_sub(1).map(|length| length as usize));
        }
        match self.i32()? {
            -1 => Ok(None),
            length => match usize::try_from(length) {
                Ok(length) => Ok(Some(length)),
                Err(_) => Err(WireError::NegativeLength(length)),
            },
        }
    }

    /// At most 32767 bytes.
    #[inline(never)]
    pub fn nullable_string(&mut self, flexible: bool) -> Result<Option<KafkaString>, WireError> {
        let length = if flexible {
            match self.varint()? {
                0 => return Ok(None),
                length => length as usize - 1,
            }
        } else {
            match self.i16()? {
                -1 => return Ok(None),
                length => usize::try_from(length)
                    .map_err(|_| WireError::NegativeLength(i32::from(length)))?,
            }
        };
        if length > STRING_SIZE_MAX {
            return Err(WireError::TooLong(length, STRING_SIZE_MAX));
        }
        KafkaString::try_from(self.take(length)?).map(Some)
    }

    #[inline(never)]
    pub fn string(&mut self, flexible: bool) -> Result<KafkaString, WireError> {
        self.nullable_string(flexible)?.ok_or(WireError::UnexpectedNull("string"))
    }

    #[inline(never)]
    pub fn nullable_bytes(&mut self, flexible: bool) -> Result<Option<Bytes>, WireError> {
        match self.length(flexible)? {
            Some(length) => self.take(length).map(Some),
            None => Ok(None),
        }
    }

    #[inline(never)]
    pub fn bytes(&mut self, flexible: bool) -> Result<Bytes, WireError> {
        self.nullable_bytes(flexible)?.ok_or(WireError::UnexpectedNull("bytes"))
    }

    pub fn nullable_records(&mut self, flexible: bool) -> Result<Option<Records>, WireError> {
        Ok(self.nullable_bytes(flexible)?.map(Records::Bytes))
    }

    pub fn records(&mut self, flexible: bool) -> Result<Records, WireError> {
        self.nullable_records(flexible)?.ok_or(WireError::UnexpectedNull("records"))
    }

    /// A nullable struct is preceded by one byte, which is negative for null.
    pub fn nullable_struct<T: Decode>(&mut self, version: i16) -> Result<Option<T>, WireError> {
        if self.i8()? < 0 { Ok(None) } else { T::decode(self, version).map(Some) }
    }

    /// In a tagged field, a nullable struct is preceded by a varint, which is 0 for null.
    pub fn nullable_tagged_struct<T: Decode>(
        &mut self,
        version: i16,
    ) -> Result<Option<T>, WireError> {
        if self.varint()? == 0 { Ok(None) } else { T::decode(self, version).map(Some) }
    }

    /// Reads the length of an array and compares it with the remaining bytes. Each element takes at
    /// least `element_size_min` bytes.
    fn count(
        &mut self,
        flexible: bool,
        element_size_min: usize,
    ) -> Result<Option<usize>, WireError> {
        let Some(count) = self.length(flexible)? else { return Ok(None) };
        if count > ARRAY_ELEMENTS_MAX {
            return Err(WireError::TooLong(count, ARRAY_ELEMENTS_MAX));
        }
        let (needed, left) = (count.saturating_mul(element_size_min), self.remaining());
        if needed > left {
            return Err(WireError::Truncated { needed, left });
        }
        Ok(Some(count))
    }

    /// Subtracts `size` bytes of memory from the budget.
    fn charge(&mut self, size: usize) -> Result<(), WireError> {
        self.budget = self.budget.checked_sub(size).ok_or(WireError::TooLarge)?;
        Ok(())
    }

    /// Calls `append` for each element of an array, with the number of elements by which the vector
    /// has to grow first. Returns false for null. Not generic, since there are hundreds of types of
    /// elements.
    ///
    /// The vector initially takes at most as much memory as bytes remain. Its capacity doubles as
    /// needed, up to the array's length.
    #[inline(never)]
    fn elements(
        &mut self,
        flexible: bool,
        encoded_size_min: usize,
        decoded_size: usize,
        append: &mut dyn FnMut(&mut Self, usize) -> Result<(), WireError>,
    ) -> Result<bool, WireError> {
        let Some(count) = self.count(flexible, encoded_size_min)? else { return Ok(false) };
        let mut capacity = 0;
        for index in 0..count {
            let growth = match index {
                0 => (self.remaining() / decoded_size.max(1)).clamp(1, count),
                _ if index == capacity => index.min(count - index),
                _ => 0,
            };
            capacity += growth;
            append(self, growth)?;
            self.charge(decoded_size)?;
        }
        Ok(true)
    }

    /// An array of structs. `element_size_min` is the smallest encoding of one.
    pub fn nullable_array<T: Decode>(
        &mut self,
        flexible: bool,
        element_size_min: usize,
        version: i16,
    ) -> Result<Option<Vec<T>>, WireError> {
        let mut values = Vec::new();
        let is_present =
            self.elements(flexible, element_size_min, size_of::<T>(), &mut |reader, growth| {
                values.reserve_exact(growth);
                values.push(T::decode(reader, version)?);
                Ok(())
            })?;
        Ok(is_present.then_some(values))
    }

    pub fn array<T: Decode>(
        &mut self,
        flexible: bool,
        element_size_min: usize,
        version: i16,
    ) -> Result<Vec<T>, WireError> {
        self.nullable_array(flexible, element_size_min, version)?
            .ok_or(WireError::UnexpectedNull("array"))
    }

    /// An array of primitives.
    pub fn nullable_values<T: Value>(
        &mut self,
        flexible: bool,
    ) -> Result<Option<Vec<T>>, WireError> {
        let size_min = if flexible { T::SIZE_MIN_COMPACT } else { T::SIZE_MIN };
        let mut values = Vec::new();
        let is_present =
            self.elements(flexible, size_min, size_of::<T>(), &mut |reader, growth| {
                values.reserve_exact(growth);
                values.push(T::read(reader, flexible)?);
                Ok(())
            })?;
        Ok(is_present.then_some(values))
    }

    pub fn values<T: Value>(&mut self, flexible: bool) -> Result<Vec<T>, WireError> {
        self.nullable_values(flexible)?.ok_or(WireError::UnexpectedNull("array"))
    }

    /// Starts reading the tagged fields at the end of a struct.
    pub fn tagged_section(&mut self) -> Result<TaggedSection, WireError> {
        let count = self.varint()? as usize;
        if count > TAGGED_FIELDS_MAX {
            return Err(WireError::TooLong(count, TAGGED_FIELDS_MAX));
        }
        // Each field has at least a tag and a size.
        let (needed, left) = (count * 2, self.remaining());
        if needed > left {
            return Err(WireError::Truncated { needed, left });
        }
        Ok(TaggedSection { left: count })
    }

    /// Returns the tag and the size of the next tagged field, or `None` at the end.
    pub fn next_tagged(
        &mut self,
        section: &mut TaggedSection,
    ) -> Result<Option<(u32, usize)>, WireError> {
        let Some(left) = section.left.checked_sub(1) else { return Ok(None) };
        section.left = left;
        let (tag, size) = (self.varint()?, self.varint()? as usize);
        let left = self.remaining();
        if size > left {
            return Err(WireError::Truncated { needed: size, left });
        }
        Ok(Some((tag, size)))
    }

    /// The position after a value of `size` bytes that begins here.
    pub fn end_of(&self, size: usize) -> usize {
        self.position.saturating_add(size)
    }

    /// Fails unless the value of the tagged field was read exactly up to `end`.
    pub fn check_end(&self, tag: u32, end: usize) -> Result<(), WireError> {
        if self.position == end { Ok(()) } else { Err(WireError::TaggedSize(tag)) }
    }

    /// Stores a tagged field that the schema does not know.
    pub fn keep_unknown(
        &mut self,
        tag: u32,
        size: usize,
        kept: &mut Vec<UnknownTaggedField>,
    ) -> Result<(), WireError> {
        let data = self.take(size)?;
        self.charge(size_of::<UnknownTaggedField>())?;
        kept.push(UnknownTaggedField { tag, data });
        Ok(())
    }

    /// The tagged fields of a struct for which the schema has none.
    #[inline(never)]
    pub fn unknown_tagged_fields(&mut self) -> Result<Vec<UnknownTaggedField>, WireError> {
        let mut kept = Vec::new();
        let mut section = self.tagged_section()?;
        if section.left == 0 {
            return Ok(kept);
        }
        while let Some((tag, size)) = self.next_tagged(&mut section)? {
            self.keep_unknown(tag, size, &mut kept)?;
        }
        super::sort_unknown(&mut kept)?;
        Ok(kept)
    }
}

/// The number of tagged fields of a struct that remain to be read.
#[derive(Debug)]
pub struct TaggedSection {
    left: usize,
}
