//! Kafka's primitive types, in the classic and the flexible encoding. Reading borrows, and returns `None` for
//! malformed input.

#![allow(missing_docs, reason = "each method reads or writes the protocol type that it is named after")]

use crate::Result;

/// Array elements in one message. Decoded elements are larger than encoded ones, so the frame limit is not enough.
const ELEMENTS_MAX: usize = 100_000;
/// A short request can ask for the same long answer many times.
const RESPONSE_BYTES_MAX: usize = 32 << 20;

#[derive(Clone)]
pub struct Reader<'a> {
    pub rest: &'a [u8],
    pub is_flexible: bool,
    elements_left: usize,
}

#[derive(Default)]
pub struct Writer {
    pub bytes: Vec<u8>,
    pub is_flexible: bool,
}

macro_rules! integers {
    ($($name:ident)*) => {$(
        impl Reader<'_> {
            #[inline]
            pub fn $name(&mut self) -> Option<$name> {
                let (bytes, rest) = self.rest.split_first_chunk()?;
                self.rest = rest;
                Some($name::from_be_bytes(*bytes))
            }
        }

        impl Writer {
            #[inline]
            pub fn $name(&mut self, value: $name) -> &mut Self {
                self.raw(&value.to_be_bytes())
            }
        }
    )*};
}
integers!(i8 i16 i32 i64 u32 u64 u128);

impl<'a> Reader<'a> {
    #[inline]
    pub fn new(rest: &'a [u8]) -> Self {
        Self { rest, is_flexible: false, elements_left: ELEMENTS_MAX }
    }

    #[inline]
    pub fn raw(&mut self, length: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..length)
    }

    pub fn bool(&mut self) -> Option<bool> {
        Some(self.i8()? != 0)
    }

    #[inline]
    pub fn unsigned_varint(&mut self) -> Option<u64> {
        let mut value = 0;
        for index in 0..10 {
            let byte = *self.rest.split_off_first()?;
            value |= u64::from(byte & 0x7F) << (7 * index);
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    #[inline]
    pub fn varint(&mut self) -> Option<i64> {
        self.unsigned_varint().map(|zigzag| (zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
    }

    #[inline]
    pub fn varint_bytes(&mut self) -> Option<Option<&'a [u8]>> {
        match self.varint()? {
            -1 => Some(None),
            length => self.raw(length as usize).map(Some),
        }
    }

    fn length<T: Into<i64>>(&mut self, classic: fn(&mut Self) -> Option<T>) -> Option<i64> {
        let length =
            if self.is_flexible { i64::try_from(self.unsigned_varint()?).ok()? - 1 } else { classic(self)?.into() };
        (-1..=self.rest.len() as i64).contains(&length).then_some(length)
    }

    pub fn nullable_string(&mut self) -> Option<Option<&'a str>> {
        match i16::try_from(self.length(Self::i16)?).ok()? {
            -1 => Some(None),
            length => str::from_utf8(self.raw(length as usize)?).ok().map(Some),
        }
    }

    pub fn string(&mut self) -> Option<&'a str> {
        self.nullable_string()?
    }

    /// Null reads as empty.
    pub fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.length(Self::i32)?;
        self.raw(length.max(0) as usize)
    }

    pub fn nullable_array<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Option<Vec<T>>> {
        let Ok(count) = usize::try_from(self.length(Self::i32)?) else { return Some(None) };
        self.elements_left = self.elements_left.checked_sub(count)?;
        (0..count).map(|_| item(self)).collect::<Option<_>>().map(Some)
    }

    /// Null reads as empty.
    pub fn array<T>(&mut self, item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        self.nullable_array(item).map(Option::unwrap_or_default)
    }

    /// An array whose elements end in tagged fields.
    pub fn nullable_structs<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Option<Vec<T>>> {
        self.nullable_array(|reader| item(reader).filter(|_| reader.tags().is_some()))
    }

    pub fn structs<T>(&mut self, item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        self.nullable_structs(item).map(Option::unwrap_or_default)
    }

    /// Skips tagged fields.
    pub fn tags(&mut self) -> Option<()> {
        for _ in 0..self.when(self.is_flexible, Self::unsigned_varint)? {
            let (_tag, length) = (self.unsigned_varint()?, self.unsigned_varint()?);
            self.raw(length as usize)?;
        }
        Some(())
    }

    /// A field that only some versions have.
    pub fn when<T: Default>(&mut self, is_present: bool, field: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        if is_present { field(self) } else { Some(T::default()) }
    }
}

