import { monitor } from "../app/monitor";
import { tableAddress } from "../app/router";
import { MODE_NAMES, type Mode, guarantee } from "../lib/modes";
import type { TableName } from "../lib/quote";
import { useStore } from "../lib/store";
import { Badge } from "../ui/Badge";

export function ModeBadge({ mode: { replication } }: { mode: Mode }) {
  return <Badge tone={replication === "raft" ? "neutral" : "accent"}>{MODE_NAMES[replication]}</Badge>;
}

/** Empty until the number of nodes is known, since a small cluster has fewer replicas than a table asks for. */
export function GuaranteeText({ mode }: { mode: Mode }) {
  const { health } = useStore(monitor);
  return <>{health && guarantee(mode, health.nodes?.length ?? 1)}</>;
}

/** A mode and what it can lose, on one line. With `table`, it links to the state of that table's replicas. */
export function Guarantee({ mode, table }: { mode: Mode; table?: TableName }) {
  return (
    <p class="guarantee" role="note" aria-label="Guarantee">
      <ModeBadge mode={mode} />
      <span>
        <GuaranteeText mode={mode} /> {table && <a href={tableAddress("replication", table)}>Show replicas</a>}
      </span>
    </p>
  );
}
