// Encodings of the keys of records.

export interface RecordKey {
  partition_key: string;
  clustering_key: string | null;
}

export function toBase64Url(text: string): string {
  const binary = Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");
  return btoa(binary).replaceAll("+", "-").replaceAll("/", "_");
}

/** Splits a key of `/data/query_index` at its bar. A backslash escapes the next character. */
export function parseIndexKey(key: string): RecordKey {
  const [, first = "", second] = /^((?:\\.|[^\\|])*)(?:\|(.*))?$/s.exec(key) ?? [];
  const unescape = (text: string) => text.replace(/\\(.)/gs, "$1");
  return { partition_key: unescape(first), clustering_key: second === undefined ? null : unescape(second) };
}
