import type { Comparison } from "../../api/replication";
import { NONE, plural } from "../../lib/format";
import { Badge, type Tone } from "../../ui/Badge";
import { Button } from "../../ui/Button";
import { Card } from "../../ui/Layout";
import { Table, type TableColumn } from "../../ui/Table";

type Tablet = Comparison["tablets"][number];

function verdict({ fingerprints }: Tablet): [Tone, string] {
  const all = Object.values(fingerprints);
  if (new Set(all.filter((fingerprint) => fingerprint !== null)).size > 1) return ["warn", "different"];
  return all.includes(null) ? ["bad", "incomplete"] : ["good", "equal"];
}

function Fingerprint({ text }: { text: string | null | undefined }) {
  if (text === undefined) return <span class="muted">{NONE}</span>;
  return text === null ? <span class="text-bad">no answer</span> : <span title={text}>{text.slice(0, 16)}</span>;
}

/** The outcome of an anti-entropy run: a hash of each replica's records. */
export function Fingerprints({ comparison, onClose }: { comparison: Comparison; onClose: () => void }) {
  const { converged, keys_repaired: repaired, tablets } = comparison;
  const nodes = [...new Set(tablets.flatMap(({ fingerprints }) => Object.keys(fingerprints)))];
  const columns: TableColumn<Tablet>[] = [
    { title: "Tablet", cell: ({ tablet }) => tablet },
    {
      title: "Replicas",
      cell: (tablet) => {
        const [tone, text] = verdict(tablet);
        return <Badge tone={tone}>{text}</Badge>;
      },
    },
    ...nodes.sort().map((node): TableColumn<Tablet> => ({
      title: node,
      kind: "code",
      cell: ({ fingerprints }) => <Fingerprint text={fingerprints[node]} />,
    })),
  ];
  return (
    <Card
      title="Fingerprints"
      note={`${converged ? "Converged" : "Not converged"} at the last run, ${plural(repaired, "key")} repaired`}
      actions={<Button kind="quiet" icon="close" title="Hide the fingerprints" onClick={onClose} />}
      flush
    >
      <div class="limited">
        <Table label="Fingerprints" rows={tablets} columns={columns} />
      </div>
    </Card>
  );
}
