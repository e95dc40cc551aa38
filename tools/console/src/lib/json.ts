// JSON whose numbers keep all their digits. JSON.parse would round a bigint above 2^53.
import { LosslessNumber, isLosslessNumber, parse, stringify } from "lossless-json";

export type Json = null | boolean | number | string | LosslessNumber | Json[] | { [key: string]: Json };

/** A number stays a plain number only if it prints as it was written. */
function parseNumber(text: string): number | LosslessNumber {
  const number = Number(text);
  return String(number) === text ? number : new LosslessNumber(text);
}

export function parseJson(text: string): Json {
  // A json column may repeat a key. The last one wins, as in jsonb.
  return parse(text, null, { parseNumber, onDuplicateKey: ({ newValue }) => newValue }) as Json;
}

export function printJson(value: unknown, indent?: number): string {
  return stringify(value, null, indent) ?? "null";
}

export function isNumber(value: Json): value is number | LosslessNumber {
  return typeof value === "number" || isLosslessNumber(value);
}

/** Indents a JSON object or array, and leaves any other text as it is. */
export function indentIfJson(text: string): string {
  try {
    return /^\s*[[{]/.test(text) ? printJson(parseJson(text), 2) : text;
  } catch {
    return text;
  }
}
