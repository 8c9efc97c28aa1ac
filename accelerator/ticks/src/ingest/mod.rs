//! The ingestor's lanes: parse, check the order, stamp, and collect for the log.

mod book_quotes;
mod books;
mod leads;
mod log_batch;
mod outlet;
mod quotes;
mod trades;

use std::collections::HashMap;

pub use books::{BookLane, BookRun, BookStart, SharedLevels};
pub use leads::Leads;
pub use log_batch::Framed;
pub use outlet::{Outlet, Positions, Read, RingRecords};
pub use quotes::{QuoteLane, QuoteLevels, QuoteRun, QuoteStart};
pub use trades::{ContractSize, LogRecord, TradeLane, TradeStart};

use super::exchanges::{Dialect, LevelDialect, TradeDialect};

/// Open lanes by the exchange's own symbols.
pub type BySymbol<Lane> = HashMap<Box<[u8]>, Lane>;

/// The lanes of one channel of an exchange.
pub enum IngestLanes {
    /// Of the kind `tick`.
    Trades(TradeDialect, BySymbol<TradeLane>),
    /// Of the kind `quote`.
    Quotes(LevelDialect, BySymbol<QuoteLane>),
    /// Of the kind `book`, or of quotes that are read off a book.
    Books(LevelDialect, BySymbol<BookLane>),
}

impl IngestLanes {
    /// Returns a channel without lanes.
    pub fn new(dialect: Dialect) -> Self {
        match dialect {
            Dialect::Trades(dialect) => Self::Trades(dialect, HashMap::new()),
            Dialect::Quotes(dialect) => Self::Quotes(dialect, HashMap::new()),
            Dialect::Books(dialect) => Self::Books(dialect, HashMap::new()),
        }
    }

    /// Closes a lane, which must have been drained.
    pub fn close(&mut self, symbol: &[u8]) {
        match self {
            Self::Trades(_, lanes) => drop(lanes.remove(symbol)),
            Self::Quotes(_, lanes) => drop(lanes.remove(symbol)),
            Self::Books(_, lanes) => drop(lanes.remove(symbol)),
        }
    }

    /// Returns the open lane of a symbol's quotes, whether they have a channel or are read off a book.
    pub fn quotes(&mut self, symbol: &[u8]) -> Option<&mut QuoteLane> {
        match self {
            Self::Trades(..) => None,
            Self::Quotes(_, lanes) => lanes.get_mut(symbol),
            Self::Books(_, lanes) => lanes.get_mut(symbol)?.quotes(),
        }
    }

    /// Returns the tickers whose lanes have accepted something that [`Self::flush_steady`] leaves out, sorted.
    pub fn undrained(&self) -> Vec<&str> {
        let mut tickers: Vec<_> = match self {
            Self::Trades(_, lanes) => lanes.values().filter_map(TradeLane::undrained).collect(),
            Self::Quotes(_, lanes) => lanes.values().filter_map(QuoteLane::undrained).collect(),
            Self::Books(_, lanes) => lanes.values().filter_map(BookLane::undrained).collect(),
        };
        tickers.sort_unstable();
        tickers
    }

    /// Takes the new records of all steady lanes, sorted by ticker. The lanes keep their state until they are drained.
    ///
    /// A lane of trades is only named: its feed must know the ids of each record, to follow the acknowledgements.
    pub fn flush_steady(&mut self) -> Vec<(&str, Vec<Framed>)> {
        let mut flushed: Vec<_> = match self {
            Self::Trades(_, lanes) => {
                lanes.values().filter_map(TradeLane::steady).map(|one| (one, Vec::new())).collect()
            }
            Self::Quotes(_, lanes) => lanes.values_mut().filter_map(QuoteLane::flush_steady).collect(),
            Self::Books(_, lanes) => lanes.values_mut().filter_map(BookLane::flush_steady).collect(),
        };
        flushed.sort_unstable_by_key(|one| one.0);
        flushed
    }

    /// Whether all of a message is older than the newest of its lane.
    ///
    /// A copy of the newest does not count, because a feed that is interrupted begins again with it.
    pub fn has_passed(&self, message: &[u8]) -> bool {
        match self {
            Self::Trades(dialect, lanes) => {
                dialect.parse(message, |fields| lanes.get(fields.symbol)?.has_passed(&fields).then_some(())).is_some()
            }
            Self::Quotes(dialect, lanes) => dialect
                .quote(message)
                .is_some_and(|quote| lanes.get(quote.symbol).is_some_and(|lane| lane.has_passed(&quote))),
            Self::Books(..) => false,
        }
    }

    /// Accepts all of a message or nothing. Returns its newest exchange time, 0 if it has none; `None` if declined.
    pub fn take(
        &mut self,
        message: &[u8],
        read: &Read,
        positions: &dyn Positions,
        out: &mut RingRecords,
    ) -> Option<i64> {
        match self {
            Self::Trades(dialect, lanes) => trades::take(dialect, lanes, message, read, positions, out),
            Self::Quotes(dialect, lanes) => {
                let quote = dialect.quote(message)?;
                lanes.get_mut(quote.symbol)?.take(&quote, read, positions, out)
            }
            Self::Books(dialect, lanes) => {
                let delta = dialect.delta(message, &|symbol| lanes.get(symbol).map(BookLane::decimals))?;
                lanes.get_mut(delta.symbol)?.take(delta, dialect.layout(), read, positions, out)
            }
        }
    }
}
