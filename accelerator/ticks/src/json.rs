//! The subset of JSON that the exchanges' messages use: no whitespace, escapes or exponents. `None` means "not this subset".

use relay_accel_books::{Level, Number, read_pairs, short_units};

use super::DECIMALS_MAX;

#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Text(&'a [u8]),
    Number(&'a [u8]),
    Flag(bool),
}

impl<'a> Value<'a> {
    pub(super) fn text(self) -> Option<&'a [u8]> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    pub(super) fn number(self) -> Option<&'a [u8]> {
        if let Self::Number(text) = self { Some(text) } else { None }
    }

    pub(super) fn integer(self) -> Option<i64> {
        integer(self.number()?)
    }

    pub(super) fn flag(self) -> Option<bool> {
        if let Self::Flag(flag) = self { Some(flag) } else { None }
    }
}

/// The unread rest of a message.
pub(super) struct Scanner<'a>(pub(super) &'a [u8]);

impl<'a> Scanner<'a> {
    #[inline]
    pub(super) fn expect(&mut self, literal: &[u8]) -> Option<()> {
        self.0 = self.0.strip_prefix(literal)?;
        Some(())
    }

    #[inline]
    pub(super) fn text(&mut self) -> Option<&'a [u8]> {
        self.expect(b"\"")?;
        let start = self.0;
        self.0 = &start[plain_length(start)..];
        if self.0.first().is_some_and(|byte| *byte >= 0x80) {
            std::str::from_utf8(self.take_while(|byte| !matches!(byte, b'"' | b'\\' | ..0x20))).ok()?;
        }
        let text = &start[..start.len() - self.0.len()];
        self.expect(b"\"").map(|()| text)
    }

    /// Reads a list of price levels in units of `decimals`.
    pub(super) fn levels(&mut self, decimals: (u32, u32)) -> Option<Vec<Level>> {
        let (levels, rest) = read_pairs(self.0, decimals)?;
        self.0 = rest;
        Some(levels)
    }

    /// Reads a list that is not empty.
    pub(super) fn items(&mut self, mut item: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.expect(b"[")?;
        loop {
            item(self)?;
            if self.expect(b",").is_none() {
                return self.expect(b"]");
            }
        }
    }

    /// Reads an object whose values are all scalars.
    pub(super) fn object(&mut self, mut field: impl FnMut(&[u8], Value<'a>) -> Option<()>) -> Option<()> {
        self.members(|key, json| field(key, json.value()?))
    }

    /// Reads an object. `member` gets each key, and reads its value.
    pub(super) fn members(&mut self, mut member: impl FnMut(&[u8], &mut Self) -> Option<()>) -> Option<()> {
        self.expect(b"{")?;
        loop {
            let key = self.key()?;
            member(key, self)?;
            if self.expect(b",").is_none() {
                return self.expect(b"}");
            }
        }
    }

    /// Passes over a scalar, which may be a negative number.
    pub(super) fn skip(&mut self) -> Option<()> {
        let is_negative = self.expect(b"-").is_some();
        let value = self.value()?;
        (!is_negative || value.number().is_some()).then_some(())
    }

    /// Reads a scalar that is not negative.
    pub(super) fn value(&mut self) -> Option<Value<'a>> {
        let start = self.0;
        match start {
            [b'"', ..] => self.text().map(Value::Text),
            [b't', ..] => self.expect(b"true").map(|()| Value::Flag(true)),
            [b'f', ..] => self.expect(b"false").map(|()| Value::Flag(false)),
            [b'0', b'0'..=b'9', ..] => None,
            _ => {
                self.take_while(|byte| byte.is_ascii_digit()).first()?;
                if self.expect(b".").is_some() {
                    self.take_while(|byte| byte.is_ascii_digit()).first()?;
                }
                Some(Value::Number(&start[..start.len() - self.0.len()]))
            }
        }
    }

    /// Reads a member's name and its colon. Most names are one letter.
    #[inline]
    fn key(&mut self) -> Option<&'a [u8]> {
        if let [b'"', letter @ (b'A'..=b'Z' | b'a'..=b'z'), b'"', b':', rest @ ..] = self.0 {
            self.0 = rest;
            return Some(std::slice::from_ref(letter));
        }
        let key = self.text()?;
        self.expect(b":").map(|()| key)
    }

    pub(super) fn take_while(&mut self, accept: impl Fn(u8) -> bool) -> &'a [u8] {
        let taken;
        (taken, self.0) = self.0.split_at(self.0.iter().position(|byte| !accept(*byte)).unwrap_or(self.0.len()));
        taken
    }
}

