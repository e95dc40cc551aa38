import { bytes, count, millis } from "../../lib/format";
import { Facts } from "../../ui/Facts";
import { Table, type TableColumn } from "../../ui/Table";
import { type Fragment, type Operator, byNode } from "./plan";

const MEASURES: TableColumn<Pick<Fragment, "estimatedRows" | "rows" | "timeMs">>[] = [
  { title: "Estimate", kind: "number", cell: ({ estimatedRows }) => count(estimatedRows) },
  { title: "Rows", kind: "number", cell: ({ rows }) => count(rows) },
  { title: "Time", kind: "number", cell: ({ timeMs }) => millis(timeMs) },
];

export function OperatorDetails({ operator }: { operator: Operator }) {
  const { title, details, fragments, cost, loops, startupMs } = operator;
  const sent = fragments.flatMap((fragment) => fragment.bytes ?? []);
  const facts: [string, string][] = [...details, ["Estimated cost", count(cost)]];
  if (startupMs !== undefined) facts.push(["Start-up time", millis(startupMs)]);
  if (loops !== undefined) facts.push(["Loops", count(loops)]);
  if (sent.length > 0) facts.push(["Received", bytes(sent.reduce((total, size) => total + size))]);
  return (
    <aside class="plan-details" aria-label="Operator" tabIndex={0}>
      <h3>{title}</h3>
      <Facts items={facts.map(([name, value]) => [name, <code key={name}>{value}</code>])} />
      {fragments.length > 0 && (
        <>
          <Table
            label="By node"
            rows={byNode(fragments)}
            columns={[
              { title: "Node", cell: ({ node }) => node },
              { title: "Tablets", kind: "number", cell: (row) => row.fragments },
              ...MEASURES,
            ]}
          />
          <Table
            label="By fragment"
            rows={fragments}
            columns={[
              { title: "Tablet", cell: ({ tablet }) => tablet },
              { title: "Core", cell: ({ node, core }) => `${node}/${core}` },
              ...MEASURES,
            ]}
          />
        </>
      )}
    </aside>
  );
}
