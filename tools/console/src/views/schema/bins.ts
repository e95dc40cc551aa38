// Turns the planner's equal-depth histogram into bars.
import type { ColumnStatistics } from "../../api/statistics";
import { isNumericType } from "../../lib/cells";
import { clamp, sum } from "../../lib/numbers";

export interface Bin {
  from: string;
  to: string;
  /** Of all rows of the table. */
  fraction: number;
}

const BINS = 24;

interface Scale {
  read: (text: string) => number;
  write: (value: number) => string;
}

function scaleOf(type: string): Scale | undefined {
  if (isNumericType(type))
    return {
      read: Number,
      write: (value) => String(Math.abs(value) >= 1000 ? Math.round(value) : Number(value.toPrecision(4))),
    };
  if (!/^(date|timestamp[^[]*)$/.test(type)) return undefined;
  // The zone is left out, so that labels are in the zone of the bounds.
  const read = (text: string) =>
    /^\d{4}-.*\d$/.test(text) ? Date.parse(`${text.slice(0, 10)}T${text.slice(11, 19) || "00:00:00"}Z`) : NaN;
  return {
    read,
    write: (value) =>
      new Date(value)
        .toISOString()
        .slice(0, type === "date" ? 10 : 19)
        .replace("T", " "),
  };
}

/**
 * Bars of equal width over the range of a numeric or time column, with the most common values added. Values are taken
 * to be spread evenly within a bucket. Undefined if the values are not on a finite scale.
 */
export function equalWidthBins(column: ColumnStatistics): Bin[] | undefined {
  const scale = scaleOf(column.type);
  if (!scale) return undefined;
  const spans = [
    ...buckets(column).map(({ from, to, fraction }) => ({ low: scale.read(from), high: scale.read(to), fraction })),
    ...column.most_common.map(({ value, fraction }) => ({ low: scale.read(value), high: scale.read(value), fraction })),
  ];
  const start = Math.min(...spans.map(({ low }) => low));
  const width = (Math.max(...spans.map(({ high }) => high)) - start) / BINS;
  if (!Number.isFinite(width) || width <= 0) return undefined;
  return Array.from({ length: BINS }, (_, at) => {
    const [from, to] = [start + at * width, start + (at + 1) * width];
    const share = ({ low, high }: (typeof spans)[number]) =>
      high > low
        ? Math.max(0, Math.min(high, to) - Math.max(low, from)) / (high - low)
        : Number(clamp(Math.floor((low - start) / width), 0, BINS - 1) === at);
    return {
      from: scale.write(from),
      to: scale.write(to),
      fraction: sum(spans, (span) => span.fraction * share(span)),
    };
  });
}

/** The histogram as it is stored: each bucket has the same share of the values that are not NULL or most common. */
export function buckets({ histogram, null_fraction: nulls, most_common: common }: ColumnStatistics): Bin[] {
  const fraction = Math.max(0, 1 - (nulls ?? 0) - sum(common, (value) => value.fraction)) / (histogram.length - 1);
  return histogram.slice(1).map((to, at) => ({ from: histogram[at] ?? to, to, fraction }));
}