/// Counts the bytes before the first quotation mark, backslash, control character or byte outside ASCII.
#[inline]
fn plain_length(text: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 255;
    let mut length = 0;
    while let Some(bytes) = text[length..].first_chunk() {
        let word = u64::from_le_bytes(*bytes);
        // Each such byte gets its high bit. A borrow only disturbs the bytes after the first of them.
        let equal_to = |byte: u8| (word ^ (ONES * u64::from(byte))).wrapping_sub(ONES);
        let ends = (equal_to(b'"') | equal_to(b'\\') | word.wrapping_sub(ONES * 0x20) | word) & (ONES * 0x80);
        if ends != 0 {
            return length + ends.trailing_zeros() as usize / 8;
        }
        length += 8;
    }
    length + text[length..].iter().take_while(|byte| !matches!(byte, b'"' | b'\\' | ..0x20 | 0x80..)).count()
}

/// One to eighteen digits.
pub(super) fn integer(digits: &[u8]) -> Option<i64> {
    if !(1..=18).contains(&digits.len()) {
        return None;
    }
    digits.iter().try_fold(0, |sum, digit| digit.is_ascii_digit().then(|| sum * 10 + i64::from(digit - b'0')))
}

/// Units and decimals of a positive number: `decimals_min` decimals, or more if it needs them.
pub(super) fn scaled(text: &[u8], decimals_min: u8) -> Option<(i64, u8)> {
    if let Some((units @ 1.., [])) = short_units(text, decimals_min.into()) {
        return Some((units, decimals_min));
    }
    let number = Number::parse(text).ok()?;
    let decimals = Some(number.decimals().max(decimals_min.into())).filter(|decimals| *decimals <= DECIMALS_MAX)?;
    let units = number.units(decimals).ok()?;
    (units > 0).then_some((units, decimals as u8))
}

/// Units of a number from 0 up that needs at most these decimals.
pub(super) fn units_at(text: &[u8], decimals: u32) -> Option<i64> {
    match short_units(text, decimals as usize) {
        Some((units, [])) => Some(units),
        _ => Number::parse(text).ok()?.units(decimals).ok(),
    }
}

/// Nanoseconds of `YYYY-MM-DDThh:mm:ss[.fraction]Z` in this century.
pub(super) fn iso_time(text: &[u8]) -> Option<i64> {
    let (head, rest) = text.strip_suffix(b"Z")?.split_first_chunk::<19>()?;
    if [0, 1, 4, 7, 10, 13, 16].map(|at| head[at]) != *b"20--T::" {
        return None;
    }
    let part = |at: usize, low, high| integer(&head[at..at + 2]).filter(|value| (low..=high).contains(value));
    let (year, month) = (part(2, 0, 99)?, part(5, 1, 12)? as usize - 1);
    let lengths = [31, 28 + i64::from(year % 4 == 0), 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let day = lengths[..month].iter().sum::<i64>() + part(8, 1, lengths[month])? - 1;
    let days = 10_957 + 365 * year + (year + 3) / 4 + day;
    let seconds = ((days * 24 + part(11, 0, 23)?) * 60 + part(14, 0, 59)?) * 60 + part(17, 0, 59)?;
    let nanoseconds = match rest {
        [] => 0,
        [b'.', digits @ ..] if digits.len() <= 9 => integer(digits)? * 10i64.pow(9 - digits.len() as u32),
        _ => return None,
    };
    Some(seconds * 1_000_000_000 + nanoseconds)
}
