// Reads a topic forwards or backwards, and merges its partitions by time. The broker only scans offset ranges forwards,
// so reading backwards takes one window of offsets after another from the end.

import { get } from "./api";
import type { MessageRow, MessageSlice, ScanProgress, TopicOffsets } from "./types";

export interface ScanOptions {
  name: string;
  from: "newest" | "start" | "offset" | "time";
  /** The offset or the time to start at. */
  number?: number;
  partition?: number;
  search?: string;
  /** A field filter. */
  condition?: string;
  transactions?: string;
  formats: { key_format?: string; value_format?: string };
}

/** A range of one partition that has not been read completely. */
interface Lane {
  partition: number;
  from: number;
  upTo: number;
  /** The number of offsets in the next window. */
  span: number;
  /** The best rank that an unread record of this lane is expected to have. */
  frontier: number;
  /** For records that arrived while following, the time by which they are ranked instead of their own. */
  arrival?: number;
  window?: { from: number; next: number; upTo: number; requests: number; matches: number; undecoded: number; rank?: number };
}

export class Scan {
  /** The matching records, in the order in which they are shown. */
  found: MessageRow[] = [];
  /** The reasons why partitions could not be read. */
  readonly failures = new Map<number, string>();
  /** The reason why some record was not fully searched. */
  warning: string | null = null;
  /** The number of records that did not match and were not fully searched. */
  undecoded = 0;
  offsetsRead = 0;
  offsetsTotal = 0;
  /** The partitions whose failure is that their leader did not report its offsets. */
  private readonly unanswered = new Set<number>();
  private lanes: Lane[] = [];
  private topicId?: string;
  private readonly ends = new Map<number, number>();
  private readonly isBackwards: boolean;
  private readonly arrivals = new WeakMap<MessageRow, number>();

  constructor(readonly options: ScanOptions) {
    this.isBackwards = options.from === "newest";
  }

  get isComplete(): boolean {
    return this.lanes.length === 0;
  }

  get isSearch(): boolean {
    return !!(this.options.search || this.options.condition);
  }

  /** Reads one record without truncating it. */
  async whole(partition: number, offset: number): Promise<MessageRow> {
    const { name, formats } = this.options;
    const query = { name, id: this.topicId, ...formats, whole: "true", ranges: `${partition}:${offset}:${offset + 1}` };
    const { rows, scans } = await get<MessageSlice>("messages", query);

    if (!rows[0])
      throw new Error(scans[0]?.error ?? `Partition ${partition} has no record at offset ${offset}. It may have been deleted.`);
    return rows[0];
  }

  /** Adds the offsets that were written since the last call, or all offsets if the topic is new to this scan. */
  async discover(signal: AbortSignal): Promise<void> {
    const { name, from, number, partition: only, transactions } = this.options;
    const query = { name, from: this.isBackwards ? "start" : from, number, transactions };
    const { id, rows } = await get<TopicOffsets>("offsets", query, signal);
    signal.throwIfAborted();
    if (only != null && only >= rows.length) throw new Error(`The topic has no partition ${only}.`);
    if (id !== this.topicId) {
      [this.topicId, this.found, this.lanes, this.offsetsRead, this.offsetsTotal] = [id, [], [], 0, 0];
      [this.warning, this.undecoded] = [null, 0];
      this.ends.clear();
    }
    const added: Lane[] = [];
    rows.forEach((range, partition) => {
      if (only != null && only !== partition) return;
      if (!range) {
        this.unanswered.add(partition);
        this.failures.set(partition, "its leader did not answer");
        return;
      }
      const wasUnanswered = this.unanswered.delete(partition);
      if (wasUnanswered || !this.ends.has(partition)) this.failures.delete(partition);
      const [start, upTo] = [Math.max(range[0], this.ends.get(partition) ?? 0), range[1]];
      this.ends.set(partition, Math.max(start, upTo));
      if (start < upTo) added.push({ partition, from: start, upTo, span: 0, frontier: -Infinity });
    });
    const newest = this.found[0];
    for (const lane of added) {
      if (newest && this.isBackwards)
        lane.arrival = Math.max(this.timeOf(newest) + 1, this.timeOf(newest) * (1 + Number.EPSILON));
      lane.span = this.isSearch ? 512 : Math.ceil(100 / added.length) + 1;
      this.offsetsTotal += lane.upTo - lane.from;
    }
    this.lanes = [...this.lanes, ...added];
  }

  /** Returns whether no unread record is expected among the first `wanted` records. */
  has(wanted: number): boolean {
    const last = this.found[wanted - 1];
    return this.lanes.every((lane) => last != null && lane.frontier >= this.rank(this.timeOf(last)));
  }

