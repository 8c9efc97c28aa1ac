//! The levels of a `BookUpdate`, in fields 6 to 11, and the head of a delta (`proto/spec/0032-order-books.md`).

use relay_accel_codec::market::protobuf::{DELIMITED, Reader, VARINT, put_tag, put_varint};

use super::levels::{Level, Sides};

/// Levels in one message. At up to 19 bytes each, they keep it below 64 KiB.
pub const PART_LEVELS_MAX: usize = 3_000;

/// Returns at least one part. The sides are best first.
pub(super) fn encode(decimals: (u32, u32), sides: &Sides) -> Vec<Vec<u8>> {
    let (mut parts, mut rest) = (Vec::with_capacity(1), sides.each_ref().map(Vec::as_slice));
    loop {
        let mut out = Vec::with_capacity(32 + 8 * (rest[0].len() + rest[1].len()).min(PART_LEVELS_MAX));
        put_part(decimals, &mut rest, &mut out);
        parts.push(out);
        if rest.iter().all(|levels| levels.is_empty()) {
            return parts;
        }
    }
}

/// Returns `start`, then `timestamp`, `received_at`, `sequence` and `number`, then the levels, if they fit one part.
pub(super) fn encode_delta(
    start: &[u8],
    head: [Option<u64>; 4],
    decimals: (u32, u32),
    sides: &Sides,
) -> Option<Vec<u8>> {
    let count = sides[0].len() + sides[1].len();
    (count <= PART_LEVELS_MAX).then(|| {
        let mut out = Vec::with_capacity(start.len() + 80 + 8 * count);
        out.extend_from_slice(start);
        for (number, value) in [3, 4, 5, 18].into_iter().zip(head) {
            if let Some(value) = value {
                put_tag(number, VARINT, &mut out);
                put_varint(value, &mut out);
            }
        }
        put_part(decimals, &mut sides.each_ref().map(Vec::as_slice), &mut out);
        out
    })
}

/// Writes the decimals and takes as many levels as one message holds.
fn put_part(decimals: (u32, u32), rest: &mut [&[Level]; 2], out: &mut Vec<u8>) {
    for (number, value) in [(6, decimals.0), (7, decimals.1)] {
        if value > 0 {
            put_tag(number, VARINT, out);
            put_varint(value.into(), out);
        }
    }
    let mut room = PART_LEVELS_MAX;
    for (number, rest) in [8, 10].into_iter().zip(rest) {
        let levels;
        (levels, *rest) = rest.split_at(rest.len().min(room));
        room -= levels.len();
        let steps = levels.iter().scan(0, |before, level| Some(level.0 - std::mem::replace(before, level.0)));
        put_packed(number, steps.map(|step| ((step << 1) ^ (step >> 63)) as u64), out);
        put_packed(number + 1, levels.iter().map(|level| level.1 as u64), out);
    }
}

fn put_packed(number: u32, values: impl Iterator<Item = u64> + Clone, out: &mut Vec<u8>) {
    let length: u32 = values.clone().map(|value| (value | 1).ilog2() / 7 + 1).sum();
    if length > 0 {
        put_tag(number, DELIMITED, out);
        put_varint(length.into(), out);
        values.for_each(|value| put_varint(value, out));
    }
}

/// Returns the levels of a message with these decimals.
pub(super) fn decode(body: &[u8], decimals: (u32, u32)) -> Option<Sides> {
    let (mut reader, mut found) = (Reader::new(body), [0; 2]);
    let mut fields: [Vec<u64>; 4] = Default::default();
    while !reader.is_done() {
        let tag = reader.tag().ok()?;
        match (tag.number() as usize, tag.wire()) {
            (number @ (6 | 7), VARINT) => found[number - 6] = reader.varint().ok()? as u32,
            (number @ 8..=11, VARINT) => fields[number - 8].push(reader.varint().ok()?),
            (number @ 8..=11, DELIMITED) => {
                let packed = reader.delimited().ok()?;
                fields[number - 8].reserve(packed.len());
                let mut values = Reader::new(packed);
                while !values.is_done() {
                    fields[number - 8].push(values.varint().ok()?);
                }
            }
            _ => reader.skip(tag).ok()?,
        }
    }
    let side = |steps: &[u64], amounts: &[u64]| {
        let (mut price, mut levels) = (0i64, Vec::with_capacity(steps.len()));
        for (step, amount) in steps.iter().zip(amounts) {
            price = price.checked_add((step >> 1) as i64 ^ -((step & 1) as i64)).filter(|price| *price >= 0)?;
            levels.push((price, i64::try_from(*amount).ok()?));
        }
        (steps.len() == amounts.len()).then_some(levels)
    };
    (found == [decimals.0, decimals.1]).then_some([side(&fields[0], &fields[1])?, side(&fields[2], &fields[3])?])
}
