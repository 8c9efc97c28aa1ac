//! Writes protobuf fields with the same bytes as Python.

use relay_accel_codec::market::protobuf::{DELIMITED, VARINT, put_tag, put_varint};

/// Protobuf omits a zero unless the field is `optional`.
pub(super) fn implicit(value: impl Into<i64>) -> Option<i64> {
    Some(value.into()).filter(|value| *value != 0)
}

#[inline]
pub(super) fn put_numbers<const N: usize>(fields: [(u32, Option<i64>); N], out: &mut Vec<u8>) {
    for (number, value) in fields {
        if let Some(value) = value {
            put_tag(number, VARINT, out);
            put_varint(value as u64, out);
        }
    }
}

/// A delimited field of fewer than 128 bytes.
pub(super) fn short_field(number: u32, out: &mut Vec<u8>, content: impl FnOnce(&mut Vec<u8>)) {
    put_tag(number, DELIMITED, out);
    out.push(0);
    let start = out.len();
    content(out);
    out[start - 1] = (out.len() - start) as u8;
}

pub(super) fn put_digits(value: u64, out: &mut Vec<u8>) {
    if value >= 10 {
        put_digits(value / 10, out);
    }
    out.push(b'0' + (value % 10) as u8);
}

/// A string field, unless it is empty.
pub(super) fn put_text(number: u32, text: &[u8], out: &mut Vec<u8>) {
    if !text.is_empty() {
        put_tag(number, DELIMITED, out);
        put_varint(text.len() as u64, out);
        out.extend_from_slice(text);
    }
}

/// The `PublishStamp`, which is field 15 of every message that has one.
pub(super) fn put_stamp(epoch: u64, sequence: u64, published_ns: i64, out: &mut Vec<u8>) {
    let stamp = [(1, epoch as i64), (2, sequence as i64), (3, published_ns)];
    short_field(15, out, |out| put_numbers(stamp.map(|(number, value)| (number, implicit(value))), out));
}
