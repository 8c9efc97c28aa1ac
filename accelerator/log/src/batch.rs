//! Kafka's record batch (magic 2), the format on the wire and on disk. Big-endian; the CRC-32C covers byte 21 onward.
//!
//! ```text
//!  0 base offset    8 length     12 leader epoch  16 magic  17 CRC  21 attributes  23 last offset delta
//! 27 base time     35 max time   43 producer id   51 epoch  53 base sequence       57 count   61 records
//! ```

use std::borrow::Cow;

use crate::error::ensure;
use crate::wire::{Reader, Writer, put_varint, put_varint_bytes, varint_length};
use crate::{Code, Compression, Error, Result};

pub(crate) const HEADER_BYTES: usize = 61;
/// No batch is larger than this, compressed or not.
pub const BATCH_BYTES_MAX: usize = 96 << 20;
const CHECKED_FROM: usize = 21;
const CODEC: i16 = 0x07;
const APPEND_TIME: i16 = 0x08;
const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;

/// The identity of an idempotent producer's batch.
#[derive(Clone, Copy, Debug)]
pub struct Producer {
    /// Negative if the producer is not idempotent.
    pub id: i64,
    /// A higher epoch fences lower ones.
    pub epoch: i16,
    /// Of the first record.
    pub sequence: i32,
}

impl Producer {
    /// A producer that is not idempotent.
    pub const NONE: Self = Self { id: -1, epoch: -1, sequence: -1 };
}

#[derive(Clone, Copy)]
pub(crate) struct Header(pub [u8; HEADER_BYTES]);

impl Header {
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let header = Self(*bytes.first_chunk().filter(|bytes| bytes[16] == 2)?);
        ((HEADER_BYTES..=BATCH_BYTES_MAX).contains(&header.length()) && header.span() > 0).then_some(header)
    }

    #[inline]
    fn get<const N: usize>(&self, at: usize) -> [u8; N] {
        self.0[at..].first_chunk().copied().unwrap_or([0; N])
    }

    fn set<const N: usize>(&mut self, at: usize, bytes: [u8; N]) {
        self.0[at..at + N].copy_from_slice(&bytes);
    }

    fn attributes(&self) -> i16 {
        i16::from_be_bytes(self.get(21))
    }

    pub(crate) fn base_offset(&self) -> i64 {
        i64::from_be_bytes(self.get(0))
    }

    /// Of the whole batch.
    pub(crate) fn length(&self) -> usize {
        u32::from_be_bytes(self.get(8)) as usize + 12
    }

    pub(crate) fn leader_epoch(&self) -> i32 {
        i32::from_be_bytes(self.get(12))
    }

    /// How many offsets the batch takes.
    pub(crate) fn span(&self) -> i64 {
        i64::from(i32::from_be_bytes(self.get(23))) + 1
    }

    pub(crate) fn end_offset(&self) -> i64 {
        self.base_offset().saturating_add(self.span())
    }

    pub(crate) fn max_time_ms(&self) -> i64 {
        i64::from_be_bytes(self.get(35))
    }

    pub(crate) fn append_time_ms(&self) -> Option<i64> {
        (self.attributes() & APPEND_TIME != 0).then(|| self.max_time_ms())
    }

    pub(crate) fn producer(&self) -> Producer {
        Producer {
            id: i64::from_be_bytes(self.get(43)),
            epoch: i16::from_be_bytes(self.get(51)),
            sequence: i32::from_be_bytes(self.get(53)),
        }
    }

    pub(crate) fn count(&self) -> i64 {
        i32::from_be_bytes(self.get(57)).into()
    }

    pub(crate) fn is_control(&self) -> bool {
        self.attributes() & CONTROL != 0
    }

    pub(crate) fn compression(&self) -> Result<Compression> {
        Ok(*Compression::ALL.get((self.attributes() & CODEC) as usize).ok_or(Code::UnsupportedCompressionType)?)
    }

    /// Sets the fields that the server owns, which the CRC does not cover.
    pub(crate) fn place_at(&mut self, offset: i64) {
        self.set(0, offset.to_be_bytes());
        self.set(12, [0; 4]);
    }

    pub(crate) fn stamp(&mut self, max_time_ms: i64, is_append_time: bool, body: &[u8]) {
        let attributes = self.attributes() | if is_append_time { APPEND_TIME } else { 0 };
        if (attributes, max_time_ms) != (self.attributes(), self.max_time_ms()) {
            self.set(21, attributes.to_be_bytes());
            self.set(35, max_time_ms.to_be_bytes());
            self.set(17, self.checksum(body));
        }
    }

    fn checksum(&self, body: &[u8]) -> [u8; 4] {
        crc32c::crc32c_append(crc32c::crc32c(&self.0[CHECKED_FROM..]), body).to_be_bytes()
    }
}

