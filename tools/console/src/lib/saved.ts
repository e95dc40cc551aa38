// Preferences in localStorage. The browser may refuse it or be out of quota; the console then works without them.

export function loadSaved(key: string): unknown {
  try {
    return JSON.parse(localStorage.getItem(`distdb.${key}`) ?? "null");
  } catch {
    return null;
  }
}

export function loadSavedText(key: string, fallback: string): string {
  const saved = loadSaved(key);
  return typeof saved === "string" ? saved : fallback;
}

export function save(key: string, value: unknown): void {
  try {
    localStorage.setItem(`distdb.${key}`, JSON.stringify(value));
  } catch {
    // Only a preference is lost.
  }
}
