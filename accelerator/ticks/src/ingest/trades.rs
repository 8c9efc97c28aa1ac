//! The lane of a ticker's trades. It continues the ids of `ingestors/feeds/engine/trades.py`.

use super::BySymbol;
use super::log_batch::{MESSAGES_MAX, RECORDS_MAX, frame};
use super::outlet::{Outlet, Positions, Read, RingRecords};
use crate::exchanges::{Fields, TradeDialect};
use crate::json::scaled;
use crate::message::Tick;
use crate::{DECIMALS_MAX, RECORD_BATCH, TICK_HEAD};

const TOPIC: (&[u8], u8) = (b"|tick", TICK_HEAD[1]);
const TICK_BATCH: u8 = 3;
/// Trades of one time that a lane tells apart by their ids. Python takes the rest.
const LEVEL_TRADES_MAX: usize = 256;

/// What one unit of a contract's amount is.
#[derive(Clone, Copy)]
pub struct ContractSize {
    /// Its units and decimals.
    pub size: (i64, u8),
    /// Whether it is in the quote asset.
    pub is_inverse: bool,
}

/// Which trade may come next.
pub struct TradeStart {
    /// The fewest decimals of prices and of amounts.
    pub decimals: (u8, u8),
    /// The next trade id, or local number.
    pub number: i64,
    /// For local numbers: no trade that Python has seen is later than this.
    pub seen_until_ns: Option<i64>,
    /// `None` if amounts are in the base asset.
    pub contract: Option<ContractSize>,
}

/// A log record of consecutive trades.
pub struct LogRecord {
    /// The record's value.
    pub value: Vec<u8>,
    /// Id and time of the first trade.
    pub first: (i64, i64),
    /// Id and time of the last trade.
    pub last: (i64, i64),
    /// The highest trade time.
    pub newest_ns: i64,
    /// When the last trade arrived.
    pub received_ns: i64,
}

/// An open lane.
pub struct TradeLane {
    outlet: Outlet,
    next: TradeStart,
    pending: Vec<Tick>,
    /// For local numbers: the exchange's id of each pending trade.
    ids: Vec<Box<[u8]>>,
}

pub(super) fn take(
    dialect: &TradeDialect,
    lanes: &mut BySymbol<TradeLane>,
    message: &[u8],
    read: &Read,
    positions: &dyn Positions,
    out: &mut RingRecords,
) -> Option<i64> {
    let mut lanes = Some(lanes);
    let mut found = None;
    let mut count = None;
    let parsed = dialect.parse(message, |fields| {
        if let Some(lanes) = lanes.take() {
            found = lanes.get_mut(fields.symbol).map(|lane| (lane.pending.len(), lane, fields.symbol));
        }
        let (before, lane, symbol) = found.as_mut()?;
        if fields.symbol != *symbol || *before >= RECORDS_MAX * MESSAGES_MAX || !lane.outlet.admits(read) {
            return None;
        }
        let index = lane.pending.len() - *before;
        if index == 0 && fields.is_counted {
            count = Some(positions.get(&lane.outlet.ticker)?);
        }
        if let Some(count) = &mut count {
            *count = count.checked_add(1).filter(|next| fields.sequence == Some(*next))?;
        }
        lane.push(&fields, index, read)
    });
    let (before, lane, _) = found?;
    if parsed.is_none() {
        lane.pending.truncate(before);
        lane.ids.truncate(before);
        return None;
    }
    if let Some(count) = count {
        positions.set(&lane.outlet.ticker, count);
    }
    Some(lane.publish(before, read, out))
}

impl TradeLane {
    /// Opens it.
    pub fn new(outlet: Outlet, next: TradeStart) -> Self {
        Self { outlet, next, pending: Vec::new(), ids: Vec::new() }
    }

    /// The exchange's ids of the trades that [`Self::drain`] will return, if they have local numbers.
    pub fn ids(&self) -> &[Box<[u8]>] {
        &self.ids
    }

    /// Returns the trades that it has accepted since the last call: in batches, or as one record each.
    pub fn drain(&mut self, is_batched: bool) -> Vec<LogRecord> {
        let step = if is_batched { MESSAGES_MAX } else { 1 };
        let record = |(at, ticks): (usize, &[Tick])| {
            let first = &ticks[0];
            let last = &ticks[ticks.len() - 1];
            LogRecord {
                value: self.encode(at * step, ticks, is_batched),
                first: (first.number, first.time_ns),
                last: (last.number, last.time_ns),
                newest_ns: ticks.iter().map(|tick| tick.time_ns).fold(0, i64::max),
                received_ns: last.received_ns,
            }
        };
        let records = self.pending.chunks(step).enumerate().map(record).collect();
        if let (Some(seen_until_ns), Some(last)) = (&mut self.next.seen_until_ns, self.pending.last()) {
            *seen_until_ns = last.time_ns;
        }
        self.pending.clear();
        self.ids.clear();
        records
    }

