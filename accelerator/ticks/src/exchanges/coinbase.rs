//! Coinbase Exchange's feed.

use super::{Fields, is_buy};
use crate::json::{Scanner, iso_time};

pub(super) fn trade<'a>(json: &mut Scanner<'a>) -> Option<Fields<'a>> {
    let (mut fields, mut is_trade) = (Fields::default(), false);
    json.object(|key, value| {
        match key {
            b"type" => is_trade = value.text()? == b"match",
            b"product_id" => fields.symbol = value.text()?,
            b"price" => fields.price = value.text()?,
            b"size" => fields.amount = value.text()?,
            b"trade_id" => fields.number = Some(value.integer()?),
            b"sequence" => fields.sequence = Some(value.integer()?),
            b"time" => fields.time_ns = iso_time(value.text()?),
            // The maker's side.
            b"side" => fields.taker_buy = Some(!is_buy(value.text()?)?),
            b"last_trade_id" | b"message" | b"reason" | b"channels" => return None,
            _ => {}
        }
        Some(())
    })?;
    is_trade.then_some(fields)
}
