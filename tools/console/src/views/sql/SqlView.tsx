import { useEffect } from "preact/hooks";
import { useResource } from "../../lib/resource";
import { useStore } from "../../lib/store";
import { Button } from "../../ui/Button";
import { PageHeader } from "../../ui/Layout";
import { Tabs, useTab } from "../../ui/Tabs";
import { DatabaseSelect } from "../DatabaseSelect";
import { Editor, currentSelection } from "./Editor";
import { HistoryPane, HistoryTools } from "./HistoryPane";
import { Messages } from "./Messages";
import { OutcomePane, ResultTools } from "./OutcomePane";
import { explainSelection, runSelection } from "./commands";
import { loadNames } from "./completion";
import { cancel, catalogVersion, database, outcomes, parameters, text } from "./session";
import { hasParameters } from "./statements";

const TABS = [
  ["results", "Results"],
  ["plan", "Plan"],
  ["history", "History"],
] as const;

/** The editor's keys also work when the focus is elsewhere in the view, such as on the button that started a run. */
function onKeyDown(event: KeyboardEvent): void {
  if (event.defaultPrevented || document.querySelector("dialog")) return;
  if (event.key === "Escape") cancel();
  if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return;
  event.preventDefault();
  if (event.shiftKey) explainSelection(currentSelection(), false);
  else runSelection(currentSelection());
}

export function SqlView() {
  useEffect(() => {
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  }, []);
  const tab = useTab(TABS);
  const name = useStore(database);
  const version = useStore(catalogVersion);
  const shown = useStore(outcomes);
  const names = useResource([name, version], (signal) => loadNames(name, signal));
  const isRunning = Object.values(shown).some(({ state }) => state === "running");
  const actions = (
    <>
      <DatabaseSelect value={name} version={version} onChange={(chosen) => database.set(chosen)} />
      <Button
        disabled={isRunning}
        title="Show the plan of the statement at the cursor (Ctrl+Shift+Enter)"
        onClick={() => explainSelection(currentSelection(), false)}
      >
        Explain
      </Button>
      <Button
        disabled={isRunning}
        title="Run the statement at the cursor and measure each operator"
        onClick={() => explainSelection(currentSelection(), true)}
      >
        Explain analyze
      </Button>
      <Button icon="stop" disabled={!isRunning} title="Cancel the statement (Esc)" onClick={cancel}>
        Cancel
      </Button>
      <Button
        kind="primary"
        icon="play"
        disabled={isRunning}
        title="Run the selection, or everything (Ctrl+Enter)"
        onClick={() => runSelection(currentSelection())}
      >
        Run
      </Button>
    </>
  );
  return (
    <div class="page filling">
      <PageHeader
        title="SQL"
        note="Each run is a session of its own, and shows the result of its last statement."
        actions={actions}
      />
      <section class="card editor-card" aria-label="Editor">
        <Editor names={names.data} />
        <Parameters />
      </section>
      <section class="card filling" aria-label="Output">
        <header class="with-tabs">
          <Tabs tabs={TABS} />
          <div class="toolbar">
            {tab === "results" && <ResultTools outcome={shown.results} />}
            {tab === "history" && <HistoryTools />}
          </div>
        </header>
        {tab !== "history" && <Messages outcome={shown[tab]} />}
        {tab === "history" ? <HistoryPane /> : <OutcomePane pane={tab} outcome={shown[tab]} />}
      </section>
    </div>
  );
}

function Parameters() {
  const value = useStore(parameters);
  if (!hasParameters(useStore(text))) return null;
  return (
    <label class="inline-field parameters">
      <span>Parameters</span>
      <input
        value={value}
        placeholder={'A JSON array for $1, $2, …: [42, "text", null]'}
        spellcheck={false}
        onInput={(event) => parameters.set(event.currentTarget.value)}
      />
    </label>
  );
}
