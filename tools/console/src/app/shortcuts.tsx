import { useEffect } from "preact/hooks";
import { showDialog } from "../ui/Dialog";
import { Facts } from "../ui/Facts";
import { address, navigate } from "./router";
import { VIEWS } from "./views";

function isTyping(event: KeyboardEvent): boolean {
  // The editor is in a shadow root, where `event.target` would be its host.
  const [target] = event.composedPath();
  return (
    target instanceof HTMLElement &&
    (target.isContentEditable || target.closest("input, textarea, select, dialog") !== null)
  );
}

export function useShortcuts(): void {
  useEffect(() => {
    let previous = "";
    const onKeyDown = (event: KeyboardEvent) => {
      const view = previous === "g" ? VIEWS.find(({ key }) => key === event.key) : undefined;
      previous = "";
      if (event.ctrlKey || event.metaKey || event.altKey || isTyping(event)) return;
      previous = event.key;
      if (view) navigate(address(view.id));
      else if (event.key === "?") showShortcuts();
      else if (event.key === "/") document.querySelector<HTMLElement>("input[type=search]")?.focus();
      else return;
      event.preventDefault();
    };
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  }, []);
}

export function showShortcuts(): void {
  const shortcuts: [string, string][] = [
    ...VIEWS.map((view): [string, string] => [`Go to ${view.title}`, `g ${view.key}`]),
    ["Search tables, statements or events", "/"],
    ["Run the selection, or all SQL", "Ctrl Enter"],
    ["Explain the statement", "Ctrl Shift Enter"],
    ["Complete a name", "Ctrl Space"],
    ["Cancel the statement, or leave the editor", "Esc"],
    ["Move in a grid, plan or map", "↑ ↓ ← →"],
    ["Show a cell's whole value", "Enter"],
    ["Copy a cell", "Ctrl C"],
  ];
  const keys = (text: string) => text.split(" ").map((key) => <kbd key={key}>{key}</kbd>);
  showDialog("Keyboard shortcuts", <Facts items={shortcuts.map(([effect, text]) => [effect, keys(text)])} />);
}
