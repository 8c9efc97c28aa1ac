// The parts of the API's responses that the page uses.
interface TimeRange { start: string; end: string }
interface Bar {
  start: string; open: string; high: string; low: string; close: string; volume: string | null;
  buy_volume?: string | null; is_final: boolean; incomplete: boolean; revision: number;
}
interface Bars { warning: string; coverage: TimeRange[]; provisional: TimeRange[]; rows: Bar[] }
interface Trade { time: string; price: string; amount: string; taker_buy: boolean | null; is_liquidation?: boolean }
interface Tick extends Trade { trade_id: string; backfill?: boolean }
type Level = [price: string, amount: string];
interface Book { bids: Level[]; asks: Level[]; is_complete?: boolean; complete_range?: (string | null)[] }
interface DerivativeTicker {
  mark_price: string | null; index_price: string | null; funding_rate: string | null; open_interest: string | null;
  funding_interval_seconds: number | null; funding_time: string | null;
}
interface Liquidation { time: string; price: string; amount: string; position_side: string }
interface Quote { time: string; clock: string; bid_price: string | null; bid_amount: string | null; ask_price: string | null; ask_amount: string | null }
interface Place { missing: { start: string | null; end: string | null } | null; previous: string | null; next: string | null }
interface Moment {
  at: string;
  book: Place & { value: (Book & { time: string; amount_unit: string | null }) | null };
  quote: Place & { value: Quote | null };
  trades: Place & { rows: Trade[]; missing_before: TimeRange[] };
  derivative: (Place & { value: DerivativeTicker | null }) | null;
  liquidations: (Place & { rows: Liquidation[] }) | null;
}
interface Snippets { python: string; sql: string | null; command: string }
interface ContractRow { time: string; rate: string; interval_seconds: number | null; is_special: boolean | null; amount: string }
type SpanState = "stored" | "provisional" | "absent" | "missing" | "fetching" | "waiting" | "lost";
interface Cell { share: number; hole: SpanState | null; parts: [state: SpanState, slices: number][]; times: string[] }
interface CellGrades { text: string; parts: [grade: string, slices: number][] }
interface StoredSeries { ticker: string; kind: string; period_seconds: number; start: string; end: string; rows: number; cells: Cell[]; cell_grades?: CellGrades[] }
interface Inventory { within: string; columns: string[]; count: number; rows: number; size_bytes: number; series: StoredSeries[] }
interface Spans { count: number; spans: (TimeRange & { state: SpanState; sources: string[]; expected: string | null; reason: string; grade_text?: string })[] }
interface DayVerdict {
  ticker: string; kind: string; day: string; verdict: "agrees" | "differs" | "unchecked"; confirmed_share: number; difference_count: number;
  witnessed_share: number; has_probable_convention: boolean;
}
interface Difference { ticker: string; kind: string; time: string; witness: string; what: string; stored: string; witnessed: string }
interface Recording {
  name: string; kinds: string[]; periods: number[]; standby: boolean; markets: number; problems: string[]; hole_summary: string; holes: Hole[];
}
interface PendingFetch {
  fetch_id: string; purpose: "request" | "repair" | "update" | "backfill"; name: string; kind: string; period_seconds: number;
  start: string | null; end: string | null; state: string; progress: number | null; seconds_left: number | null; reason: string;
}
interface Hole { ticker: string; kind: string; period_seconds: number; start: string; end: string; state: "fetching" | "waiting" | "lost"; expected: string | null; reason: string }
interface Market {
  ticker: string; status: string; price_increment: string; amount_increment: string; contract_size: string | null; contract_asset: string | null;
}
interface Statistics {
  ticker: string; base: string; last: string | null; change_percent: string | null; high: string | null;
  low: string | null; volume: string | null; usd_volume: string | null;
}
interface Trigger {
  trigger_id: string; pattern: string; one_shot: boolean; cooldown_ms: number; expires_at: string | null; levels: [string, string][];
}
interface Firing {
  trigger_id: string; match_id: string; ticker: string; fired_at: string; is_late: boolean; is_replayed: boolean; matched: { price: string | null }[];
  pattern: string; is_simulated: boolean;
}
interface FiredAlert { trigger_id: string; pattern: string; price: string | null; is_late: boolean }
interface UserEvent {
  time: string; acknowledged: boolean;
  described: { title: string; text: string; is_problem: boolean; ticker: string | null; at: string | null; alert: FiredAlert | null };
}
interface Session {
  admitted: boolean; has_login: boolean; has_users: boolean; exchanges: string[]; label: string;
  user: string; roles: string[]; tickers: string[]; reads_servers: boolean;
}
interface SystemReport {
  processes: { title: string; health: string; role: string; error: string; memory_bytes: number | null }[];
  exchanges: { name: string; tickers: number; down: number; lagging: number; open_gaps: number; data_age_ms: number | null; reasons: string[] }[];
  lag: { topic: string; job: string; records: number; is_running: boolean }[];
  free_slots: number | null; busy_slots: number | null; unfinished_requests: number | null; queued_jobs: number | null;
  messages: number | null; rows: number | null; failures: { feed: string; state: string; reason: string }[];
  disk: { free_bytes: number; total_bytes: number; growth_bytes_per_day: number | null; days_left: number | null } | null;
  disk_warning: string; archive_bytes: number | null; memory_bytes: number | null; memory_bytes_max: number | null;
  spark_ui: string | null;
}
interface SystemPoint {
  time: string; messages_per_second: number | null; rows_per_second: number | null; archive_bytes: number | null; memory_bytes: number | null;
}
type Update =
  | ({ type: "bar" } & Bar)
  | ({ type: "tick" } & Tick)
  | ({ type: "book" } & Book)
  | ({ type: "derivative" } & DerivativeTicker)
  | ({ type: "liquidation" } & Liquidation)
  | { type: "book_unavailable"; reason: string }
  | { type: "state_changed"; topic: string; state: string; text: string }
  | { type: "lagging"; age_ms: number }
  | { type: "error"; topic: string; message: string }
  | { type: "caught_up" | "conflated" | "gap" | "loss" };

