//! Kraken's WebSocket, version 2.

use super::{Fields, is_buy};
use crate::json::{Scanner, iso_time};

pub(super) fn trades<'a>(json: &mut Scanner<'a>, mut take: impl FnMut(Fields<'a>) -> Option<()>) -> Option<()> {
    json.expect(br#"{"channel":"trade","type":"update","data":"#)?;
    json.items(|json| take(trade(json)?))?;
    json.expect(b"}")
}

fn trade<'a>(json: &mut Scanner<'a>) -> Option<Fields<'a>> {
    let mut fields = Fields::default();
    json.object(|key, value| {
        match key {
            b"symbol" => fields.symbol = value.text()?,
            b"price" => fields.price = value.number()?,
            b"qty" => fields.amount = value.number()?,
            b"trade_id" => fields.number = Some(value.integer()?),
            b"timestamp" => fields.time_ns = iso_time(value.text()?),
            b"side" => fields.taker_buy = is_buy(value.text()?),
            _ => {}
        }
        Some(())
    })?;
    Some(fields)
}
