// Numbers, sizes, durations and times in human units.

type Amount = number | null | undefined;

export const NONE = "–";

export const count = (number: Amount): string => number?.toLocaleString("en") ?? NONE;

export const plural = (number: number, noun: string, many = `${noun}s`): string =>
  `${count(number)} ${number === 1 ? noun : many}`;

export const compact = (number: Amount): string =>
  number?.toLocaleString("en", { notation: "compact", maximumFractionDigits: 1 }) ?? NONE;

export const perSecond = (number: Amount): string => (number == null ? NONE : `${compact(number)}/s`);

export function bytes(number: Amount): string {
  if (number == null) return NONE;
  const power = Math.min(5, Math.floor(Math.log2(Math.max(number, 1)) / 10));
  return `${Number((number / 1024 ** power).toFixed(power ? 1 : 0))} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
}

export function duration(ms: Amount): string {
  if (ms == null) return NONE;
  const units = { day: 86_400_000, hour: 3_600_000, minute: 60_000, second: 1000 };
  const unit = Object.entries(units).find(([, size]) => ms >= size);
  return unit ? plural(Number((ms / unit[1]).toFixed(ms < 10 * unit[1] ? 1 : 0)), unit[0]) : `${Number(ms.toFixed(2))} ms`;
}

/** Says how long before `now` a time was, such as "5 minutes ago". */
export const ago = (ms: number, now = Date.now()): string => (now - ms < 1000 ? "just now" : `${duration(now - ms)} ago`);

/** Formats a time in the browser's time zone. */
export function localTime(ms: number): string {
  const shifted = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  return Number.isNaN(shifted.getTime()) ? `${ms}` : shifted.toISOString().replace("T", " ").replace("Z", "");
}

/** Formats a time to the second, with the browser's offset from UTC. */
export function zonedTime(ms: number): string {
  const minutes = -new Date(ms).getTimezoneOffset();
  const offset = new Date(Math.abs(minutes || 0) * 60_000).toISOString().slice(11, 16);
  return `${localTime(ms).slice(0, 19)}${minutes < 0 ? "-" : "+"}${offset}`;
}

/** Formats a config's value in the unit that its name implies. */
export function configValue(name: string, value: string): string {
  const units = unitsOf(name);
  if (!units || !/^-?\d+$/.test(value)) return value;
  const number = Number(value);
  if (number === -1 || number >= 2 ** 62) return "unlimited";
  return number < 0 ? value : units === TIME_UNITS ? duration(number) : bytes(number);
}

/** Returns a config's value with the largest unit that represents it exactly, for editing. */
export function editableValue(name: string, value: string): string {
  const number = /^\d{1,15}$/.test(value) ? Number(value) : 0;
  const exact = Object.entries(unitsOf(name) ?? {}).filter(([, size]) => number > 0 && size > 1 && number % size === 0);
  const [unit, size] = exact.sort(([, one], [, other]) => other - one)[0] ?? [];
  return size ? `${number / size}${unit}` : value;
}

export function unitHint(name: string): string | undefined {
  const units = unitsOf(name);
  return units && (units === TIME_UNITS ? "Such as 90s, 12h or 7d." : "Such as 500MB or 1GiB.");
}

function unitsOf(name: string): Record<string, number> | undefined {
  return /[.-]ms$/.test(name) ? TIME_UNITS : /[.-]bytes$|_byte_rate$/.test(name) ? SIZE_UNITS : undefined;
}

const TIME_UNITS = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };
const SIZE_UNITS = { B: 1, kB: 1e3, MB: 1e6, GB: 1e9, TB: 1e12, KiB: 2 ** 10, MiB: 2 ** 20, GiB: 2 ** 30, TiB: 2 ** 40 };
