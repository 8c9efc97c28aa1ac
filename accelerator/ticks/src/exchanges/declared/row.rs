//! The values of one row, and how each is read from its scalar.

use super::node::{Flag, Rule, TimeForm};
use super::tokens::Scalar;
use crate::exchanges::{Best, Fields, TIMES, time_of};
use crate::json::{integer, iso_time};

const ID_LENGTH_MAX: usize = 128;

/// `MessageRow` of `ingestors/exchanges/declared/fields.py`.
#[derive(Default)]
pub(super) struct Row<'a> {
    pub(super) symbol: Option<&'a [u8]>,
    pub(super) time_ns: Option<i64>,
    pub(super) sent_ns: Option<i64>,
    pub(super) sequence: Option<i64>,
    pub(super) previous: Option<i64>,
    pub(super) checksum: Option<u32>,
    pub(super) price: Option<&'a [u8]>,
    pub(super) amount: Option<&'a [u8]>,
    pub(super) is_buy: Option<bool>,
    pub(super) is_snapshot: bool,
    /// The bid and the ask. Missing texts are empty.
    pub(super) best: [Best<'a>; 2],
    is_block: Option<bool>,
    number: Option<i64>,
    id: Option<&'a [u8]>,
}

impl<'a> Row<'a> {
    #[inline]
    pub(super) fn read(&mut self, rule: &Rule, value: Scalar<'a>) -> Option<()> {
        let text = value.text();
        match rule {
            Rule::Constant(json) => (value.0 == &**json).then_some(())?,
            Rule::Symbol(prefix, suffix) => {
                self.symbol = Some(value.string()?.strip_prefix(&**prefix)?.strip_suffix(&**suffix)?);
            }
            Rule::Time(TimeForm::Ticks) => self.time_ns = Some(time_of(whole(text)?)?),
            Rule::Time(TimeForm::Decimal(decimals)) => self.time_ns = Some(decimal_time(text, *decimals)?),
            Rule::Time(TimeForm::Iso) => self.time_ns = Some(iso_time(value.string()?)?),
            Rule::Sent => self.sent_ns = Some(time_of(whole(text)?)?),
            Rule::Flag(flag, yes, _) if value.0 == &**yes => self.set_flag(*flag, true)?,
            Rule::Flag(flag, _, no) if value.0 == &**no => self.set_flag(*flag, false)?,
            Rule::Flag(..) => return None,
            Rule::Price => self.price = Some(text),
            Rule::Amount => self.amount = Some(text),
            // Python's integers have no negative zero.
            Rule::SignedAmount if text == b"-0" => return None,
            Rule::SignedAmount => {
                self.amount = Some(text.strip_prefix(b"-").unwrap_or(text));
                self.is_buy = Some(!text.starts_with(b"-"));
            }
            Rule::TradeNumber => self.number = Some(whole(text)?),
            Rule::TradeId => self.id = Some(value.string().or_else(|| whole(text).map(|_| text))?),
            Rule::CountedTradeId => {
                self.id = Some(text);
                self.set_count(whole(text)?);
            }
            Rule::Sequence => self.sequence = Some(whole(text)?),
            // Some exchanges announce by 0 that their numbers have restarted.
            Rule::Previous => self.previous = Some(whole(text).filter(|previous| *previous > 0)?),
            Rule::First => self.previous = Some(whole(text)? - 1),
            Rule::Counter => self.set_count(whole(text)?),
            Rule::Checksum => self.checksum = Some(whole(value.0)?.try_into().ok()?),
            Rule::BestPrice(side) => self.best[*side].0 = text,
            Rule::BestAmount(side) => self.best[*side].1 = text,
        }
        Some(())
    }

    /// Returns its live trade. `common` has the values around the message's array.
    pub(super) fn trade(&self, common: &Self) -> Option<Fields<'a>> {
        let id = self.id.or(common.id).unwrap_or_default();
        if self.is_snapshot || common.is_snapshot || id.len() > ID_LENGTH_MAX {
            return None;
        }
        Some(Fields {
            symbol: self.symbol.or(common.symbol)?,
            price: self.price.or(common.price)?,
            amount: self.amount.or(common.amount)?,
            number: self.number.or(common.number),
            id,
            time_ns: self.time_ns.or(common.time_ns).or(self.sent_ns).or(common.sent_ns),
            taker_buy: self.is_buy.or(common.is_buy),
            sequence: self.sequence.or(common.sequence),
            is_counted: self.previous.or(common.previous).is_some(),
            is_block: self.is_block.or(common.is_block),
        })
    }

    fn set_flag(&mut self, flag: Flag, is_set: bool) -> Option<()> {
        match flag {
            Flag::Buy => self.is_buy = Some(is_set),
            Flag::Block => self.is_block = Some(is_set),
            Flag::Snapshot => self.is_snapshot = is_set,
            Flag::Wanted => is_set.then_some(())?,
        }
        Some(())
    }

    fn set_count(&mut self, count: i64) {
        self.sequence = Some(count);
        self.previous = Some(count - 1);
    }
}

/// A whole number from 0 up that fits 63 bits, written as JSON would write it.
#[inline]
fn whole(digits: &[u8]) -> Option<i64> {
    match digits {
        [b'0', _, ..] => None,
        [head @ .., last] if head.len() == 18 => integer(head)?.checked_mul(10)?.checked_add(integer(&[*last])?),
        _ => integer(digits),
    }
}

/// Nanoseconds of a time whose unit has so many decimals in nanoseconds. Further digits are cut.
fn decimal_time(text: &[u8], decimals: u32) -> Option<i64> {
    let mut parts = text.splitn(2, |byte| *byte == b'.');
    let units = whole(parts.next()?)?;
    let fraction = parts.next().unwrap_or(b"0");
    let fraction_ns = match decimals.checked_sub(fraction.len() as u32) {
        Some(missing) => integer(fraction)? * 10i64.pow(missing),
        None => integer(fraction)? / 10i64.pow(fraction.len() as u32 - decimals),
    };
    units.checked_mul(10i64.pow(decimals))?.checked_add(fraction_ns).filter(|time_ns| TIMES.contains(time_ns))
}
