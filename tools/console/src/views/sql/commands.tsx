// What the editor's buttons and keys do with the current selection.
import { addressWith, navigate } from "../../app/router";
import { preview } from "../../lib/cells";
import { toast } from "../../ui/Toasts";
import { confirm } from "../../ui/confirm";
import { EXPLAIN, type Pane, isRunning, openInEditor, parameters, run, text } from "./session";
import { type Span, explainPrefixLength, mayWrite, splitStatements, statementAt } from "./statements";

function start(pane: Pane, span: Span, prefix?: string): void {
  navigate(addressWith({ tab: pane === "plan" ? pane : undefined }), { replace: true });
  void run(pane, span, prefix);
}

export function runSelection(selection: Span): void {
  const span = selection.from < selection.to ? selection : { from: 0, to: text.value.length };
  if (isRunning()) return;
  if (splitStatements(text.value.slice(span.from, span.to)).length > 0) start("results", span);
  else toast("There is no statement to run", "bad");
}

/** The one statement to explain. EXPLAIN in front of several would explain the first and run the others. */
function statementToExplain(selection: Span): Span | undefined {
  if (selection.from === selection.to) return statementAt(text.value, selection.from);
  const [only, ...others] = splitStatements(text.value.slice(selection.from, selection.to));
  return only && others.length === 0 ? { from: selection.from + only.from, to: selection.from + only.to } : undefined;
}

export function explainSelection(selection: Span, analyze: boolean): void {
  if (isRunning()) return;
  const statement = statementToExplain(selection);
  if (!statement) {
    toast("Select one statement to explain, or put the cursor in it", "bad");
    return;
  }
  const span = {
    ...statement,
    from: statement.from + explainPrefixLength(text.value.slice(statement.from, statement.to)),
  };
  const sql = text.value.slice(span.from, span.to);
  const explain = () => start("plan", span, analyze ? "EXPLAIN (ANALYZE, FORMAT JSON) " : EXPLAIN);
  if (!analyze || !mayWrite(sql)) {
    explain();
    return;
  }
  confirm(
    {
      title: "Run this statement to measure it?",
      description: "EXPLAIN ANALYZE carries the statement out, and its changes are committed.",
      fields: <pre class="code-block">{preview(sql, 400)}</pre>,
      verb: "Run",
      danger: true,
      run: () => Promise.resolve(undefined),
    },
    explain,
  );
}

/** Opens the editor with a statement and its plan. The statement does not run. */
export function explainInEditor(database: string, sql: string): void {
  if (isRunning()) {
    toast("The editor is still running a statement", "bad");
    return;
  }
  parameters.set("");
  openInEditor(database, sql);
  explainSelection({ from: 0, to: sql.length }, false);
}
