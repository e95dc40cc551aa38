import { addressWith, useRoute } from "../app/router";

export type TabList<T extends string> = readonly [readonly [T, string], ...(readonly [T, string])[]];

/** The tab that the address names, or the first. */
export function useTab<T extends string>(tabs: TabList<T>): T {
  const { query } = useRoute();
  return (tabs.find(([id]) => id === query.tab) ?? tabs[0])[0];
}

/** Tabs are links, so that each has an address. */
export function Tabs<T extends string>({ tabs }: { tabs: TabList<T> }) {
  const current = useTab(tabs);
  return (
    <nav class="tabs" aria-label="Tabs">
      {tabs.map(([id, title]) => (
        <a key={id} href={addressWith({ tab: id })} aria-current={id === current ? "page" : undefined}>
          {title}
        </a>
      ))}
    </nav>
  );
}
