//! Jute, the encoding of ZooKeeper's messages: big-endian integers, strings and byte arrays after a
//! 4-byte length, lists after a 4-byte count. A length or count of -1 means null.
//!
//! The input comes from the network, so every length and count is compared with the rest of the
//! message before any memory is reserved.

use bytes::{BufMut, BytesMut};

/// Why a record cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JuteError {
    #[error("the message ends within a record")]
    Truncated,
    /// A length or count is less than -1, or exceeds the rest of the message.
    #[error("a length of {length} where {left} bytes are left")]
    Length {
        length: i32,
        /// The rest of the message, in bytes.
        left: usize,
    },
    #[error("a string is not UTF-8")]
    NotUtf8,
    /// A record of this type is not allowed here.
    #[error("a record of type {type_code} cannot stand here")]
    Type {
        /// ZooKeeper's number for the type.
        type_code: i32,
    },
    /// A list is longer than this side accepts.
    #[error("a list has more than {most} items")]
    TooMany {
        /// The maximum length.
        most: usize,
    },
}

/// The unread rest of a message.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    left: &'a [u8],
}

impl<'a> Reader<'a> {
    pub fn new(message: &'a [u8]) -> Self {
        Self { left: message }
    }

    /// The unread bytes.
    pub fn left(&self) -> &'a [u8] {
        self.left
    }

    pub fn is_empty(&self) -> bool {
        self.left.is_empty()
    }

    pub fn read<T: Jute>(&mut self) -> Result<T, JuteError> {
        T::decode(self)
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], JuteError> {
        let (taken, left) = self.left.split_first_chunk().ok_or(JuteError::Truncated)?;
        self.left = left;
        Ok(*taken)
    }

    /// Reads a byte array; `None` if it is null.
    pub fn slice(&mut self) -> Result<Option<&'a [u8]>, JuteError> {
        let length: i32 = self.read()?;
        if length == -1 {
            return Ok(None);
        }
        let left = self.left;
        let taken = usize::try_from(length).ok().and_then(|length| left.split_at_checked(length));
        let (taken, left) = taken.ok_or(JuteError::Length { length, left: left.len() })?;
        self.left = left;
        Ok(Some(taken))
    }

    /// Reads a string. Null counts as empty, since some clients send it that way.
    pub fn str(&mut self) -> Result<&'a str, JuteError> {
        let bytes = self.slice()?.unwrap_or_default();
        std::str::from_utf8(bytes).map_err(|_| JuteError::NotUtf8)
    }

    /// Reads the count of a list whose items have at least `size_min` bytes each. Null counts as
    /// empty.
    fn count(&mut self, size_min: usize) -> Result<usize, JuteError> {
        let length: i32 = self.read()?;
        if length == -1 {
            return Ok(0);
        }
        let left = self.left.len();
        let count = usize::try_from(length).ok().filter(|count| *count <= left / size_min.max(1));
        count.ok_or(JuteError::Length { length, left })
    }
}

/// A type that can be encoded in Jute.
pub trait Jute: Sized {
    /// Minimum encoded size in bytes.
    const SIZE_MIN: usize;

    fn encode(&self, out: &mut BytesMut);

    fn decode(reader: &mut Reader<'_>) -> Result<Self, JuteError>;
}

impl Jute for i32 {
    const SIZE_MIN: usize = 4;

    fn encode(&self, out: &mut BytesMut) {
        out.put_i32(*self);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, JuteError> {
        reader.take().map(Self::from_be_bytes)
    }
}

impl Jute for i64 {
    const SIZE_MIN: usize = 8;

    fn encode(&self, out: &mut BytesMut) {
        out.put_i64(*self);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, JuteError> {
        reader.take().map(Self::from_be_bytes)
    }
}

impl Jute for bool {
    const SIZE_MIN: usize = 1;

    fn encode(&self, out: &mut BytesMut) {
        out.put_u8(u8::from(*self));
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, JuteError> {
        reader.take().map(|[byte]| byte != 0)
    }
}

impl Jute for String {
    const SIZE_MIN: usize = 4;

