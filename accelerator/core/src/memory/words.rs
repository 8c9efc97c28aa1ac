//! Copies between private bytes and shared words. Every access is one relaxed atomic word.
//!
//! Order comes from the positions around them: a producer's release store follows, a consumer's acquire load precedes.

#![allow(clippy::inline_always, reason = "a call is a quarter of the time for a short message")]

use std::cell::Cell;
use std::mem::MaybeUninit;

use crate::sync::{AtomicU64, Ordering};

/// Bytes of one word.
pub(crate) const WORD: usize = 8;

/// Words that are copied without a look at the lengths in between: a message of 64 bytes.
const BLOCK: usize = 8;

/// Calls `copy` for each value and the word at its index. The last block overlaps the one before, which is cheaper than a
/// loop over the rest, so `copy` may see a pair twice.
#[inline(always)]
fn each_pair<T>(words: &[AtomicU64], values: &[T], copy: impl Fn(&AtomicU64, &T)) {
    let words = &words[..values.len()];
    let all = |words: &[AtomicU64], values: &[T]| words.iter().zip(values).for_each(|(word, value)| copy(word, value));
    let Some(last) = values.len().checked_sub(BLOCK) else { return all(words, values) };
    let mut at = 0;
    while at < last {
        all(&words[at..][..BLOCK], &values[at..][..BLOCK]);
        at += BLOCK;
    }
    all(&words[last..][..BLOCK], &values[last..][..BLOCK]);
}

/// Stores `bytes` into the words from their beginning; the rest of the last word becomes zero.
///
/// # Panics
/// If `words` is shorter than `bytes`.
#[inline(always)]
pub(crate) fn copy_in(words: &[AtomicU64], bytes: &[u8]) {
    let (values, tail) = bytes.as_chunks::<WORD>();
    each_pair(words, values, |word, value| word.store(u64::from_le_bytes(*value), Ordering::Relaxed));
    if !tail.is_empty() {
        let value = match bytes.last_chunk() {
            Some(last) => u64::from_le_bytes(*last) >> (8 * (WORD - tail.len())),
            None => tail.iter().rfold(0, |value, byte| value << 8 | u64::from(*byte)),
        };
        words[values.len()].store(value, Ordering::Relaxed);
    }
}

/// Stores `bytes` at a byte offset; bytes of the first and last word outside of the range keep their value.
///
/// # Panics
/// If the range lies outside of `words`.
pub(crate) fn copy_in_at(words: &[AtomicU64], offset: usize, bytes: &[u8]) {
    assert!(offset + bytes.len() <= words.len() * WORD, "range outside of the claim");
    if offset.is_multiple_of(WORD) && bytes.len().is_multiple_of(WORD) {
        return copy_in(&words[offset / WORD..], bytes);
    }
    for (at, byte) in (offset..).zip(bytes) {
        let word = &words[at / WORD];
        let shift = (at % WORD) * 8;
        let kept = word.load(Ordering::Relaxed) & !(0xff << shift);
        word.store(kept | u64::from(*byte) << shift, Ordering::Relaxed);
    }
}

/// Loads as many words as `bytes` has room for; the last may be partial.
///
/// # Panics
/// If `words` is shorter than `bytes`.
#[inline]
pub(crate) fn copy_out(words: &[AtomicU64], bytes: &mut [u8]) {
    let words = &words[..bytes.len().div_ceil(WORD)];
    let (values, tail) = bytes.as_chunks_mut::<WORD>();
    if !tail.is_empty() {
        let value = words[words.len() - 1].load(Ordering::Relaxed).to_le_bytes();
        tail.copy_from_slice(&value[..tail.len()]);
    }
    let values = Cell::from_mut(values).as_slice_of_cells();
    each_pair(words, values, |word, value| value.set(word.load(Ordering::Relaxed).to_le_bytes()));
}

