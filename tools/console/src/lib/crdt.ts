export const CRDT_KINDS = ["gcounter", "pncounter", "gset", "orset"] as const;
export type CrdtKind = (typeof CRDT_KINDS)[number];

/** `value` is an element, or a signed amount in decimal. */
export interface CrdtUpdate {
  op: "increment" | "add" | "remove";
  value: string;
}

export const crdtKind = (type: string) => CRDT_KINDS.find((kind) => kind === type);

export const isCounter = (kind: CrdtKind) => kind === "gcounter" || kind === "pncounter";

/** The CRDT columns of a `SHOW CREATE TABLE`, by name. `pg_catalog` has only the types that they read as. */
export function crdtColumns(definition: string): Map<string, CrdtKind> {
  const found = new Map<string, CrdtKind>();
  // Other quoted text is matched too, so that nothing inside it can pass for a column.
  const pattern = /\n {4}("(?:[^"]|"")*"|[^\s"']+) (\w+)|"(?:[^"]|"")*"|'(?:[^']|'')*'/g;
  for (const [, name, type = ""] of definition.matchAll(pattern)) {
    const kind = crdtKind(type);
    if (name && kind) found.set(name.startsWith('"') ? name.slice(1, -1).replaceAll('""', '"') : name, kind);
  }
  return found;
}
