import { preview } from "../../lib/cells";
import { dateTime, millis } from "../../lib/format";
import { useStore } from "../../lib/store";
import { Button } from "../../ui/Button";
import { Empty } from "../../ui/States";
import { type Action, confirm } from "../../ui/confirm";
import { clearHistory, history } from "./history";
import { openInEditor } from "./session";

export function HistoryPane() {
  const entries = useStore(history);
  if (entries.length === 0) return <Empty title="No history yet">What you run is kept in this browser.</Empty>;
  return (
    <ul class="history" aria-label="History">
      {entries.map(({ sql, database, time, elapsedMs, failed }) => (
        <li key={database + sql}>
          <button title="Put into the editor" onClick={() => openInEditor(database, sql)}>
            <i class={`dot ${failed ? "bad" : "good"}`} role="img" aria-label={failed ? "Failed" : "Succeeded"} />
            <code>{preview(sql.replace(/\s+/g, " "), 300)}</code>
            <small>
              {database} · {millis(elapsedMs)} · {dateTime(time)}
            </small>
          </button>
        </li>
      ))}
    </ul>
  );
}

const CLEAR: Action = {
  title: "Clear the history?",
  description: "The statements are removed from this browser.",
  verb: "Clear",
  danger: true,
  run: () => {
    clearHistory();
    return Promise.resolve("History cleared");
  },
};

export function HistoryTools() {
  return (
    <Button icon="trash" disabled={useStore(history).length === 0} onClick={() => confirm(CLEAR)}>
      Clear
    </Button>
  );
}