#[inline]
fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

#[inline]
pub(crate) fn varint_length(value: i64) -> usize {
    match zigzag(value) {
        ..0x80 => 1,
        0x80..0x4000 => 2,
        large => large.ilog2() as usize / 7 + 1,
    }
}

/// Writes into space that has been measured, and returns the rest. Faster than a [`Writer`], which grows byte by byte.
#[inline]
pub(crate) fn put_varint(space: &mut [u8], value: i64) -> &mut [u8] {
    let (mut bits, mut at) = (zigzag(value), 0);
    while bits >= 0x80 {
        space[at] = bits as u8 | 0x80;
        (bits, at) = (bits >> 7, at + 1);
    }
    space[at] = bits as u8;
    &mut space[at + 1..]
}

#[inline]
pub(crate) fn put_varint_bytes<'a>(space: &'a mut [u8], bytes: Option<&[u8]>) -> &'a mut [u8] {
    let Some(bytes) = bytes else { return put_varint(space, -1) };
    let (field, rest) = put_varint(space, bytes.len() as i64).split_at_mut(bytes.len());
    field.copy_from_slice(bytes);
    rest
}

impl Writer {
    /// The bytes that `fields` writes, in the classic encoding.
    pub fn encode(fields: impl FnOnce(&mut Self) -> &mut Self) -> Vec<u8> {
        std::mem::take(&mut fields(&mut Self::default()).bytes)
    }

    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.bytes.extend_from_slice(bytes);
        self
    }

    pub fn bool(&mut self, value: bool) -> &mut Self {
        self.i8(value.into())
    }

    #[inline]
    pub fn unsigned_varint(&mut self, mut value: u64) -> &mut Self {
        while value >= 0x80 {
            self.bytes.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.bytes.push(value as u8);
        self
    }

    #[inline]
    pub fn varint(&mut self, value: i64) -> &mut Self {
        self.unsigned_varint(zigzag(value))
    }

    #[inline]
    pub fn varint_bytes(&mut self, bytes: Option<&[u8]>) -> &mut Self {
        match bytes {
            Some(bytes) => self.varint(bytes.len() as i64).raw(bytes),
            None => self.varint(-1),
        }
    }

    /// The prefix of an array or of bytes.
    pub fn length(&mut self, length: usize) -> &mut Self {
        if self.is_flexible { self.unsigned_varint(length as u64 + 1) } else { self.i32(length as i32) }
    }

    pub fn nullable_string(&mut self, text: Option<&str>) -> &mut Self {
        let bytes = text.map(|text| &text.as_bytes()[..text.len().min(i16::MAX as usize)]);
        let length = bytes.map_or(-1, |bytes| bytes.len() as i64);
        if self.is_flexible { self.unsigned_varint((length + 1) as u64) } else { self.i16(length as i16) }
            .raw(bytes.unwrap_or_default())
    }

    pub fn string(&mut self, text: &str) -> &mut Self {
        self.nullable_string(Some(text))
    }

    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.length(bytes.len()).raw(bytes)
    }

    /// An array whose elements end in tagged fields. Stops early once the writer [has overflowed](Self::has_overflowed).
    pub fn structs<T>(
        &mut self,
        items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
        mut fields: impl FnMut(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        let items = items.into_iter();
        self.length(items.len());
        for item in items {
            if fields(self, item).tags().has_overflowed() {
                break;
            }
        }
        self
    }

    pub fn has_overflowed(&self) -> bool {
        self.bytes.len() > RESPONSE_BYTES_MAX
    }

    pub fn tags(&mut self) -> &mut Self {
        self.when(self.is_flexible, |writer| writer.i8(0))
    }

    /// Fields that only some versions have.
    pub fn when(&mut self, is_present: bool, fields: impl FnOnce(&mut Self) -> &mut Self) -> &mut Self {
        if is_present { fields(self) } else { self }
    }

    pub(crate) fn throttle_time(&mut self, is_present: bool) -> &mut Self {
        self.when(is_present, |writer| writer.i32(0))
    }

    pub(crate) fn error_code<T>(&mut self, result: &Result<T>) -> &mut Self {
        self.i16(result.as_ref().map_or_else(|error| error.code as i16, |_| 0))
    }

    pub(crate) fn error_message<T>(&mut self, result: &Result<T>) -> &mut Self {
        self.nullable_string(result.as_ref().err().map(|error| &*error.text))
    }
}
