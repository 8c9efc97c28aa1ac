//! Both sides of a book as sorted arrays. The best level is last, because most changes are near it.

use std::cmp::Reverse;
use std::hint::select_unpredictable;

use super::scan::{POWERS, Scanned, scan};
use super::{DECIMALS_MAX, Fault, LEVELS_MAX, TOO_MANY, TOO_WIDE, pairs, wire};

/// Price and amount, in units of the book's decimals.
pub type Level = (i64, i64);
/// Bids and asks.
pub(super) type Sides = [Vec<Level>; 2];

/// Grows towards the best level of a side.
fn rank(side: usize, price: i64) -> i64 {
    if side == 0 { price } else { -price }
}

/// Stored updates: for each side, the rows' offsets into the levels.
pub struct Rows([(Vec<i64>, Vec<Level>); 2]);

impl Rows {
    /// Takes offsets, prices and amounts of bids and of asks.
    ///
    /// # Errors
    /// The arrays do not fit together, or a number is negative.
    pub fn new(sides: [[Vec<i64>; 3]; 2]) -> Result<Self, Fault> {
        let is_valid = sides.iter().all(|[offsets, prices, amounts]| {
            offsets.len() == sides[0][0].len()
                && prices.len() == amounts.len()
                && offsets.is_sorted()
                && offsets.last().is_some_and(|last| *last <= prices.len() as i64)
                && offsets.iter().chain(prices).chain(amounts).all(|number| *number >= 0)
        });
        let zipped = sides.map(|[offsets, prices, amounts]| (offsets, prices.into_iter().zip(amounts).collect()));
        if is_valid { Ok(Self(zipped)) } else { Err("expected rows with an amount for each price, none below zero") }
    }
}

/// A book's levels, and the changes of its last update.
#[derive(Default)]
pub struct PriceLevels {
    /// Of prices and of amounts.
    pub decimals: (u32, u32),
    sides: Sides,
    /// Best first, each price once.
    changes: Sides,
}

impl PriceLevels {
    /// Returns an empty book.
    ///
    /// # Errors
    /// More than 18 decimals.
    pub fn new(decimals: (u32, u32)) -> Result<Self, Fault> {
        if decimals.0.max(decimals.1) > DECIMALS_MAX { Err(TOO_WIDE) } else { Ok(Self { decimals, ..Self::default() }) }
    }

    /// The levels of the bids (0) or the asks (1), best last.
    pub fn side(&self, side: usize) -> &[Level] {
        &self.sides[side]
    }

    /// Applies an exchange's levels, then cuts to `depth` unless that is 0. Returns whether the decimals have grown.
    ///
    /// # Errors
    /// The text cannot be read, or a limit is exceeded.
    pub fn apply_json(&mut self, bids: &[u8], asks: Option<&[u8]>, depth: usize) -> Result<bool, Fault> {
        let plain = || Some([pairs::read(bids, self.decimals)?, pairs::read(asks?, self.decimals)?]);
        let (changes, decimals) = match plain() {
            Some(changes) => (changes, self.decimals),
            None => self.scanned(bids, asks)?,
        };
        self.check_room([&changes[0], &changes[1]])?;
        let is_rescaled = decimals != self.decimals;
        if is_rescaled {
            self.rescale(decimals)?;
        }
        self.apply_changes(changes, depth)?;
        Ok(is_rescaled)
    }

    /// Applies bids and asks that have this book's decimals, then cuts to `depth` unless that is 0.
    ///
    /// # Errors
    /// The book would grow too large.
    pub fn apply_changes(&mut self, mut changes: [Vec<Level>; 2], depth: usize) -> Result<(), Fault> {
        self.check_room([&changes[0], &changes[1]])?;
        for (side, changes) in changes.iter_mut().enumerate() {
            normalize(side, changes);
            let levels = &mut self.sides[side];
            apply(side, levels, changes);
            if depth > 0 && levels.len() > depth {
                changes.extend(levels.drain(..levels.len() - depth).map(|(price, _)| (price, 0)));
                normalize(side, changes);
            }
        }
        self.changes = changes;
        Ok(())
    }

    /// Returns the best bid and ask that [`Self::apply_changes`] would leave. It sorts the changes.
    pub fn best_after(&self, changes: &mut [Vec<Level>; 2]) -> [Option<Level>; 2] {
        [0, 1].map(|side| {
            let changes = &mut changes[side];
            normalize(side, changes);
            let is_changed =
                |price| changes.binary_search_by_key(&-rank(side, price), |one| -rank(side, one.0)).is_ok();
            let kept = self.sides[side].iter().rev().find(|level| !is_changed(level.0));
            let set = changes.iter().find(|level| level.1 != 0);
            kept.into_iter().chain(set).max_by_key(|level| rank(side, level.0)).copied()
        })
    }

