import { useEffect, useState } from "preact/hooks";
import { addressWith, navigate, useRoute } from "../app/router";

const PAUSE_MS = 250;

/** Edits the address's `search`, after a pause in typing. */
export function Search({ label }: { label: string }) {
  const { search = "" } = useRoute().query;
  const [draft, setDraft] = useState<string>();
  useEffect(() => {
    if (draft === undefined) return;
    const timer = setTimeout(() => {
      navigate(addressWith({ search: draft || undefined }), { replace: true });
      setDraft((latest) => (latest === draft ? undefined : latest));
    }, PAUSE_MS);
    return () => clearTimeout(timer);
  }, [draft]);
  return (
    <input
      type="search"
      aria-label={label}
      placeholder={label}
      maxLength={200}
      value={draft ?? search}
      onInput={(event) => setDraft(event.currentTarget.value)}
    />
  );
}
