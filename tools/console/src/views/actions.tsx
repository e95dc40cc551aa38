// The cluster actions, each with the text of its confirmation.
import { type Job, type RunningJob, runAction } from "../api/cluster";
import { type Partition, tableParameters } from "../api/partitions";
import { plural } from "../lib/format";
import { type TableName, dottedName } from "../lib/quote";
import { Field, Options, formText } from "../ui/Fields";
import type { Action } from "../ui/confirm";

const SHARED = "Hash and ring tables with the same options share their partitions, so this applies to all of them.";

const scope = (table?: TableName) => (table ? dottedName(table) : "all tables");
const target = (table?: TableName) => (table ? tableParameters(table) : {});

async function startJobs(name: string, parameters: object): Promise<string> {
  const { jobs } = await runAction<{ jobs: Job[] }>(name, parameters);
  return jobs.map(({ job, state }) => `${state === "done" ? "Done" : "Started"}: ${job}`).join("; ") || "Nothing to do";
}

export const rebalanceAction = (table?: TableName): Action => ({
  title: `Rebalance ${scope(table)}?`,
  description:
    "Partitions are spread evenly over the tablets, and tablets that were moved by hand return to automatic balancing. Rows are copied in the background.",
  verb: "Rebalance",
  admin: true,
  run: () => startJobs("rebalance", target(table)),
});

export const cancelJobAction = ({ id, job, state }: RunningJob): Action => ({
  title: `Cancel job ${id}?`,
  description: `${job}: ${state}. Unfinished copies are discarded${id.startsWith("table-") ? "" : ", and automatic balancing pauses for ten minutes"}.`,
  verb: "Cancel job",
  danger: true,
  admin: true,
  run: () => runAction("cancel_job", { id }).then(() => `Cancelled: ${job}`),
});

export const compactAction = (): Action => ({
  title: "Compact all replicas?",
  description:
    "Every node flushes its memtables and rewrites its SSTables. This frees the space of deleted rows, and competes with statements for the disks until it is done.",
  verb: "Compact",
  admin: true,
  run: () => runAction("compact").then(() => "Compaction finished"),
});

export const resetMetricsAction = (table?: TableName): Action => ({
  title: `Reset the load counts of ${scope(table)}?`,
  description:
    "The operations counted for each partition and key start again from zero. Hot and cold partitions are found from these counts.",
  verb: "Reset",
  admin: true,
  run: () => runAction("reset_metrics", target(table)).then(() => "Load counts reset"),
});

export const splitAction = (table: TableName, pid: number, isRange: boolean): Action => ({
  title: `Split partition ${pid} of ${dottedName(table)}?`,
  description: `Its upper part moves to another tablet while the table stays in use. ${isRange ? "" : SHARED}`,
  fields: isRange && (
    <Field label="Split key" hint="The first key of the new partition. Leave it empty to split at the median.">
      <input name="key" />
    </Field>
  ),
  verb: "Split",
  admin: true,
  run: (form) => startJobs("split_partition", { ...target(table), pid, split_key: formText(form, "key") || undefined }),
});

export const mergeAction = (table: TableName, pid: number, isRange: boolean): Action => ({
  title: `Merge partitions ${pid} and ${pid + 1} of ${dottedName(table)}?`,
  description: `The rows of partition ${pid + 1} move to the tablet of partition ${pid}, and later partitions are renumbered. ${isRange ? "" : SHARED}`,
  verb: "Merge",
  admin: true,
  run: () => startJobs("merge_partitions", { ...target(table), pid1: pid, pid2: pid + 1 }),
});

export const transferAction = (table: TableName, partition: Partition, destinations: string[]): Action => ({
  title: `Move a replica of partition ${partition.pid}?`,
  description: `The replica of tablet ${partition.tablet} moves with all of its partitions. Balancing then leaves the tablet alone until you rebalance.`,
  fields: (
    <>
      <Field label="From">
        <select name="src">
          <Options choices={partition.replicas} />
        </select>
      </Field>
      <Field label="To">
        <select name="dst">
          <Options choices={destinations} />
        </select>
      </Field>
    </>
  ),
  verb: "Move",
  admin: true,
  run: (form) =>
    startJobs("transfer_partition", {
      ...target(table),
      pid: partition.pid,
      src: formText(form, "src"),
      dst: formText(form, "dst"),
    }),
});

function Threshold({ initial }: { initial: string }) {
  return (
    <Field label="Threshold" hint="As a multiple of the mean number of operations per partition.">
      <input name="threshold" type="number" min="0" step="any" defaultValue={initial} required />
    </Field>
  );
}

const withThreshold = (table: TableName, form: FormData) => ({
  ...target(table),
  threshold: Number(formText(form, "threshold")),
});

export const splitHotAction = (table: TableName): Action => ({
  title: `Split the hot partitions of ${dottedName(table)}?`,
  description:
    "Each partition whose load is above the threshold is split, unless the load is on a single key. The load counts are then reset.",
  fields: <Threshold initial="2" />,
  verb: "Split",
  admin: true,
  run: async (form) => {
    const { split } = await runAction<{ split: number[] }>("check_hot_partitions", withThreshold(table, form));
    return split.length > 0 ? `Splitting ${plural(split.length, "partition")}` : "No partition needs a split";
  },
});

export const mergeColdAction = (table: TableName): Action => ({
  title: `Merge the cold partitions of ${dottedName(table)}?`,
  description: "Adjacent partitions whose load is below the threshold are merged in pairs.",
  fields: <Threshold initial="0.5" />,
  verb: "Merge",
  admin: true,
  run: async (form) => {
    const { merged } = await runAction<{ merged: number[][] }>("check_cold_partitions", withThreshold(table, form));
    return merged.length > 0 ? `Merging ${plural(merged.length, "pair")} of partitions` : "No partitions can be merged";
  },
});