// Times are seconds since the epoch.
type Coverage = "stored" | "provisional" | "repaired" | "missing" | "live";
interface Bucket { time: number; bar?: Bar; fetched?: "stored" | "provisional"; repaired?: boolean }
interface Reading { time: number; text: string; lasts: number }
/** `seen` is null until the firings have been read once. */
interface Inbox { openedAt: number; seen: string[] | null; unread: number; shown: Firing[] }
interface Run { state: Coverage; from: number; to: number }

type AssetValue =
  | "price" | "spread_bps" | "basis_bps" | "funding_rate" | "settled_funding_rate" | "funding_paid" | "open_interest" | "volume"
  | "long_liquidations" | "short_liquidations" | "shown_rate" | "paid_sum";
/** The page adds `shown_rate`, `paid_sum` and `unpaid_steps`. */
type AssetRow = Record<AssetValue, number | null> & {
  time: string; asset: string; ticker: string; exchange: string; quote: string;
  basis_against: string | null; is_diverged: boolean; is_sample: boolean; missing: string[]; evidence: string; unpaid_steps: number;
};
type MarketValue =
  | "price" | "price_change_24h" | "quote_volume_24h" | "open_interest_value" | "basis_bps" | "funding_rate" | "funding_paid_7d" | "funding_paid_30d";
type MarketRow = Record<MarketValue, number | null> & {
  time: string; asset: string; ticker: string; exchange: string; market_type: string; quote: string;
  is_diverged: boolean; missing: string[]; evidence: string;
};
type FundingSpread = Record<"spread" | "partial_spread" | "highest_rate" | "lowest_rate", number | null> & {
  time: string; asset: string; markets: number; highest_ticker: string | null; lowest_ticker: string | null;
  absent: string[]; diverged: string[]; left_out: string[]; by_name: string[]; paid_spread?: number | null;
};
type DepthColumn = { amounts: number[] | null; trades: { price: number; amount: number; bought: number } | null };
