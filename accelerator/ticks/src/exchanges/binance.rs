//! Binance's combined streams, of spot and of USD-M.

use super::{Best, Fields, Update, time_of};
use crate::json::Scanner;

pub(super) fn trade<'a>(json: &mut Scanner<'a>, stream: &[u8], id_key: &[u8]) -> Option<Fields<'a>> {
    let mut fields = Fields::default();
    let mut is_trade = false;
    data(json, |key, json| {
        let value = json.value()?;
        match key {
            b"e" => is_trade = value.text()? == stream,
            b"s" => fields.symbol = value.text()?,
            b"p" => fields.price = value.text()?,
            b"q" => fields.amount = value.text()?,
            b"t" | b"a" => fields.number = (key == id_key).then_some(value.integer()?).or(fields.number),
            b"T" => fields.time_ns = time_of(value.integer()?),
            // Whether the buyer was the maker.
            b"m" => fields.taker_buy = Some(!value.flag()?),
            _ => {}
        }
        Some(())
    })?;
    is_trade.then_some(fields)
}

/// `time_key` names the field with the exchange's time, if there is one.
pub(super) fn quote<'a>(json: &mut Scanner<'a>, time_key: Option<&[u8]>) -> Option<Update<'a, Best<'a>>> {
    let mut quote = Update::<Best<'_>> {
        symbol: b"",
        time_ns: None,
        sequence: None,
        previous: None,
        checksum: None,
        bids: Best::default(),
        asks: Best::default(),
    };
    data(json, |key, json| {
        match key {
            b"s" => quote.symbol = json.text()?,
            b"u" => quote.sequence = Some(json.value()?.integer()?),
            b"b" => quote.bids.0 = json.text()?,
            b"B" => quote.bids.1 = json.text()?,
            b"a" => quote.asks.0 = json.text()?,
            b"A" => quote.asks.1 = json.text()?,
            _ if Some(key) == time_key => quote.time_ns = Some(time_of(json.value()?.integer()?)?),
            _ => json.skip()?,
        }
        Some(())
    })?;
    let is_whole = quote.sequence.is_some() && quote.time_ns.is_some() == time_key.is_some();
    is_whole.then_some(quote)
}

/// A delta of USD-M names the one before; one of spot names its own first update.
pub(super) fn delta<'a, Side>(
    json: &mut Scanner<'a>,
    is_usdm: bool,
    side: impl Fn(&[u8], &mut Scanner<'a>) -> Option<Side>,
) -> Option<Update<'a, Side>> {
    let mut symbol = None;
    let mut time_ns = None;
    let mut sequence = None;
    let mut previous = None;
    let mut bids = None;
    let mut asks = None;
    data(json, |key, json| {
        match (key, is_usdm) {
            (b"s", _) if symbol.is_some() => return None,
            (b"s", _) => symbol = Some(json.text()?),
            (b"E", false) | (b"T", true) => time_ns = Some(time_of(json.value()?.integer()?)?),
            (b"u", _) => sequence = Some(json.value()?.integer()?),
            (b"U", false) => previous = Some(json.value()?.integer()? - 1),
            (b"pu", true) => previous = Some(json.value()?.integer()?),
            (b"b", _) => bids = Some(side(symbol?, json)?),
            (b"a", _) => asks = Some(side(symbol?, json)?),
            _ => json.skip()?,
        }
        Some(())
    })?;
    Some(Update {
        symbol: symbol?,
        time_ns: Some(time_ns?),
        sequence,
        previous,
        checksum: None,
        bids: bids?,
        asks: asks?,
    })
}

/// Reads the members of the event in a stream's wrapper.
fn data<'a>(json: &mut Scanner<'a>, member: impl FnMut(&[u8], &mut Scanner<'a>) -> Option<()>) -> Option<()> {
    json.expect(br#"{"stream":"#)?;
    json.text()?;
    json.expect(br#","data":"#)?;
    json.members(member)?;
    json.expect(b"}")
}