/// Appends the beginning of `words`, `length` bytes of it. Nothing is filled with zeros first, as a slice would have to be.
///
/// # Panics
/// If `words` is shorter than `length`.
#[inline(always)]
pub(crate) fn append(bytes: &mut Vec<u8>, words: &[AtomicU64], length: usize) {
    let words = &words[..length.div_ceil(WORD)];
    bytes.reserve(words.len() * WORD);
    let start = bytes.len();
    fill(bytes.spare_capacity_mut(), words);
    // SAFETY: `length` bytes behind `start`, rounded up to whole words, were reserved and written above.
    unsafe { bytes.set_len(start + length) };
}

/// As [`append`] for each of several records, which have one word of header and `length` bytes. Returns their number.
pub(crate) fn append_each(bytes: &mut Vec<u8>, records: &[AtomicU64], length: usize) -> usize {
    let records = records.chunks_exact(1 + length.div_ceil(WORD));
    let (start, count) = (bytes.len(), records.len());
    bytes.reserve(count * length + WORD);
    let spare = bytes.spare_capacity_mut();
    for (number, record) in records.enumerate() {
        fill(&mut spare[number * length..], &record[1..]);
    }
    // SAFETY: each record wrote at least its `length` bytes, behind those of the one before.
    unsafe { bytes.set_len(start + count * length) };
    count
}

/// Loads all `words` into the beginning of `bytes`. Through a buffer on the stack, wide loads would wait for the narrow
/// stores before them.
#[inline(always)]
fn fill(bytes: &mut [MaybeUninit<u8>], words: &[AtomicU64]) {
    let (values, _) = bytes[..words.len() * WORD].as_chunks_mut::<WORD>();
    let values = Cell::from_mut(values).as_slice_of_cells();
    each_pair(words, values, |word, value| value.set(word.load(Ordering::Relaxed).to_le_bytes().map(MaybeUninit::new)));
}

/// Stores zero into every word.
#[inline]
pub(crate) fn zero(words: &[AtomicU64]) {
    for word in words {
        word.store(0, Ordering::Relaxed);
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    fn words(count: usize) -> Vec<AtomicU64> {
        (0..count).map(|_| AtomicU64::new(u64::MAX)).collect()
    }

    #[test]
    fn bytes_come_back_and_the_rest_of_the_last_word_is_zero() {
        let shared = words(3);
        copy_in(&shared, b"hello world");
        let mut back = [1; 16];
        copy_out(&shared, &mut back);
        assert_eq!(&back, b"hello world\0\0\0\0\0");
        assert_eq!(shared[2].load(Ordering::Relaxed), u64::MAX);
    }

    #[test]
    fn every_length_is_stored_exactly_and_touches_no_later_word() {
        for length in 0..=200_usize {
            let (shared, bytes) = (words(26), (1..=length as u8).collect::<Vec<_>>());
            copy_in(&shared, &bytes);
            let stored: Vec<u8> = shared.iter().flat_map(|word| word.load(Ordering::Relaxed).to_le_bytes()).collect();
            let mut expected = bytes;
            expected.resize(length.next_multiple_of(WORD), 0);
            expected.resize(stored.len(), 255);
            assert_eq!(stored, expected);
        }
    }

    #[test]
    fn appending_is_copying_out_behind_what_is_there() {
        let shared: Vec<AtomicU64> = (0..20).map(|n| AtomicU64::new(n * 0x0101_0101_0101_0101)).collect();
        for length in 0..=160 {
            let (mut appended, mut copied) = (b"before".to_vec(), vec![0; length]);
            append(&mut appended, &shared, length);
            copy_out(&shared, &mut copied);
            assert_eq!(appended, [b"before".as_slice(), &copied].concat());
        }
    }

    #[test]
    fn an_unaligned_range_leaves_its_neighbours_alone() {
        let shared = words(2);
        copy_in_at(&shared, 6, b"abcd");
        let mut back = [0; 16];
        copy_out(&shared, &mut back);
        assert_eq!(back[..6], [255; 6]);
        assert_eq!(&back[6..10], b"abcd");
        assert_eq!(back[10..], [255; 6]);
    }

    #[test]
    fn nothing_is_copied_for_no_bytes() {
        copy_in(&words(0), b"");
        copy_out(&words(0), &mut []);
    }
}