    pub(super) fn undrained(&self) -> Option<&str> {
        (!self.pending.is_empty() && !self.outlet.is_steady).then_some(&self.outlet.ticker)
    }

    pub(super) fn steady(&self) -> Option<&str> {
        (!self.pending.is_empty() && self.outlet.is_steady).then_some(&self.outlet.ticker)
    }

    /// Trades with local numbers never count: their feed finds its place on a new connection by the repeats.
    pub(super) fn has_passed(&self, fields: &Fields<'_>) -> bool {
        self.next.seen_until_ns.is_none() && fields.number.is_some_and(|number| number < self.next.number - 1)
    }

    /// Adds a message's trade of this index, which counts once the whole message is read.
    fn push(&mut self, fields: &Fields<'_>, index: usize, read: &Read) -> Option<()> {
        let number = self.next.number + index as i64;
        let time_ns = fields.time_ns?;
        let is_next = match self.next.seen_until_ns {
            // The rows of a tick batch have no room for the flag of a block trade.
            None => fields.number == Some(number) && fields.is_block != Some(true),
            Some(seen_until_ns) => time_ns > seen_until_ns && self.is_new(fields.id, time_ns),
        };
        if !is_next {
            return None;
        }
        let price = scaled(fields.price, self.next.decimals.0)?;
        let amount = scaled(fields.amount, self.next.decimals.1)?;
        self.pending.push(Tick {
            number,
            time_ns,
            price,
            amount,
            quote: self.quote(price, amount)?,
            taker_buy: fields.taker_buy?,
            sequence: fields.sequence,
            is_block: fields.is_block,
            received_ns: read.received_ns,
            epoch: self.outlet.epoch,
            topic_sequence: self.outlet.sequence + index as u64,
            published_ns: read.published_ns,
        });
        if self.next.seen_until_ns.is_some() {
            self.ids.push(fields.id.into());
        }
        Some(())
    }

    /// A repeated trade has the time of its original, so only the ids of the newest time can recur.
    fn is_new(&self, id: &[u8], time_ns: i64) -> bool {
        let earlier = self.pending.iter().zip(&self.ids).rev();
        let mut level = earlier.take_while(|(tick, _)| tick.time_ns >= time_ns).enumerate();
        !id.is_empty()
            && level.all(|(at, (tick, seen))| at < LEVEL_TRADES_MAX && tick.time_ns == time_ns && **seen != *id)
    }

    /// Returns a trade's quote amount; `None` for that of a contract which has to be rounded.
    fn quote(&self, price: (i64, u8), amount: (i64, u8)) -> Option<(Option<i64>, u8)> {
        let Some(ContractSize { size, is_inverse }) = self.next.contract else {
            return Some((price.0.checked_mul(amount.0), price.1 + amount.1));
        };
        let factor = if is_inverse { (1, 0) } else { price };
        let units = amount.0.checked_mul(size.0)?.checked_mul(factor.0)?;
        let decimals = u32::from(amount.1) + u32::from(size.1) + u32::from(factor.1);
        (decimals <= DECIMALS_MAX).then_some((Some(units), decimals as u8))
    }

    /// Publishes the pending trades from an index on, and returns the last one's time.
    fn publish(&mut self, start: usize, read: &Read, out: &mut RingRecords) -> i64 {
        for (at, tick) in self.pending.iter().enumerate().skip(start) {
            let id = self.ids.get(at).map_or(&[][..], AsRef::as_ref);
            self.outlet.publish(TOPIC, read, out, |outlet, out| tick.encode(outlet.ticker.as_bytes(), id, out));
            self.next.number += 1;
        }
        self.pending.last().map_or(0, |tick| tick.time_ns)
    }

    /// Returns the log record of the pending trades from `start` on.
    fn encode(&self, start: usize, ticks: &[Tick], is_batched: bool) -> Vec<u8> {
        let mut value = Vec::with_capacity(80 * (ticks.len() + 1));
        let message = |at: usize, out: &mut Vec<u8>| {
            let id = self.ids.get(start + at).map_or(&[][..], AsRef::as_ref);
            ticks[at].encode(self.outlet.ticker.as_bytes(), id, out);
        };
        if !is_batched {
            value.extend(TICK_HEAD);
            message(0, &mut value);
        } else if self.next.contract.is_none() && self.ids.is_empty() {
            value.extend([TICK_BATCH, TICK_HEAD[1]]);
            value.extend(self.outlet.epoch.to_le_bytes());
            for tick in ticks {
                tick.encode_row(&mut value);
            }
        } else {
            // The rows of a tick batch have no room for an id or a quote amount.
            value.extend([RECORD_BATCH, TICK_HEAD[1]]);
            let mut body = Vec::new();
            for at in 0..ticks.len() {
                body.clear();
                message(at, &mut body);
                frame(&body, &mut value);
            }
        }
        value
    }
}
