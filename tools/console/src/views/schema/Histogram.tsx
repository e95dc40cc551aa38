import type { ColumnStatistics } from "../../api/statistics";
import { preview } from "../../lib/cells";
import { NONE, count } from "../../lib/format";
import { greatest } from "../../lib/numbers";
import { Empty } from "../../ui/States";
import { Table, Value } from "../../ui/Table";
import { type Bin, buckets, equalWidthBins } from "./bins";

function Bars({
  bins,
  size,
  title,
}: {
  bins: { fraction: number }[];
  size: "small" | "large";
  title?: (at: number) => string;
}) {
  const most = greatest(bins, ({ fraction }) => fraction) || 1;
  return (
    <div class={`bars ${size}`} role="img" aria-label="Distribution">
      {bins.map(({ fraction }, at) => (
        <span key={at} title={title?.(at)}>
          <i style={{ height: `${(fraction / most) * 100}%` }} />
        </span>
      ))}
    </div>
  );
}

/** A small picture of the distribution, or of the most common values where values have no scale. */
export function HistogramBars({ column }: { column: ColumnStatistics }) {
  const bins = equalWidthBins(column) ?? column.most_common.slice(0, 24);
  return bins.length > 0 ? <Bars bins={bins} size="small" /> : <span class="muted">{NONE}</span>;
}

export function Histogram({ column, rows }: { column: ColumnStatistics; rows: number }) {
  const bins = equalWidthBins(column);
  if (!bins) return <Buckets bins={buckets(column)} rows={rows} />;
  const title = (at: number) =>
    `${bins[at]?.from ?? ""} to ${bins[at]?.to ?? ""}: about ${count((bins[at]?.fraction ?? 0) * rows)} rows`;
  return (
    <figure class="histogram">
      <small>{count(greatest(bins, ({ fraction }) => fraction) * rows)} rows</small>
      <Bars bins={bins} size="large" title={title} />
      <figcaption>
        {[bins[0]?.from, bins[bins.length / 2]?.from, bins.at(-1)?.to].map((label, at) => (
          <span key={at}>{preview(label ?? "", 24)}</span>
        ))}
      </figcaption>
    </figure>
  );
}

/** Buckets of text have equal heights and no widths, so their bounds say more than bars would. */
function Buckets({ bins, rows }: { bins: Bin[]; rows: number }) {
  if (bins.length === 0)
    return <Empty title="No histogram">The most common values cover this column, or its type has no order.</Empty>;
  return (
    <div class="limited">
      <Table
        label="Buckets"
        rows={bins}
        columns={[
          { title: "From", kind: "code", cell: ({ from }) => <Value text={from} /> },
          { title: "To", kind: "code", cell: ({ to }) => <Value text={to} /> },
          { title: "Rows", kind: "number", cell: ({ fraction }) => count(fraction * rows) },
        ]}
      />
    </div>
  );
}
