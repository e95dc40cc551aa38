import { useEffect, useRef } from "preact/hooks";
import type { Table as CatalogTable } from "../../api/catalog";
import { type ColumnStatistics, type TableStatistics, loadStatistics } from "../../api/statistics";
import { addressWith, useRoute } from "../../app/router";
import { NONE, bytes, count, dateTime, percent, plural } from "../../lib/format";
import { greatest } from "../../lib/numbers";
import { useResource } from "../../lib/resource";
import { Card } from "../../ui/Layout";
import { Meter } from "../../ui/Meter";
import { Empty, Loaded } from "../../ui/States";
import { Table, Value } from "../../ui/Table";
import { Histogram, HistogramBars } from "./Histogram";

export function Statistics({ table }: { table: CatalogTable }) {
  const statistics = useResource([], (signal) => loadStatistics(table, signal));
  const { reload } = statistics;
  // The catalog is loaded anew after ANALYZE, which makes `table` a new object.
  const loadedFor = useRef(table);
  useEffect(() => {
    if (loadedFor.current !== table) reload();
    loadedFor.current = table;
  }, [table, reload]);
  return (
    <Loaded resource={statistics}>
      {(data) =>
        data.row_count === null ? (
          <Empty title="This table has not been analyzed">
            Analyze collects row counts, cardinalities and histograms.
          </Empty>
        ) : (
          <Columns statistics={data} rows={data.row_count} />
        )
      }
    </Loaded>
  );
}

function Columns({ statistics: { columns, analyzed_at: time }, rows }: { statistics: TableStatistics; rows: number }) {
  const { query } = useRoute();
  const selected = columns.find(({ name }) => name === query.column) ?? columns[0];
  const link = (column: ColumnStatistics) => (
    <a href={addressWith({ column: column.name })} aria-current={column === selected}>
      <strong>{column.name}</strong>
    </a>
  );
  return (
    <>
      <Card
        title="Column statistics"
        note={`${plural(rows, "row")}${time ? `, analyzed ${dateTime(time)}` : ""}`}
        flush
      >
        <div class="limited">
          <Table
            label="Column statistics"
            rows={columns}
            columns={[
              { title: "Column", cell: link },
              { title: "Type", kind: "code", cell: ({ type }) => type },
              {
                title: "Distinct values",
                cell: ({ distinct }) => <Meter value={distinct ?? 0} max={rows} text={count(distinct)} />,
              },
              { title: "NULL", kind: "number", cell: (column) => percent(column.null_fraction) },
              { title: "Mean size", kind: "number", cell: (column) => bytes(column.average_bytes) },
              { title: "Distribution", cell: (column) => <HistogramBars column={column} /> },
            ]}
          />
        </div>
      </Card>
      {selected && (
        <div class="columns">
          <Card title={`Histogram of ${selected.name}`}>
            <Histogram column={selected} rows={rows} />
          </Card>
          <Card title={`Most common values of ${selected.name}`} flush>
            <MostCommon column={selected} rows={rows} />
          </Card>
        </div>
      )}
    </>
  );
}

function MostCommon({ column: { most_common: values }, rows }: { column: ColumnStatistics; rows: number }) {
  if (values.length === 0)
    return <Empty title="No value stands out">None is clearly more frequent than the others.</Empty>;
  const most = greatest(values, ({ fraction }) => fraction);
  return (
    <div class="limited">
      <Table
        label="Most common values"
        rows={values}
        columns={[
          { title: "Value", kind: "code", cell: ({ value }) => <Value text={value} /> },
          { title: "Rows", kind: "number", cell: ({ fraction }) => (rows > 0 ? count(fraction * rows) : NONE) },
          {
            title: "Share",
            kind: "number",
            cell: ({ fraction }) => <Meter value={fraction} max={most} text={percent(fraction)} />,
          },
        ]}
      />
    </div>
  );
}
