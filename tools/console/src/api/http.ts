import { parseJson, printJson } from "../lib/json";
import { currentToken, endSession } from "./session";

export interface SqlNotice {
  severity: string;
  message: string;
  detail: string | null;
  hint: string | null;
}

interface ErrorBody {
  message: string;
  code?: string;
  detail?: string | null;
  hint?: string | null;
  /** "unknown" if the request may have been carried out. */
  effect?: string;
  /** The character of the SQL text that the error is about, from 1. */
  position?: number | null;
  notices?: SqlNotice[];
}

export class ApiError extends Error {
  constructor(readonly body: ErrorBody) {
    super(body.message);
  }
}

export function asError(thrown: unknown): Error {
  return thrown instanceof Error ? thrown : new Error(String(thrown));
}

export type Query = Record<string, string | number | boolean | null | undefined>;

interface Options {
  query?: Query;
  body?: unknown;
  signal?: AbortSignal;
  /** The response holds stored values, whose numbers must not be rounded. */
  exact?: boolean;
}

export function queryString(query: Query): string {
  const pairs = Object.entries(query).flatMap(([name, value]) =>
    value == null ? [] : `${name}=${encodeURIComponent(value)}`,
  );
  return pairs.length > 0 ? `?${pairs.join("&")}` : "";
}

export async function request<T>(method: string, path: string, options: Options = {}): Promise<T> {
  const { query = {}, body, signal, exact } = options;
  const url = path + queryString(query);
  const token = currentToken();
  const headers = {
    ...(body !== undefined && { "Content-Type": "application/json" }),
    ...(token !== null && { Authorization: `Bearer ${token}` }),
  };
  let response: Response;
  let text: string;
  try {
    response = await fetch(url, { method, signal, headers, body: body === undefined ? undefined : printJson(body) });
    text = await response.text();
  } catch {
    const effect = method === "GET" ? "not_done" : "unknown";
    throw new ApiError({
      message: "The node does not answer",
      hint: "Check that it runs, or open the console on another node.",
      effect,
    });
  }
  if (response.status === 401) endSession(token);
  if (!response.ok)
    throw new ApiError(errorBody(text) ?? { message: `The node answered with HTTP status ${response.status}` });
  return (exact ? parseJson(text) : JSON.parse(text)) as T;
}

function errorBody(text: string): ErrorBody | undefined {
  try {
    return (JSON.parse(text) as { error?: ErrorBody }).error;
  } catch {
    return undefined;
  }
}
