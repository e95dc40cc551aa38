import type { Activity, Order, StatementTimes } from "../../api/activity";
import { addressWith } from "../../app/router";
import { preview } from "../../lib/cells";
import { count, millis, percent } from "../../lib/format";
import { Button } from "../../ui/Button";
import { Card } from "../../ui/Layout";
import { Meter } from "../../ui/Meter";
import { Search } from "../../ui/Search";
import { Empty } from "../../ui/States";
import { Table, type TableColumn } from "../../ui/Table";
import { explainInEditor } from "../sql/commands";
import { hasPlan, withCasts } from "../sql/statements";

type Props = Pick<Activity, "statements" | "statement_count" | "total_ms"> & { order: Order };

export function Statements({ statements, statement_count: matching, total_ms: total, order }: Props) {
  return (
    <Card
      title="Statements"
      note={`${count(statements.length)} of ${count(matching)}, since the last reset or restart`}
      actions={<Search label="Search statements" />}
      flush
    >
      {statements.length === 0 ? (
        <Empty title={total > 0 ? "No statement matches" : "No statement has run yet"} />
      ) : (
        <Table label="Statements" rows={statements} columns={columns(order, total)} />
      )}
    </Card>
  );
}

function columns(order: Order, total: number): TableColumn<StatementTimes>[] {
  const sortable = (title: string, key: Order, format: typeof count): TableColumn<StatementTimes> => ({
    title,
    kind: "number",
    cell: (row) => format(row[key]),
    sort: { href: addressWith({ order: key }), isCurrent: key === order },
  });
  return [
    {
      title: "Statement",
      kind: "prose",
      cell: ({ query }) => (
        <span class="wrapped" title={query}>
          {preview(query.replace(/\s+/g, " "), 110)}
        </span>
      ),
    },
    { title: "User", cell: (row) => row.user },
    { title: "Database", cell: (row) => row.database },
    {
      title: "Share of time",
      cell: ({ total_ms: own }) => <Meter value={own} max={total} text={percent(total && own / total)} />,
    },
    sortable("Total", "total_ms", millis),
    sortable("Calls", "calls", count),
    sortable("Mean", "mean_ms", millis),
    sortable("Longest", "max_ms", millis),
    sortable("Rows", "rows", count),
    {
      title: "Actions",
      kind: "actions",
      cell: ({ database, query }) =>
        database !== null &&
        hasPlan(query) && (
          <Button
            kind="quiet"
            title="Explain it in the editor, without running it"
            onClick={() => explainInEditor(database, withCasts(query))}
          >
            Plan
          </Button>
        ),
    },
  ];
}
