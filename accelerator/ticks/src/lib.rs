//! The common case of live feeds: well-formed trades, quotes and book updates that arrive in order.
//!
//! Python opens a *lane* for a feed by saying which message comes next. A lane accepts exactly that, and declines
//! everything else without a side effect, so gaps, repeats and errors have one implementation, in Python.

mod columns;
mod exchanges;
mod fields;
mod frames;
mod ingest;
mod json;
mod message;
mod receive;
mod wire;

pub use columns::{Column, columns};
pub use exchanges::{Dialect, Layout, LayoutNode, LevelDialect, Node, TradeDialect};
pub use fields::{FieldColumn, FieldColumns, FieldKind};
pub use frames::{Frame, next_frame};
pub use ingest::{
    BookLane, BookRun, BookStart, BySymbol, ContractSize, Framed, IngestLanes, Leads, LogRecord, Outlet, Positions,
    QuoteLane, QuoteLevels, QuoteRun, QuoteStart, Read, RingRecords, SharedLevels, TradeLane, TradeStart,
};
pub use receive::{Expected, ReceiveLanes, Verdict};

/// Decimals of a stored number.
const DECIMALS_MAX: u32 = 18;
/// Envelope version and type id of a `Tick`.
const TICK_HEAD: [u8; 2] = [1, 4];
const BOOK_TYPE: u8 = 49;
const QUOTE_TYPE: u8 = 50;
/// The first byte of a log record that holds several messages, each after its length.
const RECORD_BATCH: u8 = 4;