    fn encode(&self, out: &mut BytesMut) {
        put_slice(self.as_bytes(), out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, JuteError> {
        reader.str().map(str::to_owned)
    }
}

/// Byte arrays can be null: ZooKeeper's clients distinguish null data from empty data.
impl Jute for Option<Vec<u8>> {
    const SIZE_MIN: usize = 4;

    fn encode(&self, out: &mut BytesMut) {
        match self {
            Some(bytes) => put_slice(bytes, out),
            None => out.put_i32(-1),
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, JuteError> {
        reader.slice().map(|bytes| bytes.map(<[u8]>::to_vec))
    }
}

impl<T: Jute> Jute for Vec<T> {
    const SIZE_MIN: usize = 4;

    fn encode(&self, out: &mut BytesMut) {
        put_length(self.len(), out);
        for item in self {
            item.encode(out);
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, JuteError> {
        let count = reader.count(T::SIZE_MIN)?;
        (0..count).map(|_| reader.read()).collect()
    }
}

/// Appends a length or count.
pub(crate) fn put_length(length: usize, out: &mut BytesMut) {
    // Anything longer does not fit into a message anyway, and the receiver will refuse it.
    out.put_i32(i32::try_from(length).unwrap_or(i32::MAX));
}

/// Appends a byte array with its length.
pub(crate) fn put_slice(bytes: &[u8], out: &mut BytesMut) {
    put_length(bytes.len(), out);
    out.put_slice(bytes);
}

/// Appends a message with its length. `write` appends the message itself.
pub fn put_message(out: &mut BytesMut, write: impl FnOnce(&mut BytesMut)) {
    let start = out.len();
    out.put_i32(0);
    write(out);
    let length = i32::try_from(out.len() - start - 4).unwrap_or(i32::MAX);
    if let Some(place) = out.get_mut(start..start + 4) {
        place.copy_from_slice(&length.to_be_bytes());
    }
}

/// Declares records: structs that are encoded as their fields, in order.
macro_rules! records {
    ($($(#[$attribute:meta])* $name:ident { $($field:ident: $type:ty,)* })*) => {$(
        $(#[$attribute])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        #[allow(unreachable_pub, reason = "private modules use the macro too")]
        pub struct $name {
            $(
                #[doc = concat!("ZooKeeper's `", stringify!($field), "`.")]
                pub $field: $type,
            )*
        }

        impl $crate::frontends::zookeeper::jute::Jute for $name {
            const SIZE_MIN: usize =
                0 $(+ <$type as $crate::frontends::zookeeper::jute::Jute>::SIZE_MIN)*;

            fn encode(&self, _out: &mut bytes::BytesMut) {
                $(self.$field.encode(_out);)*
            }

            fn decode(
                _reader: &mut $crate::frontends::zookeeper::jute::Reader<'_>,
            ) -> Result<Self, $crate::frontends::zookeeper::jute::JuteError> {
                Ok(Self { $($field: _reader.read()?,)* })
            }
        }
    )*};
}
pub(crate) use records;

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded<T: Jute>(value: &T) -> BytesMut {
        let mut out = BytesMut::new();
        value.encode(&mut out);
        out
    }

    #[test]
    fn a_length_is_held_against_what_is_left() {
        for bytes in [&[0, 0, 0, 5, 1, 2, 3, 4][..], &[0x7f, 0xff, 0xff, 0xff], &[0xff; 3]] {
            assert!(Reader::new(bytes).slice().is_err(), "{bytes:?}");
        }
        assert_eq!(
            Reader::new(&[0xff, 0xff, 0xff, 0xfe]).slice(),
            Err(JuteError::Length { length: -2, left: 0 })
        );
        // A million items of four bytes each, in eight bytes.
        let list: Result<Vec<i32>, _> = Reader::new(&[0, 0x0f, 0, 0, 0, 0, 0, 0]).read();
        assert!(matches!(list, Err(JuteError::Length { length: 0x0f_0000, left: 4 })));
    }

    #[test]
    fn nothing_is_not_the_same_as_empty() {
        assert_eq!(encoded(&None), [0xff; 4][..]);
        assert_eq!(encoded(&Some(vec![])), [0; 4][..]);
        assert_eq!(Reader::new(&[0xff; 4]).read::<String>(), Ok(String::new()));
        assert_eq!(Reader::new(&[0xff; 4]).read::<Vec<i32>>(), Ok(vec![]));
    }

    #[test]
    fn a_message_stands_behind_its_length() {
        let mut out = BytesMut::from(&b"x"[..]);
        put_message(&mut out, |out| "abc".to_owned().encode(out));
        assert_eq!(out, b"x\0\0\0\x07\0\0\0\x03abc"[..]);
    }
}
