import { loadSaved, save } from "../lib/saved";
import { Store } from "../lib/store";

export const theme = new Store<"light" | "dark">("light");

/** Follows the system's theme until the user chooses one. */
export function startTheme(): void {
  const system = matchMedia("(prefers-color-scheme: dark)");
  const follow = () => {
    const saved = loadSaved("theme");
    theme.set(saved === "light" || saved === "dark" ? saved : system.matches ? "dark" : "light");
  };
  theme.subscribe((name) => (document.documentElement.dataset.theme = name));
  system.addEventListener("change", follow);
  follow();
}

export function toggleTheme(): void {
  theme.set(theme.value === "dark" ? "light" : "dark");
  save("theme", theme.value);
}
