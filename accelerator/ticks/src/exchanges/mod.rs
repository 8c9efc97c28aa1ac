//! The exchanges' messages. Each parser accepts a subset of what its protocol in `ingestors/exchanges/` accepts.

mod binance;
mod bybit;
mod coinbase;
mod kraken;
mod okx;

use std::ops::RangeInclusive;

use relay_accel_books::Level;

use super::json::Scanner;

/// 1985 to 2100.
const TIMES: RangeInclusive<i64> = 500_000_000_000_000_000..=4_102_444_800_000_000_000;

/// The messages of one channel of an exchange.
#[derive(Clone, Copy)]
pub enum Dialect {
    /// Of the kind `tick`.
    Trades(TradeDialect),
    /// Of the kind `quote`.
    Quotes(LevelDialect),
    /// Of the kind `book`.
    Books(LevelDialect),
}

/// A kind of trade message.
#[derive(Clone, Copy)]
pub enum TradeDialect {
    /// Binance's combined `@trade` stream.
    Binance,
    /// Binance's combined `@aggTrade` stream.
    BinanceAggregate,
    /// Bybit's `publicTrade` topic.
    Bybit,
    /// Coinbase Exchange's `matches` channel.
    Coinbase,
    /// Kraken's `trade` channel, version 2.
    Kraken,
    /// OKX's `trades-all` channel.
    Okx,
}

/// A kind of message with bids and asks.
#[derive(Clone, Copy)]
pub enum LevelDialect {
    /// Binance's spot streams.
    BinanceSpot,
    /// Binance's USD-M streams.
    BinanceUsdm,
    /// One of Bybit's `orderbook` topics, with the dot before the symbol.
    Bybit(&'static [u8]),
    /// OKX's `bbo-tbt` or `books`.
    Okx,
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
    pub(super) is_block: Option<bool>,
}

/// A quote or a book's delta.
pub(super) struct Update<'a, Side> {
    pub(super) symbol: &'a [u8],
    /// `None` if the exchange does not date it.
    pub(super) time_ns: Option<i64>,
    pub(super) sequence: i64,
    /// The sequence of the delta before.
    pub(super) previous: Option<i64>,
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
            "bybit publicTrade" => Self::Trades(TradeDialect::Bybit),
            "bybit orderbook.1" => Self::Quotes(LevelDialect::Bybit(b"orderbook.1.")),
            "bybit orderbook.50" => Self::Books(LevelDialect::Bybit(b"orderbook.50.")),
            "bybit orderbook.200" => Self::Books(LevelDialect::Bybit(b"orderbook.200.")),
            "coinbase" => Self::Trades(TradeDialect::Coinbase),
            "kraken" => Self::Trades(TradeDialect::Kraken),
            "okx trades-all" => Self::Trades(TradeDialect::Okx),
            "okx bbo-tbt" => Self::Quotes(LevelDialect::Okx),
            "okx books" => Self::Books(LevelDialect::Okx),
            _ => return None,
        })
    }
}

impl TradeDialect {
    /// Calls `trade` for each trade of a message. The calls count only if the result is `Some`.
    pub(super) fn parse<'a>(self, message: &'a [u8], mut trade: impl FnMut(Fields<'a>) -> Option<()>) -> Option<()> {
        whole(message, |json| match self {
            Self::Binance => trade(binance::trade(json, b"trade", b"t")?),
            Self::BinanceAggregate => trade(binance::trade(json, b"aggTrade", b"a")?),
            Self::Bybit => bybit::trades(json, trade),
            Self::Coinbase => trade(coinbase::trade(json)?),
            Self::Kraken => kraken::trades(json, trade),
            Self::Okx => okx::trades(json, trade),
        })
    }
}

impl LevelDialect {
    /// Reads a quote that has both sides.
    pub(super) fn quote(self, message: &[u8]) -> Option<Update<'_, Best<'_>>> {
        whole(message, |json| match self {
            Self::BinanceSpot => binance::quote(json, None),
            Self::BinanceUsdm => binance::quote(json, Some(b"T")),
            Self::Bybit(topic) => bybit::levels(json, topic, b"snapshot", |_, json| best(json)),
            Self::Okx => okx::levels(json, b"bbo-tbt", b"", |_, json| best(json)),
        })
    }

    /// Reads a delta whose numbers fit its book's decimals.
    pub(super) fn delta<'a>(self, message: &'a [u8], decimals_of: DecimalsOf<'_>) -> Option<Update<'a, Vec<Level>>> {
        let side = |symbol: &[u8], json: &mut Scanner<'a>| json.levels(decimals_of(symbol)?);
        whole(message, |json| match self {
            Self::BinanceSpot => binance::delta(json, false, side),
            Self::BinanceUsdm => binance::delta(json, true, side),
            Self::Bybit(topic) => bybit::levels(json, topic, b"delta", side),
            Self::Okx => okx::levels(json, b"books", br#","action":"update""#, side),
        })
    }
}

fn whole<'a, T>(message: &'a [u8], read: impl FnOnce(&mut Scanner<'a>) -> Option<T>) -> Option<T> {
    let mut json = Scanner(message);
    let found = read(&mut json)?;
    json.0.is_empty().then_some(found)
}

/// Reads a list of exactly one level.
fn best<'a>(json: &mut Scanner<'a>) -> Option<Best<'a>> {
    json.expect(b"[[")?;
    let price = json.text()?;
    json.expect(b",")?;
    let amount = json.text()?;
    while json.expect(b",").is_some() {
        json.text()?;
    }
    json.expect(b"]]")?;
    Some((price, amount))
}

/// Nanoseconds of a time in microseconds or milliseconds.
fn time_of(time: i64) -> Option<i64> {
    [1_000, 1_000_000].map(|unit| time.saturating_mul(unit)).into_iter().find(|ns| TIMES.contains(ns))
}

fn is_buy(side: &[u8]) -> Option<bool> {
    matches!(side, b"buy" | b"sell").then(|| side == b"buy")
}
