import { loadSaved, save } from "../../lib/saved";
import { mayHoldPassword } from "../../lib/secrets";
import { Store } from "../../lib/store";

export interface HistoryEntry {
  sql: string;
  database: string;
  time: number;
  elapsedMs: number;
  failed: boolean;
}

const ENTRIES_MAX = 100;
/** Longer texts are not kept, so that the history fits the browser's quota. */
const CHARACTERS_MAX = 20_000;

function isEntry(value: unknown): value is HistoryEntry {
  const { sql, database, time, elapsedMs } = (value ?? {}) as Partial<HistoryEntry>;
  return (
    typeof sql === "string" && typeof database === "string" && typeof time === "number" && typeof elapsedMs === "number"
  );
}

function loadHistory(): HistoryEntry[] {
  const saved = loadSaved("history");
  return Array.isArray(saved) ? saved.filter(isEntry) : [];
}

/** Newest first. */
export const history = new Store(loadHistory());

function replaceHistory(entries: HistoryEntry[]): void {
  history.set(entries);
  save("history", entries);
}

export function remember(entry: HistoryEntry): void {
  if (entry.sql.length > CHARACTERS_MAX || mayHoldPassword(entry.sql)) return;
  // Another browser tab may have added entries.
  const known = loadSaved("history") === null ? history.value : loadHistory();
  const others = known.filter(({ sql, database }) => sql !== entry.sql || database !== entry.database);
  replaceHistory([entry, ...others].slice(0, ENTRIES_MAX));
}

export function clearHistory(): void {
  replaceHistory([]);
}
