use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyList};
use relay_accel_ticks::{
    self as ticks, BookLane, BookStart, BySymbol, ContractSize, Framed, Leads, Outlet, Positions, QuoteLane,
    QuoteLevels, QuoteStart, Read, RingRecords, TradeLane, TradeStart,
};

use super::dialect::dialect_of;
use crate::batch::Batch;
use crate::books::PriceLevels;

type LogRecord = (Vec<u8>, (i64, i64), (i64, i64), i64, i64);
type Pair = (i64, i64);
/// `LaneTerms` of `ingestors/feeds/lanes.py`.
type Terms = (bool, u64, i64, bool, bool);
/// `QuoteStart` of `ingestors/feeds/engine/messages/`.
type QuoteNumbers = (i64, Option<i64>, Option<i64>, i64, Option<Pair>, Option<(i64, QuoteLevels)>);
type QuoteRun = (Vec<Framed>, (u64, u64), Vec<u8>, i64, i64, Option<Pair>, Vec<Vec<u8>>, Vec<(QuoteLevels, i64)>);
/// `RunState` of `relay/model/books/journal.py`.
type BookNumbers = (usize, Option<i64>, i64, i64, i64, i64, i64, i64, Pair);

/// Trades with consecutive ids need no lease and no proof, and may come on any connection.
const ALWAYS: Terms = (true, 0, i64::MAX, false, false);

#[pyclass(module = "relay_accel._ticks")]
pub(super) struct IngestLanes {
    lanes: ticks::IngestLanes,
    epoch: u64,
}

#[pymethods]
#[allow(clippy::too_many_arguments, reason = "a lane is opened for every feed and second, and tuples are the cheapest")]
impl IngestLanes {
    #[new]
    fn new(dialect: &Bound<'_, PyAny>, epoch: u64) -> PyResult<Self> {
        Ok(Self { lanes: ticks::IngestLanes::new(dialect_of(dialect)?), epoch })
    }

    #[pyo3(signature = (symbol, ticker, decimals, number, sequence, terms=ALWAYS, seen_until_ns=None, contract=None))]
    fn open(
        &mut self,
        symbol: &str,
        ticker: String,
        decimals: (u8, u8),
        number: u64,
        sequence: u64,
        terms: Terms,
        seen_until_ns: Option<i64>,
        contract: Option<(i64, u8, bool)>,
    ) -> bool {
        let outlet = self.outlet(ticker, sequence, terms);
        let (ticks::IngestLanes::Trades(_, lanes), Ok(number)) = (&mut self.lanes, i64::try_from(number)) else {
            return false;
        };
        let contract =
            contract.map(|(units, decimals, is_inverse)| ContractSize { size: (units, decimals), is_inverse });
        insert(lanes, symbol, TradeLane::new(outlet, TradeStart { decimals, number, seen_until_ns, contract }))
    }

    fn open_quotes(
        &mut self,
        symbol: &str,
        ticker: String,
        decimals: (u8, u8),
        amount_unit: String,
        sequence: u64,
        terms: Terms,
        start: QuoteNumbers,
    ) -> bool {
        let outlet = self.outlet(ticker, sequence, terms);
        let ticks::IngestLanes::Quotes(_, lanes) = &mut self.lanes else { return false };
        insert(lanes, symbol, QuoteLane::new(outlet, quote_start(decimals, amount_unit, start)))
    }

    fn open_book(
        &mut self,
        symbol: &str,
        ticker: String,
        levels: &PriceLevels,
        safe: Pair,
        sequence: u64,
        terms: Terms,
        start: BookNumbers,
    ) -> bool {
        let outlet = self.outlet(ticker, sequence, terms);
        let ticks::IngestLanes::Books(_, lanes) = &mut self.lanes else { return false };
        insert(lanes, symbol, BookLane::new(outlet, levels.0.clone(), book_start(start, safe)))
    }

    fn open_book_quotes(
        &mut self,
        symbol: &str,
        ticker: String,
        levels: &PriceLevels,
        safe: Pair,
        sequence: u64,
        terms: Terms,
        start: BookNumbers,
        amount_unit: String,
        quotes: Option<QuoteNumbers>,
    ) -> bool {
        let outlet = self.outlet(ticker, sequence, terms);
        let ticks::IngestLanes::Books(_, lanes) = &mut self.lanes else { return false };
        // Such a quote has the decimals of its book.
        let quotes = quotes.map(|numbers| quote_start((0, 0), amount_unit, numbers));
        insert(lanes, symbol, BookLane::of_quotes(outlet, levels.0.clone(), book_start(start, safe), quotes))
    }

    fn close(&mut self, symbol: &str) {
        self.lanes.close(symbol.as_bytes());
    }

    #[pyo3(signature = (messages, start, received_ns, published_ns, now_ns=0, connection=0, current_from_ns=0, is_prompt=false, positions=None, publishes_all=true))]
    fn take(
        &mut self,
        messages: &Bound<'_, PyList>,
        start: usize,
        received_ns: i64,
        published_ns: i64,
        now_ns: i64,
        connection: u64,
        current_from_ns: i64,
        is_prompt: bool,
        positions: Option<Bound<'_, PyDict>>,
        publishes_all: bool,
    ) -> PyResult<(usize, Batch, i64)> {
        let read = Read { received_ns, published_ns, now_ns, connection, current_from_ns, is_prompt, publishes_all };
        let positions = SharedPositions(positions);
        let mut out = RingRecords::default();
        let mut index = start;
        let mut newest_ns = 0;
        while index < messages.len() {
            let message = messages.get_item(index)?;
            let message = message.cast::<PyBytes>()?.as_bytes();
            let Some(time_ns) = self.lanes.take(message, &read, &positions, &mut out) else { break };
            newest_ns = newest_ns.max(time_ns);
            index += 1;
        }
        Ok((index, Batch::of_parts(out.bytes, out.ends), newest_ns))
    }

