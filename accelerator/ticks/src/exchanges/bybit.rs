//! Bybit's WebSocket, version 5.

use super::{Fields, Update, time_of};
use crate::json::Scanner;

const ID_LENGTH_MAX: usize = 128;

/// What a message says beside its data.
struct Head<'a> {
    symbol: &'a [u8],
    kind: &'a [u8],
    /// The matching engine's time if it is sent, else that of the message.
    time: i64,
}

pub(super) fn trades<'a>(json: &mut Scanner<'a>, mut take: impl FnMut(Fields<'a>) -> Option<()>) -> Option<()> {
    message(json, b"publicTrade.", |symbol, json| json.items(|json| take(trade(json, symbol)?))).map(drop)
}

pub(super) fn levels<'a, Side>(
    json: &mut Scanner<'a>,
    topic: &[u8],
    kind: &[u8],
    side: impl Fn(&[u8], &mut Scanner<'a>) -> Option<Side>,
) -> Option<Update<'a, Side>> {
    let mut number = None;
    let mut bids = None;
    let mut asks = None;
    let head = message(json, topic, |symbol, json| {
        json.members(|key, json| {
            match key {
                b"b" => bids = Some(side(symbol, json)?),
                b"a" => asks = Some(side(symbol, json)?),
                b"u" => number = Some(json.value()?.integer()?),
                _ => json.skip()?,
            }
            Some(())
        })
    })?;
    let sequence = number.filter(|_| head.kind == kind)?;
    let time_ns = Some(time_of(head.time)?);
    Some(Update { symbol: head.symbol, time_ns, sequence, previous: Some(sequence - 1), bids: bids?, asks: asks? })
}

fn trade<'a>(json: &mut Scanner<'a>, symbol: &'a [u8]) -> Option<Fields<'a>> {
    let mut fields = Fields { symbol, ..Fields::default() };
    json.object(|key, value| {
        match key {
            b"i" => fields.id = value.text()?,
            b"T" => fields.time_ns = time_of(value.integer()?),
            b"p" => fields.price = value.text()?,
            b"v" => fields.amount = value.text()?,
            b"S" => {
                let side = value.text()?;
                fields.taker_buy = matches!(side, b"Buy" | b"Sell").then(|| side == b"Buy");
            }
            b"seq" => fields.sequence = Some(value.integer()?),
            b"BT" => fields.is_block = Some(value.flag()?),
            _ => {}
        }
        Some(())
    })?;
    (1..=ID_LENGTH_MAX).contains(&fields.id.len()).then_some(fields)
}

/// Reads a message whose topic comes before its data.
fn message<'a>(
    json: &mut Scanner<'a>,
    topic: &[u8],
    data: impl FnOnce(&'a [u8], &mut Scanner<'a>) -> Option<()>,
) -> Option<Head<'a>> {
    let mut data = Some(data);
    let mut symbol = None;
    let mut kind: &[u8] = b"";
    let mut sent = 0;
    let mut matched = 0;
    json.members(|key, json| {
        match key {
            b"topic" if symbol.is_none() => symbol = Some(json.text()?.strip_prefix(topic)?),
            b"type" => kind = json.text()?,
            b"ts" => sent = json.value()?.integer()?,
            b"cts" => matched = json.value()?.integer()?,
            b"data" => data.take()?(symbol?, json)?,
            _ => return None,
        }
        Some(())
    })?;
    let symbol = symbol.filter(|symbol| data.is_none() && !symbol.contains(&b'.'))?;
    Some(Head { symbol, kind, time: if matched > 0 { matched } else { sent } })
}
