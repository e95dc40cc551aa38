// Numbers for display. Each function shows a missing value as a dash.

type Maybe = number | null | undefined;

export const NONE = "–";
const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

const threeDigits = (value: number) => String(value >= 100 ? Math.round(value) : Number(value.toPrecision(3)));

export function count(value: Maybe): string {
  return value == null ? NONE : whole.format(value);
}

export function compact(value: Maybe): string {
  return value == null ? NONE : short.format(Math.round(value * 100) / 100);
}

export function plural(value: number, noun: string): string {
  return `${count(value)} ${noun}${value === 1 ? "" : "s"}`;
}

export function bytes(value: Maybe): string {
  if (value == null) return NONE;
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1);
  return `${threeDigits(value / 1024 ** power)} ${units[power] ?? ""}`;
}

export function millis(value: Maybe): string {
  if (value == null) return NONE;
  if (value >= 1000) return `${threeDigits(value / 1000)} s`;
  return value >= 1 || value === 0 ? `${threeDigits(value)} ms` : `${threeDigits(value * 1000)} µs`;
}

export function percent(fraction: Maybe): string {
  return fraction == null ? NONE : `${threeDigits(fraction * 100)}%`;
}

export function uptime(seconds: Maybe): string {
  if (seconds == null) return NONE;
  const minutes = Math.floor(seconds / 60);
  const hours = Math.floor(minutes / 60);
  if (hours >= 24) return `${Math.floor(hours / 24)} d ${hours % 24} h`;
  if (hours > 0) return `${hours} h ${minutes % 60} min`;
  return minutes > 0 ? `${minutes} min` : `${Math.floor(seconds)} s`;
}

export function dateTime(time: number | string): string {
  return new Date(time).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "medium" });
}
