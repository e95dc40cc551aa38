import { ApiError } from "../../api/http";
import { type SqlResult, execute } from "../../api/sql";
import type { Json } from "../../lib/json";
import { offsetOfPosition, parameterCount } from "./statements";

const AMBIGUOUS_FUNCTION = "42725";
const GUESSES_MAX = 16;

/**
 * Runs an EXPLAIN without values for its parameters, since a plan depends only on their types. Where the statement leaves a
 * type open, as in `generate_series($1, $2)`, the parameter is taken for an integer.
 */
export async function genericPlan(database: string, sql: string, signal: AbortSignal): Promise<SqlResult> {
  const params = Array<Json>(parameterCount(sql)).fill(null);
  for (let guesses = 0; ; guesses++) {
    try {
      return await execute(database, { sql, params }, signal);
    } catch (error) {
      if (!(error instanceof ApiError) || error.body.code !== AMBIGUOUS_FUNCTION || guesses === GUESSES_MAX)
        throw error;
      const rest = sql.slice(offsetOfPosition(sql, error.body.position ?? 1));
      const open = Array.from(rest.matchAll(/\$(\d+)/g), (match) => Number(match[1]) - 1).find(
        (at) => params[at] === null,
      );
      if (open === undefined) throw error;
      params[open] = 0;
    }
  }
}
