//! The tree of a layout, built from its description in Python.

/// An object's members are told apart by the bits of one word.
const MEMBERS_MAX: usize = 64;

/// `LayoutNode` of `ingestors/exchanges/declared/layout.py`.
pub struct LayoutNode {
    /// A container, a constant, the symbol, or the rule by which a field is read.
    pub form: String,
    /// What the form needs besides.
    pub texts: Vec<String>,
    /// Its key, if it is a member of an object.
    pub key: String,
    /// It may be absent or null.
    pub is_optional: bool,
    /// Of a container.
    pub children: Vec<LayoutNode>,
}

/// What a JSON value must be, and what is read from it.
pub struct Node {
    pub(super) form: Form,
    pub(super) key: Box<[u8]>,
    pub(super) is_optional: bool,
}

pub(super) enum Form {
    /// The members, and a bit for each that is required. Other keys are skipped.
    Object(Vec<Node>, u64),
    /// An array that begins with these items.
    Tuple(Vec<Node>),
    /// An array of such items, each of which is a row.
    Rows(Box<Node>),
    Unread,
    /// The bids (0) or the asks (1).
    Side(usize),
    /// Levels that each name their side.
    Changes,
    Scalar(Rule),
}

/// How a scalar is read. The names are those of `ingestors/exchanges/declared/fields.py`.
pub(super) enum Rule {
    /// Exactly this JSON.
    Constant(Box<[u8]>),
    /// A string with the symbol between these two texts.
    Symbol(Box<[u8]>, Box<[u8]>),
    Time(TimeForm),
    Sent,
    /// The JSON for true, and that for false.
    Flag(Flag, Box<[u8]>, Box<[u8]>),
    Price,
    Amount,
    SignedAmount,
    TradeNumber,
    TradeId,
    CountedTradeId,
    Sequence,
    Previous,
    First,
    Counter,
    Checksum,
    BestPrice(usize),
    BestAmount(usize),
}

#[derive(Clone, Copy)]
pub(super) enum TimeForm {
    /// Whole milliseconds or microseconds.
    Ticks,
    /// A number with any fraction, of units that have so many decimals in nanoseconds.
    Decimal(u32),
    Iso,
}

#[derive(Clone, Copy)]
pub(super) enum Flag {
    Buy,
    Block,
    Snapshot,
    Wanted,
}

impl Node {
    /// Returns `None` for a description that has an unknown form.
    pub fn new(described: &LayoutNode) -> Option<Self> {
        let mut children = described.children.iter().map(Self::new).collect::<Option<Vec<_>>>()?;
        let form = match described.form.as_str() {
            "object" if children.len() <= MEMBERS_MAX => {
                let required = children.iter().enumerate().filter(|(_, child)| !child.is_optional);
                let bits = required.fold(0, |bits, (at, _)| bits | 1 << at);
                Form::Object(children, bits)
            }
            "tuple" => Form::Tuple(children),
            "rows" => Form::Rows(Box::new(children.pop()?)),
            "unread" => Form::Unread,
            "bids" => Form::Side(0),
            "asks" => Form::Side(1),
            "changes" => Form::Changes,
            name => Form::Scalar(Rule::named(name, &described.texts)?),
        };
        Some(Self { form, key: described.key.as_bytes().into(), is_optional: described.is_optional })
    }
}

impl Rule {
    fn named(name: &str, texts: &[String]) -> Option<Self> {
        let text = |at: usize| texts.get(at).map(|text| Box::from(text.as_bytes()));
        let flag = |flag| Some(Self::Flag(flag, text(0)?, text(1)?));
        Some(match name {
            "constant" => Self::Constant(text(0)?),
            "symbol" => Self::Symbol(text(0)?, text(1)?),
            "ticks_time" => Self::Time(TimeForm::Ticks),
            "decimal_time" => Self::Time(TimeForm::Decimal(texts.first()?.parse().ok().filter(|count| *count <= 9)?)),
            "iso_time" => Self::Time(TimeForm::Iso),
            "sent_time" => Self::Sent,
            "is_buy" => flag(Flag::Buy)?,
            "is_block" => flag(Flag::Block)?,
            "is_snapshot" => flag(Flag::Snapshot)?,
            "is_wanted" => flag(Flag::Wanted)?,
            "price" => Self::Price,
            "amount" => Self::Amount,
            "signed_amount" => Self::SignedAmount,
            "trade_number" => Self::TradeNumber,
            "trade_id" => Self::TradeId,
            "counted_trade_id" => Self::CountedTradeId,
            "sequence" => Self::Sequence,
            "previous" => Self::Previous,
            "first" => Self::First,
            "counter" => Self::Counter,
            "checksum" => Self::Checksum,
            "bid_price" => Self::BestPrice(0),
            "bid_amount" => Self::BestAmount(0),
            "ask_price" => Self::BestPrice(1),
            "ask_amount" => Self::BestAmount(1),
            _ => return None,
        })
    }
}
