// The parts of the API's responses that the page uses.
interface TimeRange { start: string; end: string }
interface Bar {
  start: string; open: string; high: string; low: string; close: string; volume: string | null;
  is_final: boolean; incomplete: boolean; revision: number;
}
interface Bars { warning: string; coverage: TimeRange[]; provisional: TimeRange[]; rows: Bar[] }
interface Tick { trade_id: string; time: string; price: string; amount: string; taker_buy: boolean }
interface Market { ticker: string; status: string }
interface Statistics {
  ticker: string; base: string; last: string | null; change_percent: string | null; high: string | null;
  low: string | null; volume: string | null; usd_volume: string | null;
}
interface Trigger { trigger_id: string; pattern: string; one_shot: boolean; cooldown_ms: number; expires_at: string | null }
interface Firing { trigger_id: string; ticker: string; fired_at: string; is_late: boolean; matched: { price: string | null }[] }
interface UserEvent { time: string; type: string; acknowledged: boolean; payload: string }
interface Session { admitted: boolean; has_login: boolean; has_users: boolean; exchanges: string[]; label: string }
interface SystemReport {
  processes: { name: string; health: string; role: string; error: string }[];
  exchanges: { name: string; tickers: number; down: number; lagging: number; open_gaps: number; data_age_ms: number | null; reasons: string[] }[];
  lag: { topic: string; job: string; records: number; is_running: boolean }[];
  free_slots: number | null; busy_slots: number | null; unfinished_requests: number | null; queued_jobs: number | null;
}
type Update =
  | ({ type: "bar" } & Bar)
  | ({ type: "tick" } & Tick)
  | { type: "state_changed"; state: string; text: string }
  | { type: "lagging"; age_ms: number }
  | { type: "error"; message: string }
  | { type: "caught_up" | "conflated" | "gap" | "loss" };

// Times are seconds since the epoch.
type Coverage = "stored" | "provisional" | "repaired" | "missing" | "live";
interface Bucket { time: number; bar?: Bar; fetched?: "stored" | "provisional"; repaired?: boolean }
interface Run { state: Coverage; from: number; to: number }
