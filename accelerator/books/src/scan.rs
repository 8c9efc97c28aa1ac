//! Reads a JSON array of levels in any of the exchanges' layouts.
//!
//! ```text
//! [price, amount, ...]                     pairs
//! ["new"|"change"|"delete", price, amount] triples
//! ["buy"|"sell", price, amount]            rows with a side
//! {"price": ..., "qty": ..., "side": ...}  objects
//! ```

use super::levels::Level;
use super::{Fault, LEVELS_MAX, TOO_MANY, TOO_WIDE, pairs};

const NO_LEVELS: Fault = "expected a JSON array of levels, each with a price and an amount";
const NO_NUMBER: Fault = "expected a price and an amount that are decimal numbers, not below zero";
const NO_SIDE: Fault = "expected each level to have a known side";
const NUMBER_LENGTH_MAX: usize = 64;

pub(super) const POWERS: [i64; 19] = {
    let (mut powers, mut at) = ([1; 19], 1);
    while at < 19 {
        powers[at] = powers[at - 1] * 10;
        at += 1;
    }
    powers
};

/// `digits * 10^exponent`, without trailing zeros.
#[derive(Clone, Copy, Default)]
pub struct Number {
    digits: i64,
    exponent: i32,
}

impl Number {
    /// The fewest decimals at which it is exact.
    pub fn decimals(self) -> u32 {
        (-self.exponent).max(0) as u32
    }

    /// Returns it in units of `decimals`.
    ///
    /// # Errors
    /// It needs more decimals, or does not fit 64 bits.
    pub fn units(self, decimals: u32) -> Result<i64, Fault> {
        let power = POWERS.get((self.exponent + decimals as i32) as usize);
        power.and_then(|power| self.digits.checked_mul(*power)).ok_or(TOO_WIDE)
    }

    /// Reads a number that may have an exponent.
    ///
    /// # Errors
    /// The text is no number from 0 up, or its digits do not fit 64 bits.
    pub fn parse(text: &[u8]) -> Result<Self, Fault> {
        if text.len() > NUMBER_LENGTH_MAX || !text.first().is_some_and(u8::is_ascii_digit) {
            return Err(NO_NUMBER);
        }
        let (mut digits, mut zeros, mut point, mut end) = (0i64, 0, None, text.len());
        for (at, byte) in text.iter().enumerate() {
            match byte {
                b'0' => zeros += 1,
                b'1'..=b'9' => {
                    let shifted =
                        if digits == 0 { Some(0) } else { POWERS.get(zeros + 1).and_then(|n| digits.checked_mul(*n)) };
                    digits = shifted.and_then(|n| n.checked_add((byte - b'0').into())).ok_or(TOO_WIDE)?;
                    zeros = 0;
                }
                b'.' if point.is_none() => point = Some(at + 1),
                b'e' | b'E' => {
                    end = at;
                    break;
                }
                _ => return Err(NO_NUMBER),
            }
        }
        if point == Some(end) {
            return Err(NO_NUMBER);
        }
        let (sign, power) = match &text[end..] {
            [] => (1, &b"0"[..]),
            [_, b'-', power @ ..] => (-1, power),
            [_, b'+', power @ ..] | [_, power @ ..] => (1, power),
        };
        if !(1..=2).contains(&power.len()) || !power.iter().all(u8::is_ascii_digit) {
            return Err(NO_NUMBER);
        }
        let power = sign * power.iter().fold(0, |sum, digit| sum * 10 + i32::from(digit - b'0'));
        let exponent = zeros as i32 - (end - point.unwrap_or(end)) as i32 + power;
        Ok(Self { digits, exponent: if digits == 0 { 0 } else { exponent } })
    }
}

/// Prices and amounts in the order of the message: bids, then asks.
pub(super) type Scanned = [Vec<(Number, Number)>; 2];

/// Returns the levels that are all of `text`, in units of `decimals`.
///
/// `None` if one cannot be read, needs more decimals, or names the other side.
pub fn read_side(text: &[u8], side: usize, decimals: (u32, u32)) -> Option<Vec<Level>> {
    pairs::read(text, decimals).or_else(|| {
        let mut scanned = Scanned::default();
        scan(text, Some(side), &mut scanned).ok().filter(|()| scanned[1 - side].is_empty())?;
        in_units(&scanned[side], decimals)
    })
}

/// Returns the bids and the asks of a list in which each level names its side. `None` as for [`read_side`].
pub fn read_changes(text: &[u8], decimals: (u32, u32)) -> Option<[Vec<Level>; 2]> {
    let mut scanned = Scanned::default();
    scan(text, None, &mut scanned).ok()?;
    Some([in_units(&scanned[0], decimals)?, in_units(&scanned[1], decimals)?])
}

