//! JSON in any order and with white space, but without escapes. Whatever it passes over is valid JSON.

use crate::json::Scanner;

const NESTING_MAX: usize = 8;
const NUMBER_LENGTH_MAX: usize = 64;

/// A string with its quotation marks, a number, `true`, `false` or `null`.
#[derive(Clone, Copy)]
pub(super) struct Scalar<'a>(pub(super) &'a [u8]);

impl<'a> Scalar<'a> {
    pub(super) fn string(self) -> Option<&'a [u8]> {
        if let [b'"', text @ .., _] = self.0 { Some(text) } else { None }
    }

    /// Without quotation marks, if it has them.
    pub(super) fn text(self) -> &'a [u8] {
        self.string().unwrap_or(self.0)
    }
}

impl<'a> Scanner<'a> {
    #[inline]
    pub(super) fn skip_space(&mut self) {
        while let [b' ' | b'\n' | b'\r' | b'\t', rest @ ..] = self.0 {
            self.0 = rest;
        }
    }

    /// Passes over a punctuation mark, if it comes next.
    #[inline]
    pub(super) fn mark(&mut self, mark: u8) -> Option<()> {
        if self.0.first() != Some(&mark) {
            self.skip_space();
        }
        self.expect(&[mark])
    }

    /// Reads what follows an item of a container, and returns whether another item does.
    #[inline]
    pub(super) fn continues(&mut self, closing: u8) -> Option<bool> {
        self.skip_space();
        let (mark, rest) = self.0.split_first()?;
        self.0 = rest;
        (*mark == b',' || *mark == closing).then_some(*mark == b',')
    }

    /// Reads a member's name and its colon.
    #[inline]
    pub(super) fn name(&mut self) -> Option<&'a [u8]> {
        self.skip_space();
        let name = self.text()?;
        self.mark(b':').map(|()| name)
    }

    #[inline]
    pub(super) fn scalar(&mut self) -> Option<Scalar<'a>> {
        self.skip_space();
        let start = self.0;
        match start.first()? {
            b'"' => drop(self.text()?),
            b't' => self.expect(b"true")?,
            b'f' => self.expect(b"false")?,
            b'n' => self.expect(b"null")?,
            _ => self.skip_number()?,
        }
        Some(Scalar(&start[..start.len() - self.0.len()]))
    }

    /// Passes over any value, and returns its text.
    pub(super) fn any(&mut self) -> Option<&'a [u8]> {
        self.skip_space();
        let start = self.0;
        self.skip_nested(NESTING_MAX)?;
        Some(&start[..start.len() - self.0.len()])
    }

    fn skip_nested(&mut self, levels_left: usize) -> Option<()> {
        self.skip_space();
        let closing = match self.0.first()? {
            b'[' => b']',
            b'{' => b'}',
            _ => return self.scalar().map(drop),
        };
        self.0 = &self.0[1..];
        let mut is_open = self.mark(closing).is_none();
        while is_open {
            if closing == b'}' {
                self.name()?;
            }
            self.skip_nested(levels_left.checked_sub(1)?)?;
            is_open = self.continues(closing)?;
        }
        Some(())
    }

    fn skip_number(&mut self) -> Option<()> {
        let length = self.0.len();
        self.0 = self.0.strip_prefix(b"-").unwrap_or(self.0);
        if let [b'0', _, ..] = self.digits()? {
            return None;
        }
        if self.expect(b".").is_some() {
            self.digits()?;
        }
        if let [b'e' | b'E', b'+' | b'-', rest @ ..] | [b'e' | b'E', rest @ ..] = self.0 {
            self.0 = rest;
            self.digits()?;
        }
        (length - self.0.len() <= NUMBER_LENGTH_MAX).then_some(())
    }

    fn digits(&mut self) -> Option<&'a [u8]> {
        Some(self.take_while(|byte| byte.is_ascii_digit())).filter(|digits| !digits.is_empty())
    }
}