/// One record.
#[derive(Clone, Copy, Debug, Default)]
pub struct Record<'a> {
    /// Its place in the partition. [`BatchBuilder::push`] ignores it.
    pub offset: i64,
    /// Since the Unix epoch.
    pub time_ms: i64,
    /// Null differs from empty.
    pub key: Option<&'a [u8]>,
    /// Null differs from empty.
    pub value: Option<&'a [u8]>,
    /// As [`encode_headers`] returns them, or empty for none.
    pub headers: &'a [u8],
}

/// Encodes the headers of a record.
pub fn encode_headers<'a>(headers: impl ExactSizeIterator<Item = (&'a str, Option<&'a [u8]>)>) -> Vec<u8> {
    let mut writer = Writer::default();
    writer.varint(headers.len() as i64);
    for (name, value) in headers {
        writer.varint_bytes(Some(name.as_bytes())).varint_bytes(value);
    }
    writer.bytes
}

/// Visits the headers of a record; `None` if they are malformed.
#[inline]
pub fn for_each_header<'a>(headers: &'a [u8], mut visit: impl FnMut(&'a str, Option<&'a [u8]>)) -> Option<()> {
    let mut reader = Reader::new(headers);
    for _ in 0..u32::try_from(reader.when(!headers.is_empty(), Reader::varint)?).ok()? {
        visit(str::from_utf8(reader.varint_bytes()??).ok()?, reader.varint_bytes()?);
    }
    reader.rest.is_empty().then_some(())
}

#[derive(Clone, Copy)]
pub(crate) struct Batch<'a> {
    pub header: Header,
    pub body: &'a [u8],
}

fn malformed() -> Error {
    Code::InvalidRecord.because("the records of the batch are malformed, or do not match its header")
}

impl<'a> Batch<'a> {
    /// The batch at the start of the bytes, if it is complete.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let header = Header::parse(bytes)?;
        Some(Self { header, body: bytes.get(HEADER_BYTES..header.length())? })
    }

    pub(crate) fn is_intact(&self) -> bool {
        self.header.checksum(self.body) == self.header.get(17)
    }

    /// Checks everything about a producer's batch, since one bad batch would stop every consumer. Also returns the
    /// newest time of its records, which some producers leave out of the header.
    pub(crate) fn validate(bytes: &'a [u8], plain_bytes_max: usize) -> Result<(Self, i64)> {
        ensure!(bytes.get(16) == Some(&2), InvalidRecord, "expected a record batch of format 2 (Kafka 0.11 or later)");
        let batch = Self::parse(bytes)
            .filter(Self::is_intact)
            .ok_or_else(|| Code::CorruptMessage.because("the batch has a wrong length or checksum"))?;
        let (header, producer) = (&batch.header, batch.header.producer());
        ensure!(header.length() == bytes.len(), InvalidRecord, "expected one batch for each partition");
        ensure!(
            header.attributes() & !CODEC == 0,
            InvalidRecord,
            "transactional, control and append-time batches cannot be produced"
        );
        ensure!(
            producer.id < 0 || producer.sequence >= 0,
            InvalidRecord,
            "the batch has a producer id but no sequence"
        );
        let (base_offset, mut count, mut newest_ms, mut is_valid) = (header.base_offset(), 0, -1, true);
        batch.walk(&batch.plain(plain_bytes_max)?, |record| {
            is_valid &= record.offset.wrapping_sub(base_offset) == count
                && for_each_header(record.headers, |_, _| ()).is_some();
            (count, newest_ms) = (count + 1, record.time_ms.max(newest_ms));
        })?;
        (is_valid && count == header.count() && count == header.span())
            .then_some((batch, newest_ms))
            .ok_or_else(malformed)
    }

    pub(crate) fn plain(&self, limit: usize) -> Result<Cow<'a, [u8]>> {
        self.header.compression()?.decompress(self.body, limit)
    }

    pub(crate) fn walk<'p>(&self, plain: &'p [u8], mut visit: impl FnMut(Record<'p>)) -> Result<()> {
        let (base_offset, base_time_ms) = (self.header.base_offset(), i64::from_be_bytes(self.header.get(27)));
        let append_time_ms = self.header.append_time_ms();
        let parse = |records: &mut Reader<'p>| {
            let mut fields = Reader::new(records.varint_bytes()??.get(1..)?);
            Some(Record {
                time_ms: append_time_ms.unwrap_or(base_time_ms.wrapping_add(fields.varint()?)),
                offset: base_offset.wrapping_add(fields.varint()?),
                key: fields.varint_bytes()?,
                value: fields.varint_bytes()?,
                headers: match fields.rest {
                    [] => return None,
                    [0] => &[],
                    headers => headers,
                },
            })
        };
        let mut records = Reader::new(plain);
        while !records.rest.is_empty() {
            visit(parse(&mut records).ok_or_else(malformed)?);
        }
        Ok(())
    }
}

