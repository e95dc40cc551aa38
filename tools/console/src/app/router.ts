// Addresses have the form `#/view?name=value`. The server never sees them, so it needs no route for each view.
import { type Query, queryString } from "../api/http";
import { DEFAULT_DATABASE } from "../api/sql";
import type { TableName } from "../lib/quote";
import { Store, useStore } from "../lib/store";

export interface Route {
  view: string;
  query: Partial<Record<string, string>>;
}

const route = new Store<Route>({ view: "", query: {} });

export function parseAddress(hash: string): Route {
  const [, view = "", query = ""] = /^#?\/?([^?]*)\??(.*)$/s.exec(hash) ?? [];
  return { view: view || "cluster", query: Object.fromEntries(new URLSearchParams(query)) };
}

export function startRouter(): void {
  const read = () => route.set(parseAddress(location.hash));
  addEventListener("hashchange", read);
  read();
}

export function useRoute(): Route {
  return useStore(route);
}

export function address(view: string, query: Query = {}): string {
  return `#/${view}${queryString(query)}`;
}

/** The current address with some parameters changed; `undefined` removes one. */
export function addressWith(changes: Query): string {
  return address(route.value.view, { ...route.value.query, ...changes });
}

export function tableAddress(view: string, table: TableName, more: Query = {}): string {
  const db = table.database === DEFAULT_DATABASE ? undefined : table.database;
  return address(view, { db, schema: table.schema, table: table.name, ...more });
}

/** The table that the address names, or the first if it names none. */
export function addressedTable<T extends TableName>(tables: T[], { query }: Route): T | undefined {
  if (query.table === undefined) return tables[0];
  return tables.find((table) => table.name === query.table && table.schema === (query.schema ?? "public"));
}

/** Goes to an address. With `replace`, the Back button skips the current one. */
export function navigate(to: string, { replace = false } = {}): void {
  if (replace) location.replace(to);
  else location.hash = to;
  route.set(parseAddress(to));
}
