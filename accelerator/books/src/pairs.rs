//! Reads the most common text, `[["1.5","2"],...]` without spaces, eight digits at a time.
//!
//! Whatever else it meets is left to [`super::scan`], which also names the faults.

use super::LEVELS_MAX;
use super::levels::Level;
use super::scan::{Number, POWERS};

const ONES: u64 = u64::MAX / 255;

/// Returns the levels that are all of `text`; see [`read_pairs`].
pub(super) fn read(text: &[u8], decimals: (u32, u32)) -> Option<Vec<Level>> {
    if text.is_empty() {
        return Some(Vec::new());
    }
    let (levels, rest) = read_pairs(text, decimals)?;
    rest.is_empty().then_some(levels)
}

/// Returns the levels at the start of a text in units of `decimals`, and the text after them.
///
/// Counts may follow a level's amount. `None` for another layout, or a number that needs more decimals.
pub fn read_pairs(text: &[u8], decimals: (u32, u32)) -> Option<(Vec<Level>, &[u8])> {
    if let Some(rest) = text.strip_prefix(b"[]") {
        return Some((Vec::new(), rest));
    }
    let mut rest = text.strip_prefix(b"[[\"")?;
    let mut levels = Vec::with_capacity((text.len() / 16).min(1024));
    while levels.len() < LEVELS_MAX {
        let (price, after) = units(rest, decimals.0 as usize)?;
        let (amount, mut after) = units(after.strip_prefix(b"\",\"")?, decimals.1 as usize)?;
        levels.push((price, amount));
        while let Some(count) = after.strip_prefix(b"\",\"") {
            after = &count[digits(count)?.1..];
        }
        match after.strip_prefix(b"\"],[\"") {
            Some(next) => rest = next,
            None => return Some((levels, after.strip_prefix(b"\"]]")?)),
        }
    }
    None
}

/// Returns the number at the start, which a quotation mark ends, and the text from that mark on.
#[inline]
fn units(text: &[u8], decimals: usize) -> Option<(i64, &[u8])> {
    short_units(text, decimals).filter(|(_, rest)| rest.starts_with(b"\"")).or_else(|| long_units(text, decimals))
}

/// Coins of a tiny price have amounts and prices of more than eight digits.
#[cold]
fn long_units(text: &[u8], decimals: usize) -> Option<(i64, &[u8])> {
    let (number, rest) = text.split_at(text.iter().position(|byte| *byte == b'"')?);
    let number = Number::parse(number).ok().filter(|number| number.decimals() as usize <= decimals)?;
    Some((number.units(decimals as u32).ok()?, rest))
}

/// Returns the number at the start, of up to eight digits on either side of the point, and the text after it.
///
/// The number is in units of `decimals`; `None` if it needs more.
#[inline]
pub fn short_units(text: &[u8], decimals: usize) -> Option<(i64, &[u8])> {
    let (whole, count) = digits(text)?;
    let units = value(whole << (64 - 8 * count)).checked_mul(*POWERS.get(decimals)?)?;
    let [b'.', rest @ ..] = &text[count..] else { return Some((units, &text[count..])) };
    let (fraction, count) = digits(rest)?;
    let fraction = match decimals {
        0 => (fraction == 0).then_some(0)?,
        1..8 => (fraction >> (8 * decimals) == 0).then_some(value(fraction << (64 - 8 * decimals)))?,
        _ => value(fraction) * POWERS[decimals - 8],
    };
    Some((units.checked_add(fraction)?, &rest[count..]))
}

/// Returns the one to eight digits at the start, one in each byte from the lowest, and their count.
#[inline]
fn digits(text: &[u8]) -> Option<(u64, usize)> {
    let bytes = text.first_chunk().copied().unwrap_or_else(|| std::array::from_fn(|at| *text.get(at).unwrap_or(&0)));
    let word = u64::from_le_bytes(bytes) ^ (ONES * 0x30);
    // A byte above 9 gets its high bit. A carry only disturbs the bytes after such a one.
    let others = (word.wrapping_add(ONES * 0x76) | word) & (ONES * 0x80);
    let count = others.trailing_zeros() as usize / 8;
    (count > 0).then(|| (word & (u64::MAX >> (64 - 8 * count)), count))
}

/// Returns the number that eight digits make, by joining neighbors three times.
#[inline]
fn value(digits: u64) -> i64 {
    let twos = (digits * 10 + (digits >> 8)) & 0x00FF_00FF_00FF_00FF;
    let fours = (twos * 100 + (twos >> 16)) & 0x0000_FFFF_0000_FFFF;
    (fours.wrapping_mul(10_000).wrapping_add(fours >> 32) & 0xFFFF_FFFF) as i64
}