    /// Applies the levels of a serialized `BookUpdate`, which has this book's decimals.
    ///
    /// # Errors
    /// The message is invalid, or the book would grow too large.
    pub fn apply_message(&mut self, body: &[u8]) -> Result<(), Fault> {
        let [bids, asks] = wire::decode(body, self.decimals)
            .ok_or("expected a BookUpdate with valid levels at the book's decimals")?;
        self.apply_both([&bids, &asks])
    }

    /// Applies stored rows, which have this book's decimals.
    ///
    /// # Errors
    /// There are no such rows, or the book would grow too large; the rows before that one stay applied.
    pub fn apply_rows(&mut self, rows: &Rows, start: usize, end: usize) -> Result<(), Fault> {
        if end >= rows.0[0].0.len() {
            return Err("expected rows that exist");
        }
        (start..end).try_for_each(|row| {
            self.apply_both(
                rows.0.each_ref().map(|(offsets, levels)| &levels[offsets[row] as usize..offsets[row + 1] as usize]),
            )
        })
    }

    /// Returns a copy of the best `depth` levels, or of all if that is 0.
    #[must_use]
    pub fn copy(&self, depth: usize) -> Self {
        let sides = self.sides.each_ref().map(|levels| best(levels, depth).to_vec());
        Self { decimals: self.decimals, sides, changes: Sides::default() }
    }

    /// Returns the level fields of the messages that carry the best `depth` levels, or all if that is 0.
    pub fn encode(&self, depth: usize) -> Vec<Vec<u8>> {
        let sides: Sides = self.sides.each_ref().map(|levels| best(levels, depth).iter().rev().copied().collect());
        wire::encode(self.decimals, &sides)
    }

    /// Returns the level fields of the messages that carry the last `apply_json`, and forgets it.
    pub fn take_changes(&mut self) -> Vec<Vec<u8>> {
        wire::encode(self.decimals, &std::mem::take(&mut self.changes))
    }

    /// Returns the last `apply_json` as one whole message and forgets it; `None` if it needs several.
    pub fn take_delta(&mut self, start: &[u8], head: [Option<u64>; 4]) -> Option<Vec<u8>> {
        let body = wire::encode_delta(start, head, self.decimals, &self.changes)?;
        self.changes = Sides::default();
        Some(body)
    }

    /// The CRC-32 of the best asks, then the best bids, as digits at the given decimals; `None` if they need more.
    pub fn crc32(&self, depth: usize, decimals: (u32, u32)) -> Option<u32> {
        let mut text = Vec::with_capacity(512);
        for &(price, amount) in self.sides.iter().rev().flat_map(|levels| best(levels, depth).iter().rev()) {
            put_digits(price, self.decimals.0, decimals.0, &mut text)?;
            put_digits(amount, self.decimals.1, decimals.1, &mut text)?;
        }
        Some(crc32fast::hash(&text))
    }

    /// Returns the [`Self::crc32`] that [`Self::apply_changes`] would leave, unless that cuts to fewer levels.
    pub fn crc32_after(&self, changes: &mut [Vec<Level>; 2], depth: usize, decimals: (u32, u32)) -> Option<u32> {
        // Each change removes at most one level, so no deeper one can rise among the best.
        let mut top = self.copy(depth + changes[0].len().max(changes[1].len()));
        for (side, changes) in changes.iter_mut().enumerate() {
            normalize(side, changes);
            apply(side, &mut top.sides[side], changes);
        }
        top.crc32(depth, decimals)
    }

    /// The sum of a side's amounts from its best price to `price`, inclusive.
    pub fn amount_to(&self, side: usize, price: i64) -> i128 {
        let within = self.sides[side].iter().rev().take_while(|level| rank(side, level.0) >= rank(side, price.max(-1)));
        within.map(|level| i128::from(level.1)).sum()
    }

    /// Returns the levels of any layout, and the decimals that they and the book need.
    fn scanned(&self, bids: &[u8], asks: Option<&[u8]>) -> Result<(Sides, (u32, u32)), Fault> {
        let mut scanned: Scanned =
            [bids, asks.unwrap_or(bids)].map(|text| Vec::with_capacity((text.len() / 24).min(1024)));
        scan(bids, asks.map(|_| 0), &mut scanned)?;
        scan(asks.unwrap_or_default(), Some(1), &mut scanned)?;
        let decimals = scanned.iter().flatten().fold(self.decimals, |(prices, amounts), (price, amount)| {
            (prices.max(price.decimals()), amounts.max(amount.decimals()))
        });
        if decimals.0.max(decimals.1) > DECIMALS_MAX {
            return Err(TOO_WIDE);
        }
        let mut changes = scanned.each_ref().map(|levels| Vec::with_capacity(levels.len()));
        for (levels, scaled) in scanned.iter().zip(&mut changes) {
            for (price, amount) in levels {
                scaled.push((price.units(decimals.0)?, amount.units(decimals.1)?));
            }
        }
        Ok((changes, decimals))
    }

    fn apply_both(&mut self, changes: [&[Level]; 2]) -> Result<(), Fault> {
        self.check_room(changes)?;
        for (side, changes) in changes.into_iter().enumerate() {
            if is_normal(side, changes) {
                apply(side, &mut self.sides[side], changes);
            } else {
                let mut changes = changes.to_vec();
                normalize(side, &mut changes);
                apply(side, &mut self.sides[side], &changes);
            }
        }
        Ok(())
    }

