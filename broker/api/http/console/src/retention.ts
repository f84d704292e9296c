// Works out whether a change of configs lets retention or compaction delete a topic's existing records, or ends its backups.

import { get } from "./api";
import { bytes, duration, plural } from "./format";
import type { TopicOffsets } from "./types";

type Configs = Record<string, string | null | undefined>;

/** Returns the warning that the user must confirm, or nothing if the change endangers no record. */
export async function deletionWarning(topic: string, before: Configs, after: Configs): Promise<string | undefined> {
  const turns = (name: string, value: string) => after[name]?.toLowerCase() === value && before[name]?.toLowerCase() !== value;
  if (turns("raftline.backup", "false")) return "New backups will leave out all records of the topic.";
  if (turns("raftline.backup", "auto") && before["raftline.backup"] === "true")
    return "New backups will leave out the topic if the cluster backs up only selected topics.";
  if (turns("remote.log.copy.disable", "true")) return "Backups will leave out the records that are not uploaded yet.";

  const old = limits(before);
  const wanted = limits(after);
  const rules = [];
  if (wanted.size < old.size) rules.push(`${bytes(wanted.size)} per partition`);
  if (wanted.compacts && !old.compacts) rules.push("only the last record of each key");

  // Only an age limit has a known position from which records are safe.
  const keptFrom = rules.length ? { from: "end" } : { from: "time", number: Math.max(0, Date.now() - wanted.age) };
  if (wanted.age < old.age) rules.push(`records for ${duration(wanted.age)}`);
  if (!rules.length) return undefined;

  const records = await recordsBefore(topic, keptFrom).catch(() => NaN);
  if (records === 0) return undefined;

  const amount = Number.isNaN(records) ? "an unknown number of records" : `up to ${plural(records, "record")}`;
  return `The topic will keep ${rules.join(", and ")}. This can permanently delete ${amount}.`;
}

function limits(configs: Configs) {
  const policy = configs["cleanup.policy"] ?? "delete";
  function limit(name: string) {
    const value = Number(configs[name] || NaN);
    return policy.includes("delete") && value >= 0 ? value : Infinity;
  }
  return { age: limit("retention.ms"), size: limit("retention.bytes"), compacts: policy.includes("compact") };
}

/** Counts the offsets before a position. Returns NaN if a partition has no leader. */
async function recordsBefore(name: string, position: { from: string; number?: number }): Promise<number> {
  const starts = await get<TopicOffsets>("offsets", { name, from: "start" });
  const ends = await get<TopicOffsets>("offsets", { name, ...position });
  return starts.rows.reduce((sum, start, index) => sum + (ends.rows[index]?.[0] ?? NaN) - (start?.[0] ?? NaN), 0);
}