/// Visits the records of fetched batches from `offset` on, and returns the offset to fetch next. It stops early after
/// [`BATCH_BYTES_MAX`] decompressed bytes.
pub fn for_each_record(mut batches: &[u8], mut offset: i64, mut visit: impl FnMut(Record<'_>)) -> Result<i64> {
    let mut plain_bytes = 0;
    while let Some(batch) = Batch::parse(batches).filter(|_| plain_bytes < BATCH_BYTES_MAX) {
        if !batch.header.is_control() {
            let plain = batch.plain(BATCH_BYTES_MAX)?;
            plain_bytes += plain.len();
            batch.walk(&plain, |record| {
                if record.offset >= offset {
                    visit(record);
                }
            })?;
        }
        offset = offset.max(batch.header.end_offset());
        batches = &batches[batch.header.length()..];
    }
    Ok(offset)
}

/// Collects records into a batch.
#[derive(Default)]
pub struct BatchBuilder {
    records: Vec<u8>,
    count: i32,
    span: i32,
    base_time_ms: i64,
    max_time_ms: i64,
}

impl BatchBuilder {
    /// How many records it holds.
    pub fn count(&self) -> usize {
        self.count as usize
    }

    /// The size of the batch before compression.
    pub fn length(&self) -> usize {
        HEADER_BYTES + self.records.len()
    }

    /// Adds a record.
    #[inline]
    pub fn push(&mut self, record: &Record<'_>) {
        if self.count == 0 {
            (self.base_time_ms, self.max_time_ms) = (record.time_ms, record.time_ms);
        }
        let (time_delta, offset_delta) = (record.time_ms.wrapping_sub(self.base_time_ms), self.span.into());
        let sized = |field: Option<&[u8]>| field.map_or(1, |bytes| varint_length(bytes.len() as i64) + bytes.len());
        let length = 1
            + varint_length(time_delta)
            + varint_length(offset_delta)
            + sized(record.key)
            + sized(record.value)
            + record.headers.len().max(1);
        // Zeroed in one step, which also writes the attributes and an empty list of headers.
        let start = self.records.len();
        self.records.resize(start + varint_length(length as i64) + length, 0);
        let mut rest = put_varint(&mut self.records[start..], length as i64);
        rest = put_varint(put_varint(&mut rest[1..], time_delta), offset_delta);
        rest = put_varint_bytes(put_varint_bytes(rest, record.key), record.value);
        if !record.headers.is_empty() {
            rest.copy_from_slice(record.headers);
        }
        (self.count, self.span, self.max_time_ms) =
            (self.count + 1, self.span + 1, self.max_time_ms.max(record.time_ms));
    }

    /// Leaves offsets unused.
    pub(crate) fn skip(&mut self, offsets: i32) {
        self.span += offsets;
    }

    /// Removes the records and keeps the memory.
    pub fn clear(&mut self) {
        self.records.clear();
        (self.count, self.span) = (0, 0);
    }

    /// Encodes the batch.
    pub fn build(&self, compression: Compression, producer: Producer) -> Result<Vec<u8>> {
        self.encode(0, 0, if self.count == 0 { Compression::None } else { compression }, producer)
    }

    fn encode(&self, offset: i64, flags: i16, compression: Compression, producer: Producer) -> Result<Vec<u8>> {
        let mut out = Writer { bytes: Vec::with_capacity(self.length()), is_flexible: false };
        out.i64(offset).i32(0).i32(0).i8(2).u32(0).i16(flags | compression as i16).i32(self.span - 1);
        out.i64(self.base_time_ms).i64(self.max_time_ms);
        out.i64(producer.id).i16(producer.epoch).i32(producer.sequence).i32(self.count);
        let mut bytes = out.bytes;
        compression.compress(&self.records, &mut bytes)?;
        let (length, checksum) = (bytes.len() as u32 - 12, crc32c::crc32c(&bytes[CHECKED_FROM..]));
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        bytes[17..CHECKED_FROM].copy_from_slice(&checksum.to_be_bytes());
        Ok(bytes)
    }
}

/// A batch that stands for lost offsets. It is a transaction's commit marker, which every client steps over.
pub(crate) fn gap_marker(from: i64, to: i64) -> Result<Vec<u8>> {
    let mut builder = BatchBuilder::default();
    builder.skip((to - from).min(i32::MAX.into()) as i32 - 1);
    builder.push(&Record { time_ms: -1, key: Some(&[0, 0, 0, 1]), value: Some(&[0; 6]), ..Record::default() });
    builder.encode(from, CONTROL | TRANSACTIONAL, Compression::None, Producer { id: 0, epoch: 0, sequence: -1 })
}
