import type { Listing, StoragePart } from "../../api/storage";
import { type Rows, cellText } from "../../lib/cells";
import { stampMillis } from "../../lib/modes";

interface Part {
  noun: string;
  limit: string;
  empty: string;
  whyEmpty: string;
  /** The keys of an entry that become columns, with their types. */
  columns: Record<string, string>;
}

const PLACE = { core: "integer", tablet: "integer" };

export const PARTS: Record<StoragePart, Part> = {
  sstables: {
    noun: "file",
    limit: "10000",
    empty: "This node has no SSTables yet",
    whyEmpty: "All of its rows are still in memtables. Compact writes them out.",
    columns: {
      ...PLACE,
      level: "integer",
      file: "text",
      bytes: "bigint",
      versions: "bigint",
      tombstones: "bigint",
      first_key: "text",
      last_key: "text",
    },
  },
  memtable: {
    noun: "version",
    limit: "1000",
    empty: "The memtables are empty",
    whyEmpty: "Everything that was written has been flushed to SSTables.",
    columns: {
      ...PLACE,
      key: "text",
      written: "timestamptz",
      timestamp: "numeric",
      deleted: "boolean",
      value_bytes: "integer",
    },
  },
  wal: {
    noun: "record",
    limit: "1000",
    empty: "The log is empty",
    whyEmpty: "Nothing has been written since it was last truncated.",
    columns: {
      ...PLACE,
      position: "bigint",
      kind: "text",
      index: "bigint",
      written: "timestamptz",
      timestamp: "numeric",
      bytes: "integer",
      key_count: "integer",
      keys: "text[]",
    },
  },
};

function writtenAt(timestamp: string | null): string | null {
  return timestamp && new Date(stampMillis(timestamp)).toISOString();
}

export function toRows(part: StoragePart, entries: Listing["entries"]): Rows {
  const columns = Object.entries(PARTS[part].columns).map(([name, type]) => ({ name, type }));
  return {
    columns,
    rows: entries.map((entry) =>
      columns.map(({ name }) => (name === "written" ? writtenAt(cellText(entry.timestamp)) : (entry[name] ?? null))),
    ),
  };
}
