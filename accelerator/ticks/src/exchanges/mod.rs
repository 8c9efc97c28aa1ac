//! The exchanges' messages. Each parser accepts a subset of what its protocol in `ingestors/exchanges/` accepts.

mod binance;
mod coinbase;
mod declared;
mod kraken;

use std::ops::RangeInclusive;

use relay_accel_books::Level;

use super::json::Scanner;
pub use declared::{Layout, LayoutNode, Node};

/// 1985 to 2100.
const TIMES: RangeInclusive<i64> = 500_000_000_000_000_000..=4_102_444_800_000_000_000;

/// The messages of one channel of an exchange.
pub enum Dialect {
    /// Of the kind `tick`.
    Trades(TradeDialect),
    /// Of the kind `quote`.
    Quotes(LevelDialect),
    /// Of the kind `book`.
    Books(LevelDialect),
}

/// A kind of trade message.
pub enum TradeDialect {
    /// Binance's combined `@trade` stream.
    Binance,
    /// Binance's combined `@aggTrade` stream.
    BinanceAggregate,
    /// Coinbase Exchange's `matches` channel.
    Coinbase,
    /// Kraken's `trade` channel, version 2.
    Kraken,
    /// A declared exchange's channel.
    Declared(Layout),
}

/// A kind of message with bids and asks.
pub enum LevelDialect {
    /// Binance's spot streams.
    BinanceSpot,
    /// Binance's USD-M streams.
    BinanceUsdm,
    /// A declared exchange's channel.
    Declared(Layout),
}

/// A trade's fields as sent; missing texts are empty.
#[derive(Default)]
pub(super) struct Fields<'a> {
    pub(super) symbol: &'a [u8],
    pub(super) price: &'a [u8],
    pub(super) amount: &'a [u8],
    pub(super) number: Option<i64>,
    /// The id, where ids do not count up.
    pub(super) id: &'a [u8],
    pub(super) time_ns: Option<i64>,
    pub(super) taker_buy: Option<bool>,
    pub(super) sequence: Option<i64>,
    /// The sequence counts the trades of its market, although they have local numbers.
    pub(super) is_counted: bool,
    pub(super) is_block: Option<bool>,
}

/// A quote or a book's delta.
pub(super) struct Update<'a, Side> {
    pub(super) symbol: &'a [u8],
    /// `None` if the exchange does not date it.
    pub(super) time_ns: Option<i64>,
    pub(super) sequence: Option<i64>,
    /// The sequence of the delta before.
    pub(super) previous: Option<i64>,
    /// Kraken's, of the book after the delta.
    pub(super) checksum: Option<u32>,
    pub(super) bids: Side,
    pub(super) asks: Side,
}

/// A best price and its amount, as sent.
pub(super) type Best<'a> = (&'a [u8], &'a [u8]);
/// Returns the decimals of a symbol's book.
pub(super) type DecimalsOf<'l> = &'l dyn Fn(&[u8]) -> Option<(u32, u32)>;

impl Dialect {
    /// Returns the dialect that an exchange's definition names.
    pub fn named(name: &str) -> Option<Self> {
        Some(match name {
            "binance trade" => Self::Trades(TradeDialect::Binance),
            "binance aggTrade" => Self::Trades(TradeDialect::BinanceAggregate),
            "binance bookTicker" => Self::Quotes(LevelDialect::BinanceSpot),
            "binance depth" => Self::Books(LevelDialect::BinanceSpot),
            "binance usdm bookTicker" => Self::Quotes(LevelDialect::BinanceUsdm),
            "binance usdm depth" => Self::Books(LevelDialect::BinanceUsdm),
            "coinbase" => Self::Trades(TradeDialect::Coinbase),
            "kraken" => Self::Trades(TradeDialect::Kraken),
            _ => return None,
        })
    }

    /// Returns the dialect of a declared channel of a data kind.
    pub fn declared(kind: &str, layout: Layout) -> Option<Self> {
        Some(match kind {
            "tick" => Self::Trades(TradeDialect::Declared(layout)),
            "quote" => Self::Quotes(LevelDialect::Declared(layout)),
            "book" => Self::Books(LevelDialect::Declared(layout)),
            _ => return None,
        })
    }
}

impl TradeDialect {
    /// Calls `trade` for each trade of a message. The calls count only if the result is `Some`.
    pub(super) fn parse<'a>(&self, message: &'a [u8], mut trade: impl FnMut(Fields<'a>) -> Option<()>) -> Option<()> {
        match self {
            Self::Binance => trade(whole(message, |json| binance::trade(json, b"trade", b"t"))?),
            Self::BinanceAggregate => trade(whole(message, |json| binance::trade(json, b"aggTrade", b"a"))?),
            Self::Coinbase => trade(whole(message, coinbase::trade)?),
            Self::Kraken => whole(message, |json| kraken::trades(json, trade)),
            Self::Declared(layout) => layout.trades(message, trade),
        }
    }
}

impl LevelDialect {
    /// Reads a quote that has both sides.
    pub(super) fn quote<'a>(&self, message: &'a [u8]) -> Option<Update<'a, Best<'a>>> {
        match self {
            Self::BinanceSpot => whole(message, |json| binance::quote(json, None)),
            Self::BinanceUsdm => whole(message, |json| binance::quote(json, Some(b"T"))),
            Self::Declared(layout) => layout.quote(message),
        }
    }

    /// Reads a delta whose numbers fit its book's decimals.
    pub(super) fn delta<'a>(&self, message: &'a [u8], decimals_of: DecimalsOf<'_>) -> Option<Update<'a, Vec<Level>>> {
        let side = |symbol: &[u8], json: &mut Scanner<'a>| json.levels(decimals_of(symbol)?);
        match self {
            Self::BinanceSpot => whole(message, |json| binance::delta(json, false, side)),
            Self::BinanceUsdm => whole(message, |json| binance::delta(json, true, side)),
            Self::Declared(layout) => layout.delta(message, decimals_of),
        }
    }

    /// The layout of a declared channel.
    pub(super) fn layout(&self) -> Option<&Layout> {
        if let Self::Declared(layout) = self { Some(layout) } else { None }
    }
}

fn whole<'a, T>(message: &'a [u8], read: impl FnOnce(&mut Scanner<'a>) -> Option<T>) -> Option<T> {
    let mut json = Scanner(message);
    let found = read(&mut json)?;
    json.0.is_empty().then_some(found)
}

/// Nanoseconds of a time in microseconds or milliseconds.
fn time_of(time: i64) -> Option<i64> {
    [1_000, 1_000_000].map(|unit| time.saturating_mul(unit)).into_iter().find(|ns| TIMES.contains(ns))
}

fn is_buy(side: &[u8]) -> Option<bool> {
    matches!(side, b"buy" | b"sell").then(|| side == b"buy")
}
