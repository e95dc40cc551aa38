// The actions on replication, each with the text of its confirmation.
import { runAction } from "../../api/cluster";
import { tableParameters } from "../../api/partitions";
import { type Comparison, type DivergentRow, deleteDivergentRows, setPaused } from "../../api/replication";
import { plural } from "../../lib/format";
import { type TableName, dottedName } from "../../lib/quote";
import { Facts } from "../../ui/Facts";
import { Field, Options, formText } from "../../ui/Fields";
import { Value } from "../../ui/Table";
import type { Action } from "../../ui/confirm";

export const antiEntropyAction = (table: TableName | undefined, onResult: (result: Comparison) => void): Action => ({
  title: `Run anti-entropy on ${table ? dottedName(table) : "all multi-leader tables"}?`,
  description:
    "Each replica reads all of its records to compute a fingerprint. Writes during the run can make the fingerprints differ.",
  fields: (
    <Field label="If replicas differ">
      <select name="repair">
        <Options
          choices={[
            ["true", "Exchange the differing records"],
            ["false", "Only compare"],
          ]}
        />
      </select>
    </Field>
  ),
  verb: "Run",
  admin: true,
  run: async (form) => {
    const repair = formText(form, "repair") === "true";
    const result = await runAction<Comparison>("anti_entropy", { ...(table && tableParameters(table)), repair });
    onResult(result);
    return result.converged ? "The replicas have converged" : "The replicas have not converged";
  },
});

export const failoverAction = (table: TableName, followers: string[]): Action => ({
  title: `Fail over ${dottedName(table)}?`,
  description:
    "A follower takes over as if the leader had died, also for other tables in the same tablets. Writes that it lacks are lost, and listed as divergent rows.",
  fields: (
    <Field label="New leader">
      <select name="node">
        <Options choices={[["", "As the table's failover option chooses"], ...followers]} />
      </select>
    </Field>
  ),
  verb: "Fail over",
  admin: true,
  danger: true,
  run: async (form) => {
    const parameters = { ...tableParameters(table), node: formText(form, "node") || undefined };
    const { tablets } = await runAction<{ tablets: { leader: string }[] }>("failover", parameters);
    return `Now led by ${[...new Set(tablets.map(({ leader }) => leader))].join(", ")}`;
  },
});

export const pauseAction = (node: string): Action => ({
  title: `Pause replication on ${node}?`,
  description:
    "Until it is resumed or restarted, its replicas of all multi-leader and leader-follower tables neither send nor receive writes. A write that needs both this node and another one fails. Raft tables are not affected.",
  verb: "Pause",
  admin: true,
  danger: true,
  run: () => setPaused(node, true).then(() => `Replication paused on ${node}`),
});

export const resumeAction = (node: string): Action => ({
  title: `Resume replication on ${node}?`,
  description: "Its replicas and the others exchange the writes that they have missed.",
  verb: "Resume",
  admin: true,
  run: () => setPaused(node, false).then(() => `Replication resumed on ${node}`),
});

export const deleteDivergentAction = (database: string, rows: DivergentRow[]): Action => ({
  title: rows.length === 1 ? "Delete this divergent row?" : `Delete these ${rows.length} divergent rows?`,
  description: "This removes the only copy of what the failover lost, and cannot be undone. The table does not change.",
  fields: rows.length === 1 && (
    <Facts
      items={rows.map((row) => [
        `${row.schema_name}.${row.table_name}`,
        <code key="key">
          <Value text={row.key} />
        </code>,
      ])}
    />
  ),
  verb: "Delete",
  danger: true,
  run: async () => `Deleted ${plural(await deleteDivergentRows(database, rows), "divergent row")}`,
});