  /** Reads from the lanes whose unread records come first. */
  async step(wanted: number, signal: AbortSignal): Promise<void> {
    const last = this.found[wanted - 1];
    const needed = this.lanes.filter((lane) => !last || lane.frontier < this.rank(this.timeOf(last)));
    const chosen = new Map<number, Lane>();
    for (const lane of needed.sort((one, other) => one.frontier - other.frontier || 0)) {
      if (chosen.size < PARTITIONS_MAX && !chosen.has(lane.partition)) chosen.set(lane.partition, lane);
    }
    const ranges = [...chosen.values()].map((lane) => {
      const from = this.isBackwards ? Math.max(lane.from, lane.upTo - lane.span) : lane.from;
      lane.window ??= { from, next: from, upTo: Math.min(lane.upTo, from + lane.span), requests: 0, matches: 0, undecoded: 0 };
      return `${lane.partition}:${lane.window.next}:${lane.window.upTo}`;
    });
    const { rows, scans } = await this.read(ranges.join(), signal);

    for (const row of rows) {
      const lane = chosen.get(row.partition)!;
      lane.window!.matches++;
      if (lane.arrival != null) this.arrivals.set(row, lane.arrival);
    }

    this.found = [...this.found, ...rows];
    for (const scanned of scans) this.advance(chosen.get(scanned.partition)!, scanned);
    this.lanes = this.lanes.filter((lane) => lane.from < lane.upTo);
    this.found.sort(
      (one, other) =>
        this.rank(this.timeOf(one) - this.timeOf(other)) ||
        this.rank(one.time - other.time) ||
        one.partition - other.partition ||
        this.rank(one.offset - other.offset),
    );
  }

  /** Forgets everything after the first `kept` records, so that following a topic needs bounded memory. */
  trim(kept: number): void {
    const last = this.found[kept - 1];
    if (!last) return;
    this.found = this.found.slice(0, kept);
    this.lanes = this.lanes.filter((lane) => lane.frontier < this.rank(this.timeOf(last)));
  }

  /** Yields every match from the scan's position to the present end, in the order of partitions and offsets. */
  async *everyMatch(signal: AbortSignal): AsyncGenerator<MessageRow[]> {
    const all = new Scan(this.options);
    await all.discover(signal);

    const [failure] = all.failures;
    if (failure) throw new Error(`Partition ${failure[0]} could not be read: ${failure[1]}.`);

    for (const { partition, from, upTo } of all.lanes) {
      for (let next = from; next < upTo;) {
        const { rows, scans } = await all.read(`${partition}:${next}:${upTo}`, signal);
        const scanned = scans[0]!;
        if (scanned.error) throw new Error(`Partition ${partition} could not be read: ${scanned.error}.`);

        next = scanned.is_at_end ? upTo : scanned.next;
        yield rows;
      }
    }
  }

  private async read(ranges: string, signal: AbortSignal): Promise<MessageSlice> {
    const { name, from, number = 0, search: filter, condition, transactions, formats } = this.options;
    const zone = condition && Intl.DateTimeFormat().resolvedOptions().timeZone;
    const query = { name, id: this.topicId, filter, condition, zone, transactions, ...formats, ranges };
    const slice = await get<MessageSlice>("messages", query, signal);
    signal.throwIfAborted();

    // Records with earlier timestamps can follow the first one of a time.
    return from === "time" ? { ...slice, rows: slice.rows.filter((it) => it.time >= number) } : slice;
  }

  private timeOf(row: MessageRow): number {
    return this.arrivals.get(row) ?? row.time;
  }

  /** Converts a time or an offset to a number that is lower for records that are shown earlier. */
  private rank(value: number): number {
    return this.isBackwards ? -value : value;
  }

  private advance(lane: Lane, { next, is_at_end, times, error, warning, undecoded }: ScanProgress): void {
    this.warning ??= warning;
    this.undecoded += undecoded;

    const window = lane.window!;
    window.undecoded += undecoded;
    if (error) {
      this.failures.set(lane.partition, error);
      this.unanswered.delete(lane.partition);
      lane.from = lane.upTo;
      return;
    }
    const reached = is_at_end ? window.upTo : Math.min(next, window.upTo);
    this.offsetsRead += reached - window.next;
    if (reached > window.next) window.requests++;
    window.next = reached;
    if (lane.arrival != null) window.rank = -lane.arrival;
    else if (times) window.rank = this.isBackwards ? (window.rank ?? -times[0]) : times[1];

    // A large window has run into many matches. Reading it to its end would collect far more than a page.
    if (window.matches > WINDOW_MATCHES_MAX && window.upTo - reached > WINDOW_MATCHES_MAX) {
      lane.span = Math.ceil((window.upTo - reached) / 8);
      lane.window = undefined;

      if (this.isBackwards) {
        this.offsetsRead -= reached - window.from;
        this.undecoded -= window.undecoded;
        this.found = this.found.filter(
          (it) => it.partition !== lane.partition || it.offset < window.from || it.offset >= reached,
        );
      } else {
        lane.from = reached;
        lane.frontier = window.rank ?? lane.frontier;
      }
    }

    if (reached < window.upTo) return;
    if (this.isBackwards) lane.upTo = window.from;
    else lane.from = window.upTo;
    lane.frontier = window.rank ?? lane.frontier;
    // Windows grow while they are cheap and hold few matches, and shrink if the records are large.
    if (window.requests <= 2 && window.matches <= 50) lane.span = Math.min(lane.span * 2, SPAN_MAX);
    else if (window.requests > 4) lane.span = Math.ceil(lane.span / 2);
    lane.window = undefined;
  }
}

/** The broker scans at most this many partitions in one request. */
const PARTITIONS_MAX = 32;
const SPAN_MAX = 131_072;
const WINDOW_MATCHES_MAX = 200;