    fn check_room(&self, changes: [&[Level]; 2]) -> Result<(), Fault> {
        if (0..2).any(|side| self.sides[side].len() + changes[side].len() > LEVELS_MAX) {
            Err(TOO_MANY)
        } else {
            Ok(())
        }
    }

    fn rescale(&mut self, decimals: (u32, u32)) -> Result<(), Fault> {
        let factors =
            (POWERS[(decimals.0 - self.decimals.0) as usize], POWERS[(decimals.1 - self.decimals.1) as usize]);
        let scaled = |levels: &Vec<Level>| -> Option<Vec<Level>> {
            levels
                .iter()
                .map(|(price, amount)| price.checked_mul(factors.0).zip(amount.checked_mul(factors.1)))
                .collect()
        };
        self.sides = [scaled(&self.sides[0]).ok_or(TOO_WIDE)?, scaled(&self.sides[1]).ok_or(TOO_WIDE)?];
        self.decimals = decimals;
        Ok(())
    }
}

fn best(levels: &[Level], depth: usize) -> &[Level] {
    if depth == 0 { levels } else { &levels[levels.len().saturating_sub(depth)..] }
}

fn is_normal(side: usize, changes: &[Level]) -> bool {
    changes.is_sorted_by(|one, next| rank(side, one.0) > rank(side, next.0))
}

/// Sorts best first, and keeps the last change of each price.
fn normalize(side: usize, changes: &mut Vec<Level>) {
    if !is_normal(side, changes) {
        changes.reverse();
        changes.sort_by_key(|level| Reverse(rank(side, level.0)));
        changes.dedup_by_key(|level| level.0);
    }
}

/// Applies changes that are best first, each price once.
fn apply(side: usize, levels: &mut Vec<Level>, changes: &[Level]) {
    let mut edits: Vec<_> = changes.iter().map(|change| (0, *change)).collect();
    // All binary searches take their steps together, so that they wait for memory at the same time.
    let mut size = levels.len();
    while size > 0 {
        let (half, step) = (size / 2, size.div_ceil(2));
        for (index, change) in &mut edits {
            let is_after = rank(side, levels[*index + half].0) < rank(side, change.0);
            *index += select_unpredictable(is_after, step, 0);
        }
        size = half;
    }
    edits.retain(|&(index, (price, amount))| match levels.get_mut(index).filter(|level| level.0 == price) {
        Some(level) => {
            level.1 = amount;
            amount == 0
        }
        None => amount != 0,
    });
    splice(levels, &edits);
}

/// Inserts each level before its index, or with the amount 0 removes the one there. The indexes fall.
///
/// Every other level moves once at most: first the stretches that move down, lowest first, then those that move up.
fn splice(levels: &mut Vec<Level>, edits: &[(usize, Level)]) {
    let step = |level: Level| if level.1 == 0 { -1 } else { 1 };
    let (count, growth) = (levels.len(), edits.iter().map(|edit| step(edit.1)).sum::<isize>());
    let new_count = count.wrapping_add_signed(growth);
    if new_count > levels.capacity() {
        // Doubling would waste most of the memory of a deep book.
        levels.reserve_exact(new_count - count + count / 16 + 16);
    }
    levels.resize(count.max(new_count), (0, 0));
    let mut move_stretch_after = |at: usize, shift: isize| {
        let start = edits[at].0 + usize::from(edits[at].1.1 == 0);
        let end = if at == 0 { count } else { edits[at - 1].0 };
        levels.copy_within(start..end, start.wrapping_add_signed(shift));
    };
    let mut shift = 0;
    for (at, edit) in edits.iter().enumerate().rev() {
        shift += step(edit.1);
        if shift < 0 {
            move_stretch_after(at, shift);
        }
    }
    for (at, edit) in edits.iter().enumerate() {
        if shift > 0 {
            move_stretch_after(at, shift);
        }
        shift -= step(edit.1);
    }
    for &(index, level) in edits.iter().rev() {
        if level.1 != 0 {
            levels[index.wrapping_add_signed(shift)] = level;
        }
        shift += step(level);
    }
    levels.truncate(new_count);
}

fn put_digits(units: i64, decimals: u32, wanted: u32, out: &mut Vec<u8>) -> Option<()> {
    let mut rest = units;
    if wanted < decimals {
        let divisor = POWERS[(decimals - wanted) as usize];
        rest = (units % divisor == 0).then_some(units / divisor)?;
    }
    let (mut digits, mut at) = ([0; 20], 20);
    while rest > 0 {
        at -= 1;
        (digits[at], rest) = (b'0' + (rest % 10) as u8, rest / 10);
    }
    out.extend_from_slice(&digits[at..]);
    if units > 0 {
        out.resize(out.len() + wanted.saturating_sub(decimals) as usize, b'0');
    }
    Some(())
}
