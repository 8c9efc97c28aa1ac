//! OKX's WebSocket, version 5.

use super::{Fields, Update, is_buy, time_of};
use crate::json::{Scanner, Value, integer};

pub(super) fn trades<'a>(json: &mut Scanner<'a>, mut take: impl FnMut(Fields<'a>) -> Option<()>) -> Option<()> {
    let symbol = argument(json, b"trades-all")?;
    json.expect(br#","data":"#)?;
    json.items(|json| {
        let mut fields = Fields { symbol, ..Fields::default() };
        json.object(|key, value| {
            match key {
                b"tradeId" => fields.number = Some(quoted(value)?),
                b"px" => fields.price = value.text()?,
                b"sz" => fields.amount = value.text()?,
                b"side" => fields.taker_buy = is_buy(value.text()?),
                b"ts" => fields.time_ns = time_of(quoted(value)?),
                _ => {}
            }
            Some(())
        })?;
        take(fields)
    })?;
    json.expect(b"}")
}

/// Reads a message with one row. `action` is the text between its argument and its data.
pub(super) fn levels<'a, Side>(
    json: &mut Scanner<'a>,
    channel: &[u8],
    action: &[u8],
    side: impl Fn(&[u8], &mut Scanner<'a>) -> Option<Side>,
) -> Option<Update<'a, Side>> {
    let symbol = argument(json, channel)?;
    json.expect(action)?;
    json.expect(br#","data":["#)?;
    let mut time_ns = None;
    let mut sequence = None;
    let mut previous = None;
    let mut bids = None;
    let mut asks = None;
    json.members(|key, json| {
        match key {
            b"bids" => bids = Some(side(symbol, json)?),
            b"asks" => asks = Some(side(symbol, json)?),
            b"ts" => time_ns = Some(time_of(quoted(json.value()?)?)?),
            b"seqId" => sequence = Some(json.value()?.integer()?),
            b"prevSeqId" => previous = Some(json.value()?.integer()?),
            _ => json.skip()?,
        }
        Some(())
    })?;
    json.expect(b"]}")?;
    Some(Update { symbol, time_ns: Some(time_ns?), sequence: sequence?, previous, bids: bids?, asks: asks? })
}

/// Reads the start of a channel's message, and returns its symbol.
fn argument<'a>(json: &mut Scanner<'a>, channel: &[u8]) -> Option<&'a [u8]> {
    json.expect(br#"{"arg":{"channel":"#)?;
    json.text().filter(|found| *found == channel)?;
    json.expect(br#","instId":"#)?;
    let symbol = json.text()?;
    json.expect(b"}")?;
    Some(symbol)
}

/// A whole number in a string, written as JSON would write it.
fn quoted(value: Value<'_>) -> Option<i64> {
    value.text().filter(|digits| !digits.starts_with(b"0")).and_then(integer)
}
