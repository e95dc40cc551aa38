// The controls that update a counter or a set, in a record or in a column.
import { type CrdtKind, type CrdtUpdate, isCounter } from "../../lib/crdt";
import { Options, formText } from "../../ui/Fields";
import { Value } from "../../ui/Table";

const OPERATIONS: Record<CrdtKind, [string, string][]> = {
  gcounter: [["increment", "Increase"]],
  pncounter: [
    ["increment", "Increase"],
    ["decrement", "Decrease"],
  ],
  gset: [["add", "Add"]],
  orset: [
    ["add", "Add"],
    ["remove", "Remove"],
  ],
};

interface Props {
  /** Tells the controls of one form apart. */
  id: string;
  name: string;
  kind: CrdtKind;
  current?: string | null;
  required?: boolean;
}

export function CrdtField({ id, name, kind, current, required }: Props) {
  const digits = { inputMode: "numeric", pattern: "[0-9]+", title: "A whole number, without a sign" } as const;
  const shared = { id: `operand${id}`, name: `operand${id}`, required };
  return (
    <div class="column-field crdt-field">
      <label for={shared.id}>
        <strong>{name}</strong>
        <small>{kind}</small>
      </label>
      <select name={`operation${id}`} aria-label={`Operation on ${name}`}>
        <Options choices={OPERATIONS[kind]} />
      </select>
      {isCounter(kind) ? (
        <input {...shared} {...digits} aria-label={`Amount for ${name}`} placeholder="Amount" autocomplete="off" />
      ) : (
        <textarea {...shared} aria-label={`Element for ${name}`} placeholder="Element" rows={1} spellcheck={false} />
      )}
      {current != null && (
        <small class="crdt-current">
          Now{" "}
          <code>
            <Value text={current} />
          </code>
        </small>
      )}
    </div>
  );
}

/** What a `CrdtField` asks for; undefined if it was left empty. */
export function readUpdate(form: FormData, id: string): CrdtUpdate | undefined {
  const [operation, operand] = [formText(form, `operation${id}`), formText(form, `operand${id}`)];
  if (operand === "") return undefined;
  if (operation === "add" || operation === "remove") return { op: operation, value: operand };
  return { op: "increment", value: String(operation === "decrement" ? -BigInt(operand) : BigInt(operand)) };
}
