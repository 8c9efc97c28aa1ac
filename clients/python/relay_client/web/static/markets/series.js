// Joins stored and live bars, and knows how complete each bucket is. No I/O.
import { seconds } from "../time.js";

const WEEK = 604_800;
const FIRST_MONDAY = 345_600;
/** How long after its end a bar still counts as live, because its final version is on the way. */
export const CLOSING_SECONDS = 5;
/** A second without a trade has no live bar, and is known only once it is stored and has been read back. */
const STORING_SECONDS = 90;

/**
 * Returns, by the start of each bucket, the newest reading before its end. One from before the bucket counts only while it lasts.
 * @param {Reading[]} readings @param {Bucket[]} buckets @param {number} period
 */
export function valuesByBucket(readings, buckets, period) {
  const waiting = readings.toSorted((a, b) => b.time - a.time);
  /** @type {Map<number, string>} */
  const values = new Map();
  /** @type {Reading | undefined} */
  let newest;
  for (const { time } of buckets) {
    while ((waiting.at(-1)?.time ?? Infinity) < time + period) newest = waiting.pop();
    if (newest && (newest.time >= time || newest.time + newest.lasts > time)) values.set(time, newest.text);
  }
  return values;
}

export class Series {
  /** One for every period without a break, so that missing time takes up room in the chart. @type {Bucket[]} */
  buckets = [];

  /** @param {number} period */
  constructor(period) {
    this.period = period;
  }

  /** Few exchanges have candles of seconds, so those are made from the stored trades. */
  get isOfTrades() {
    return this.period < 60;
  }

  /** Returns the start of the bucket that holds a time. @param {number} time */
  align(time) {
    const origin = this.period % WEEK ? 0 : FIRST_MONDAY;
    return Math.floor((time - origin) / this.period) * this.period + origin;
  }

  /** @param {number} time */
  index(time) {
    return (time - this.buckets[0].time) / this.period;
  }

  /** Returns the buckets of [from, to), adding what is absent. @param {number} from @param {number} to */
  within(from, to) {
    const { buckets, period } = this;
    if (!buckets.length) buckets.push({ time: from });
    while (buckets[0].time > from) buckets.unshift({ time: buckets[0].time - period });
    while (buckets.length < this.index(to)) buckets.push({ time: buckets[0].time + buckets.length * period });
    return buckets.slice(this.index(from), this.index(to));
  }

  /** @param {number} from @param {number} to @param {Bars} stored @param {TimeRange[]} repaired */
  addStored(from, to, stored, repaired) {
    const bars = new Map(stored.rows.map((bar) => [seconds(bar.start), bar]));
    for (const bucket of this.within(from, to)) {
      /** @param {TimeRange} range */
      const overlaps = (range) => seconds(range.start) < bucket.time + this.period && bucket.time < seconds(range.end);
      const bar = bars.get(bucket.time);
      bucket.repaired ||= repaired.some(overlaps);
      // Responses can overtake each other, so a bucket never becomes less certain.
      if (stored.coverage.some(overlaps)) Object.assign(bucket, { bar, fetched: "stored" });
      else if (bucket.fetched !== "stored" && stored.provisional.some(overlaps)) {
        Object.assign(bucket, { bar: bar ?? bucket.bar, fetched: "provisional" });
      } else if (bar) this.addLive(bar);
    }
  }

  /** @param {Bar} bar */
  addLive(bar) {
    const time = seconds(bar.start);
    if (!this.buckets.length || time < this.buckets[0].time) return;
    const [bucket] = this.within(time, time + this.period);
    const isStale = bucket.bar?.is_final && (!bar.is_final || bar.revision < bucket.bar.revision);
    if (!isStale && !(bucket.fetched && bucket.bar)) bucket.bar = bar;
  }

  /** @param {Bucket} bucket @param {number} now @returns {Coverage} */
  state({ time, bar, fetched, repaired }, now) {
    if (fetched || (bar?.is_final && !bar.incomplete)) return repaired ? "repaired" : (fetched ?? "provisional");
    return time + this.period + (this.isOfTrades ? STORING_SECONDS : CLOSING_SECONDS) > now ? "live" : "missing";
  }

  /** Returns the ranges of equal state. @param {number} now */
  runs(now) {
    /** @type {Run[]} */
    const runs = [];
    for (const bucket of this.buckets) {
      const [state, last, to] = [this.state(bucket, now), runs.at(-1), bucket.time + this.period];
      if (last?.state === state) last.to = to;
      else runs.push({ state, from: bucket.time, to });
    }
    return runs;
  }
}
