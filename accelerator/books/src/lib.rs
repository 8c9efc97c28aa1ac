//! The price levels of an order book. `relay/model/books/twin.py` does the same in Python, and sequence rules live there too.

mod levels;
mod pairs;
mod scan;
mod wire;

pub use levels::{Level, PriceLevels, Rows};
pub use pairs::{read_pairs, short_units};
pub use scan::{Number, read_changes, read_side};
pub use wire::PART_LEVELS_MAX;

/// Decimals of a stored number.
pub const DECIMALS_MAX: u32 = 18;
/// Levels on one side of a book or of an update.
pub const LEVELS_MAX: usize = 500_000;

/// What was expected of an update. The book is unchanged.
pub type Fault = &'static str;

const TOO_MANY: Fault = "expected at most 500000 levels on a side";
const TOO_WIDE: Fault = "expected numbers that fit 64 bits with at most 18 decimals";
