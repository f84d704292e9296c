// Reads a topic forwards or backwards, and merges its partitions by time. The broker only scans offset ranges forwards,
// so reading backwards takes one window of offsets after another from the end.

import { get } from "./api";

/** A record. Its key, value and headers are in base64, and may be truncated. */
export interface Message {
  partition: number;
  offset: number;
  time: number;
  key: string | null;
  value: string | null;
  size: number | null;
  headers: [string, string | null][];
}

export interface ScanOptions {
  name: string;
  from: "newest" | "start" | "offset" | "time";
  /** The offset or the time to start at. */
  number?: number;
  partition?: number;
  search: string;
  transactions: string;
}

/** For each partition, the offset at the requested position and the end offset. Null if it has no leader. */
export interface Offsets {
  id: string;
  rows: ([number, number] | null)[];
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
  window?: { from: number; next: number; upTo: number; requests: number; matches: number; rank?: number };
}

interface Scanned {
  partition: number;
  next: number;
  is_at_end: boolean;
  times: [first: number, last: number] | null;
  error?: string;
}

export class Scan {
  /** The matching records, in the order in which they are shown. */
  found: Message[] = [];
  /** The reasons why partitions could not be read. */
  readonly failures = new Map<number, string>();
  offsetsRead = 0;
  offsetsTotal = 0;
  /** The partitions whose failure is that their leader did not report its offsets. */
  private readonly unanswered = new Set<number>();
  private lanes: Lane[] = [];
  private topicId?: string;
  private readonly ends = new Map<number, number>();
  private readonly isBackwards: boolean;

  constructor(readonly options: ScanOptions) {
    this.isBackwards = options.from === "newest";
  }

  get isComplete(): boolean {
    return this.lanes.length === 0;
  }

  /** Adds the offsets that were written since the last call, or all offsets if the topic is new to this scan. */
  async discover(signal: AbortSignal): Promise<void> {
    const { name, from, number, partition: only, transactions } = this.options;
    const query = { name, from: this.isBackwards ? "start" : from, number, transactions };
    const { id, rows } = await get<Offsets>("offsets", query, signal);
    signal.throwIfAborted();
    if (only != null && only >= rows.length) throw new Error(`The topic has no partition ${only}.`);
    if (id !== this.topicId) {
      [this.topicId, this.found, this.lanes, this.offsetsRead, this.offsetsTotal] = [id, [], [], 0, 0];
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
    for (const lane of added) {
      lane.span = this.options.search ? 512 : Math.ceil(100 / added.length) + 1;
      this.offsetsTotal += lane.upTo - lane.from;
    }
    this.lanes = [...this.lanes, ...added];
  }

  /** Returns whether no unread record is expected among the first `wanted` records. */
  has(wanted: number): boolean {
    const last = this.found[wanted - 1];
    return this.lanes.every((lane) => last != null && lane.frontier >= this.rank(last.time));
  }

  /** Reads from the lanes whose unread records come first. */
  async step(wanted: number, signal: AbortSignal): Promise<void> {
    const last = this.found[wanted - 1];
    const needed = this.lanes.filter((lane) => !last || lane.frontier < this.rank(last.time));
    const chosen = new Map<number, Lane>();
    for (const lane of needed.sort((one, other) => one.frontier - other.frontier || 0)) {
      if (chosen.size < PARTITIONS_MAX && !chosen.has(lane.partition)) chosen.set(lane.partition, lane);
    }
    const ranges = [...chosen.values()].map((lane) => {
      const from = this.isBackwards ? Math.max(lane.from, lane.upTo - lane.span) : lane.from;
      lane.window ??= { from, next: from, upTo: Math.min(lane.upTo, from + lane.span), requests: 0, matches: 0 };
      return `${lane.partition}:${lane.window.next}:${lane.window.upTo}`;
    });
    const { name, search: filter, transactions } = this.options;
    const query = { name, id: this.topicId, filter, transactions, ranges: ranges.join() };
    const { rows, scans } = await get<{ rows: Message[]; scans: Scanned[] }>("messages", query, signal);
    signal.throwIfAborted();
    for (const row of rows) chosen.get(row.partition)!.window!.matches++;
    for (const scanned of scans) this.advance(chosen.get(scanned.partition)!, scanned);
    this.lanes = this.lanes.filter((lane) => lane.from < lane.upTo);
    this.found = [...this.found, ...rows].sort(
      (one, other) => this.rank(one.time - other.time) || one.partition - other.partition || this.rank(one.offset - other.offset),
    );
  }

  /** Forgets everything after the first `kept` records, so that following a topic needs bounded memory. */
  trim(kept: number): void {
    const last = this.found[kept - 1];
    if (!last) return;
    this.found = this.found.slice(0, kept);
    this.lanes = this.lanes.filter((lane) => lane.frontier < this.rank(last.time));
  }

  /** Converts a time or an offset to a number that is lower for records that are shown earlier. */
  private rank(value: number): number {
    return this.isBackwards ? -value : value;
  }

  private advance(lane: Lane, { next, is_at_end, times, error }: Scanned): void {
    const window = lane.window!;
    if (error) {
      this.failures.set(lane.partition, error);
      this.unanswered.delete(lane.partition);
      lane.from = lane.upTo;
      return;
    }
    const reached = is_at_end ? window.upTo : Math.min(next, window.upTo);
    this.offsetsRead += reached - window.next;
    window.next = reached;
    window.requests++;
    if (times) window.rank = this.isBackwards ? (window.rank ?? -times[0]) : times[1];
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
const SPAN_MAX = 16_384;
