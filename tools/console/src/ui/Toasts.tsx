import { Store, useStore } from "../lib/store";
import { Icon } from "./Icon";

interface Toast {
  id: number;
  text: string;
  tone: "good" | "bad";
}

const SHOWN_MAX = 3;
const toasts = new Store<Toast[]>([]);
let lastId = 0;

export function toast(text: string, tone: Toast["tone"] = "good"): void {
  const added = { id: ++lastId, text, tone };
  toasts.set([...toasts.value, added].slice(-SHOWN_MAX));
  setTimeout(() => toasts.set(toasts.value.filter((other) => other !== added)), tone === "bad" ? 15_000 : 6000);
}

export function Toasts() {
  return (
    <div class="toasts" role="log" aria-label="Messages">
      {useStore(toasts).map(({ id, text, tone }) => (
        <div key={id} class={`toast ${tone}`}>
          <Icon name={tone === "good" ? "check" : "warning"} />
          {text}
        </div>
      ))}
    </div>
  );
}