fn in_units(levels: &[(Number, Number)], decimals: (u32, u32)) -> Option<Vec<Level>> {
    levels.iter().map(|(price, amount)| price.units(decimals.0).ok().zip(amount.units(decimals.1).ok())).collect()
}

/// Appends the levels of `text`. Those that name no side belong to `side`.
pub(super) fn scan(text: &[u8], side: Option<usize>, out: &mut Scanned) -> Result<(), Fault> {
    let mut scanner = Scanner(text);
    if text.is_empty() {
        return Ok(());
    }
    scanner.expect(b'[')?;
    let mut is_open = !scanner.takes(b']');
    while is_open {
        let (named, price, amount) = if scanner.takes(b'[') { scanner.row()? } else { scanner.object()? };
        let levels = &mut out[named.or(side).ok_or(NO_SIDE)?];
        if levels.len() == LEVELS_MAX {
            return Err(TOO_MANY);
        }
        levels.push((price, amount));
        is_open = scanner.continues(b']')?;
    }
    if scanner.0.trim_ascii_start().is_empty() { Ok(()) } else { Err(NO_LEVELS) }
}

fn side_of(word: &[u8]) -> Result<usize, Fault> {
    match word {
        b"buy" | b"bid" => Ok(0),
        b"sell" | b"ask" | b"offer" => Ok(1),
        _ => Err(NO_SIDE),
    }
}

type Row = (Option<usize>, Number, Number);

/// The unread rest of the text.
struct Scanner<'a>(&'a [u8]);

impl<'a> Scanner<'a> {
    #[inline]
    fn takes(&mut self, byte: u8) -> bool {
        if self.0.first() != Some(&byte) {
            self.0 = self.0.trim_ascii_start();
            if self.0.first() != Some(&byte) {
                return false;
            }
        }
        self.0 = &self.0[1..];
        true
    }

    #[inline]
    fn expect(&mut self, byte: u8) -> Result<(), Fault> {
        if self.takes(byte) { Ok(()) } else { Err(NO_LEVELS) }
    }

    #[inline]
    fn continues(&mut self, closing: u8) -> Result<bool, Fault> {
        if self.takes(b',') { Ok(true) } else { self.expect(closing).map(|()| false) }
    }

    /// A string without escapes, or a bare number or word.
    #[inline]
    fn scalar(&mut self) -> Result<&'a [u8], Fault> {
        let is_quoted = self.takes(b'"');
        let length = if is_quoted {
            self.0.iter().position(|byte| matches!(byte, b'"' | b'\\'))
        } else {
            let length = self.0.iter().position(|byte| !byte.is_ascii_alphanumeric() && !b"+-.".contains(byte));
            length.filter(|length| *length > 0)
        };
        let value;
        (value, self.0) = self.0.split_at(length.ok_or(NO_LEVELS)?);
        if is_quoted {
            self.expect(b'"')?;
        }
        Ok(value)
    }

    fn row(&mut self) -> Result<Row, Fault> {
        let (mut word, mut price) = (None, self.scalar()?);
        if price.first().is_some_and(u8::is_ascii_alphabetic) {
            self.expect(b',')?;
            (word, price) = (Some(price), self.scalar()?);
        }
        self.expect(b',')?;
        let (price, amount) = (Number::parse(price)?, Number::parse(self.scalar()?)?);
        while self.continues(b']')? {
            self.scalar()?;
        }
        match word {
            None | Some(b"new" | b"change") => Ok((None, price, amount)),
            Some(b"delete") => Ok((None, price, Number::default())),
            Some(word) => Ok((Some(side_of(word)?), price, amount)),
        }
    }

    fn object(&mut self) -> Result<Row, Fault> {
        self.expect(b'{')?;
        let (mut side, mut price, mut amount) = (None, None, None);
        loop {
            let key = self.scalar()?;
            self.expect(b':')?;
            let value = Some(self.scalar()?);
            match key {
                b"price" | b"px" | b"price_level" | b"p" => price = value,
                b"qty" | b"sz" | b"new_quantity" | b"amount" | b"s" | b"size" => amount = value,
                b"side" => side = value,
                _ => {}
            }
            if !self.continues(b'}')? {
                let (price, amount) = price.zip(amount).ok_or(NO_LEVELS)?;
                return Ok((side.map(side_of).transpose()?, Number::parse(price)?, Number::parse(amount)?));
            }
        }
    }
}
