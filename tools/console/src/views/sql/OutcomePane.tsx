import { useEffect, useMemo, useState } from "preact/hooks";
import type { SqlResult } from "../../api/sql";
import { download } from "../../lib/download";
import { toCsv, toJson } from "../../lib/export";
import { count, millis, plural } from "../../lib/format";
import { Button } from "../../ui/Button";
import { Empty, ErrorNotice, Loading, Notice } from "../../ui/States";
import { Grid } from "../../ui/grid/Grid";
import { ROWS_MAX } from "../../ui/grid/geometry";
import { PlanView } from "../plan/PlanView";
import { readPlan } from "../plan/plan";
import type { Outcome, Pane } from "./session";

export function OutcomePane({ pane, outcome }: { pane: Pane; outcome?: Outcome }) {
  switch (outcome?.state) {
    case undefined:
      return pane === "plan" ? (
        <Empty title="No plan yet">
          Explain shows the estimates for the statement at the cursor. Explain analyze runs it, and adds the actual rows
          and times.
        </Empty>
      ) : (
        <Empty title="No results yet">
          Press <kbd>Ctrl</kbd>
          <kbd>Enter</kbd> to run the selection, or everything.
        </Empty>
      );
    case "running":
      return <Running started={outcome.started} />;
    case "cancelled":
      return <Empty title="Cancelled">Changes that were committed before the cancellation stay.</Empty>;
    case "failed":
      return (
        <ErrorNotice error={outcome.error}>
          {outcome.place && (
            <p class="muted">
              Line {outcome.place.line}, column {outcome.place.column}
            </p>
          )}
        </ErrorNotice>
      );
    case "done":
      return <Result key={outcome.id} result={outcome.result} />;
  }
}

function Running({ started }: { started: number }) {
  const [now, setNow] = useState(() => performance.now());
  useEffect(() => {
    const timer = setInterval(() => setNow(performance.now()), 1000);
    return () => clearInterval(timer);
  }, []);
  const seconds = Math.floor((now - started) / 1000);
  return <Loading text={seconds > 0 ? `Running for ${seconds} s` : "Running…"} />;
}

function Result({ result }: { result: SqlResult }) {
  const plan = useMemo(() => readPlan(result), [result]);
  if (plan) return <PlanView plan={plan} />;
  if (result.columns.length === 0) {
    const isChange = ["INSERT", "UPDATE", "DELETE"].includes(result.command);
    return (
      <Empty title={`${result.command} succeeded`}>
        {isChange && `${plural(result.row_count ?? 0, "row")} affected`}
      </Empty>
    );
  }
  if (result.rows.length === 0)
    return <Empty title="No rows">Columns: {result.columns.map(({ name }) => name).join(", ")}</Empty>;
  return (
    <>
      {result.rows.length > ROWS_MAX && (
        <Notice tone="warn">The grid shows the first {count(ROWS_MAX)} rows. An export has all.</Notice>
      )}
      <Grid label="Results" data={result} />
    </>
  );
}

export function ResultTools({ outcome }: { outcome?: Outcome }) {
  if (outcome?.state !== "done") return null;
  const { result, elapsedMs } = outcome;
  if (result.columns.length === 0)
    return (
      <span class="muted" role="status">
        {millis(elapsedMs)}
      </span>
    );
  return (
    <>
      <span class="muted" role="status">
        {plural(result.rows.length, "row")} in {millis(elapsedMs)}
      </span>
      <Button icon="download" onClick={() => download("result.csv", "text/csv", toCsv(result))}>
        CSV
      </Button>
      <Button icon="download" onClick={() => download("result.json", "application/json", toJson(result))}>
        JSON
      </Button>
    </>
  );
}