    fn without_repeats<'py>(&self, mut messages: Vec<Bound<'py, PyBytes>>) -> Vec<Bound<'py, PyBytes>> {
        messages.retain(|message| !self.lanes.has_passed(message.as_bytes()));
        messages
    }

    fn undrained(&self) -> Vec<&str> {
        self.lanes.undrained()
    }

    fn flush_steady(&mut self) -> Vec<(&str, Vec<Framed>)> {
        self.lanes.flush_steady()
    }

    fn quote_count(&mut self, symbol: &str) -> u64 {
        self.lanes.quotes(symbol.as_bytes()).map_or(0, |lane| lane.taken())
    }

    fn quote_levels(&mut self, symbol: &str) -> Option<QuoteLevels> {
        self.lanes.quotes(symbol.as_bytes())?.levels()
    }

    fn book_received_ns(&self, symbol: &str) -> Option<i64> {
        let ticks::IngestLanes::Books(_, lanes) = &self.lanes else { return None };
        lanes.get(symbol.as_bytes())?.received_ns()
    }

    fn trade_ids(&self, symbol: &str) -> Vec<String> {
        let ticks::IngestLanes::Trades(_, lanes) = &self.lanes else { return Vec::new() };
        let ids = lanes.get(symbol.as_bytes()).map_or(&[][..], TradeLane::ids);
        ids.iter().map(|id| String::from_utf8_lossy(id).into_owned()).collect()
    }

    fn drain(&mut self, symbol: &str, is_batched: bool) -> Vec<LogRecord> {
        let ticks::IngestLanes::Trades(_, lanes) = &mut self.lanes else { return Vec::new() };
        let records = lanes.get_mut(symbol.as_bytes()).map_or_default(|lane| lane.drain(is_batched));
        records.into_iter().map(|one| (one.value, one.first, one.last, one.newest_ns, one.received_ns)).collect()
    }

    fn drain_quotes(&mut self, symbol: &str) -> Option<QuoteRun> {
        let run = self.lanes.quotes(symbol.as_bytes())?.drain()?;
        let leads = run.leads.map(pair_of);
        Some((run.records, run.counts, run.last, run.published_ns, run.newest_ns, leads, run.late, run.recent))
    }

    fn drain_book(&mut self, symbol: &str) -> Option<(Vec<Framed>, BookNumbers, i64)> {
        let ticks::IngestLanes::Books(_, lanes) = &mut self.lanes else { return None };
        let run = lanes.get_mut(symbol.as_bytes())?.drain()?;
        let BookStart { depth, sequence, number, row_ns, time_ns, quiet_ns, checkpoint_ns, room_bytes, .. } = run.next;
        let leads = pair_of(run.next.leads);
        let numbers = (depth, sequence, number, row_ns, time_ns, quiet_ns, checkpoint_ns, room_bytes, leads);
        Some((run.records, numbers, run.received_ns))
    }
}

impl IngestLanes {
    fn outlet(&self, ticker: String, sequence: u64, terms: Terms) -> Outlet {
        let (is_read, connection, lease_end_ns, is_withheld, is_steady) = terms;
        Outlet { ticker, epoch: self.epoch, sequence, is_read, connection, lease_end_ns, is_withheld, is_steady }
    }
}

/// The dictionary of a connection's protocol, if that has one.
struct SharedPositions<'py>(Option<Bound<'py, PyDict>>);

impl Positions for SharedPositions<'_> {
    fn get(&self, ticker: &str) -> Option<i64> {
        self.0.as_ref()?.get_item(ticker).ok()??.extract().ok()
    }

    fn set(&self, ticker: &str, position: i64) {
        if let Some(positions) = &self.0 {
            positions.set_item(ticker, position).expect("the key is there, since the lane has read it");
        }
    }
}

fn quote_start(decimals: (u8, u8), amount_unit: String, numbers: QuoteNumbers) -> QuoteStart {
    let (number, after_sequence, after_ns, newest_ns, leads, positioned) = numbers;
    let leads = leads.map(leads_of);
    QuoteStart { decimals, amount_unit, number, after_sequence, after_ns, newest_ns, leads, positioned }
}

fn book_start(numbers: BookNumbers, safe: Pair) -> BookStart {
    let (depth, sequence, number, row_ns, time_ns, quiet_ns, checkpoint_ns, room_bytes, leads) = numbers;
    let leads = leads_of(leads);
    BookStart { depth, sequence, number, row_ns, time_ns, quiet_ns, checkpoint_ns, room_bytes, safe, leads }
}

/// Returns false if the symbol has a lane.
fn insert<Lane>(lanes: &mut BySymbol<Lane>, symbol: &str, lane: Lane) -> bool {
    !lanes.contains_key(symbol.as_bytes()) && lanes.insert(symbol.as_bytes().into(), lane).is_none()
}

fn leads_of((known_ns, previous_ns): Pair) -> Leads {
    Leads { known_ns, previous_ns }
}

fn pair_of(leads: Leads) -> Pair {
    (leads.known_ns, leads.previous_ns)
}
