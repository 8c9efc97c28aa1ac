//! A live `Tick` of `market.proto`, with the fields that ingestors set.

use super::DECIMALS_MAX;
use super::json::integer;
use super::wire::{implicit, put_digits, put_numbers, put_stamp, put_text, short_field};
use relay_accel_codec::market::protobuf::{DELIMITED, Reader, VARINT};

/// Everything but the ticker. Decimal numbers are units and decimals.
#[derive(Clone, Copy, Default)]
pub(super) struct Tick {
    pub(super) number: i64,
    pub(super) time_ns: i64,
    pub(super) price: (i64, u8),
    pub(super) amount: (i64, u8),
    pub(super) quote: (Option<i64>, u8),
    pub(super) taker_buy: bool,
    pub(super) sequence: Option<i64>,
    pub(super) is_block: Option<bool>,
    pub(super) received_ns: i64,
    pub(super) epoch: u64,
    pub(super) topic_sequence: u64,
    pub(super) published_ns: i64,
}

impl Tick {
    /// Appends the same bytes as Python: fields in order, then the stamp.
    pub(super) fn encode(&self, ticker: &[u8], exchange_id: &[u8], out: &mut Vec<u8>) {
        short_field(1, out, |out| put_digits(self.number as u64, out));
        put_text(2, ticker, out);
        let trade = [
            (3, implicit(self.time_ns)),
            (4, implicit(self.price.0)),
            (5, implicit(self.amount.0)),
            (6, self.quote.0),
            (7, implicit(self.taker_buy)),
            (9, self.sequence),
        ];
        put_numbers(trade, out);
        if let Some(is_block) = self.is_block {
            short_field(10, out, |out| put_numbers([(2, implicit(is_block))], out));
        }
        let rest = [
            (11, implicit(self.received_ns)),
            (12, implicit(self.price.1)),
            (13, implicit(self.amount.1)),
            (16, self.quote.0.map(|_| self.quote.1.into())),
        ];
        put_numbers(rest, out);
        put_text(17, exchange_id, out);
        put_stamp(self.epoch, self.topic_sequence, self.published_ns, out);
    }

    /// Appends its row of a tick batch (`proto/spec/0030-tick-batches.md`).
    pub(super) fn encode_row(&self, out: &mut Vec<u8>) {
        let Self { number, time_ns, price, amount, received_ns, published_ns, .. } = *self;
        let sequences = [self.topic_sequence as i64, self.sequence.unwrap_or(-1)];
        for word in [number, time_ns, price.0, amount.0, received_ns, published_ns].into_iter().chain(sequences) {
            out.extend_from_slice(&word.to_le_bytes());
        }
        out.extend_from_slice(&[price.1, amount.1, self.taker_buy.into()]);
    }

    /// Returns the tick, its ticker and its trade id; `None` for any other field, a backfill's flag included.
    pub(super) fn decode(body: &[u8]) -> Option<(Self, &str, &[u8])> {
        let (mut reader, mut tick, mut ticker, mut id) = (Reader::new(body), Self::default(), "", None);
        let signed = |reader: &mut Reader<'_>| i64::try_from(reader.varint().ok()?).ok();
        let decimals =
            |reader: &mut Reader<'_>, max: u32| reader.varint().ok().filter(|n| *n <= max.into()).map(|n| n as u8);
        while !reader.is_done() {
            let tag = reader.tag().ok()?;
            match (tag.number(), tag.wire()) {
                (1, DELIMITED) => tick.number = integer(id.insert(reader.delimited().ok()?))?,
                (2, DELIMITED) => ticker = reader.text("ticker").ok()?,
                (3, VARINT) => tick.time_ns = signed(&mut reader)?,
                (4, VARINT) => tick.price.0 = signed(&mut reader)?,
                (5, VARINT) => tick.amount.0 = signed(&mut reader)?,
                (6, VARINT) => tick.quote.0 = Some(signed(&mut reader)?),
                (7, VARINT) => tick.taker_buy = signed(&mut reader)? != 0,
                (9, VARINT) => tick.sequence = Some(signed(&mut reader)?),
                (11, VARINT) => tick.received_ns = signed(&mut reader)?,
                (12, VARINT) => tick.price.1 = decimals(&mut reader, DECIMALS_MAX)?,
                (13, VARINT) => tick.amount.1 = decimals(&mut reader, DECIMALS_MAX)?,
                (15, DELIMITED) => tick.decode_stamp(reader.nested().ok()?)?,
                (16, VARINT) => tick.quote.1 = decimals(&mut reader, 2 * DECIMALS_MAX)?,
                _ => return None,
            }
        }
        Some((tick, ticker, id?))
    }

    pub(super) fn decode_stamp(&mut self, mut reader: Reader<'_>) -> Option<()> {
        while !reader.is_done() {
            let (tag, value) = (reader.tag().ok()?, reader.varint().ok()?);
            match (tag.number(), tag.wire()) {
                (1, VARINT) => self.epoch = value,
                (2, VARINT) => self.topic_sequence = value,
                (3, VARINT) => self.published_ns = value as i64,
                _ => return None,
            }
        }
        Some(())
    }
}
