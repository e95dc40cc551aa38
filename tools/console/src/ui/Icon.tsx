/** Outlines on a 20 × 20 grid. */
const PATHS = {
  cluster: "M3 3.5h14v5H3zM3 11.5h14v5H3zM6 6h.01M6 14h.01",
  metrics: "M2.5 10.5h3l2.5-6.5 4 12 2.5-5.5h3",
  events: "M3.5 5h.01M3.5 10h.01M3.5 15h.01M7 5h10M7 10h10M7 15h7",
  partitions: "M3 3h5.5v5.5H3zM11.5 3H17v5.5h-5.5zM3 11.5h5.5V17H3zM11.5 11.5H17V17h-5.5z",
  replication: "M8 2.5h4v4H8zM2.5 13.5h4v4h-4zM13.5 13.5h4v4h-4zM8.7 6.5l-3.5 7M11.3 6.5l3.5 7M6.5 15.5h7",
  storage: "M10 3l7.5 3.7L10 10.4 2.5 6.7zM2.5 10.2l7.5 3.7 7.5-3.7M2.5 13.6l7.5 3.7 7.5-3.7",
  sql: "M2.5 3.5h15v13h-15zM6 7.5l2.5 2.5L6 12.5M10.5 12.5H14",
  activity: "M3 10a7 7 0 1 0 14 0 7 7 0 1 0-14 0M10 6v4l3 2",
  schema: "M3.5 5c0-3 13-3 13 0s-13 3-13 0v10c0 3 13 3 13 0V5M3.5 10c0 3 13 3 13 0",
  data: "M2.5 3.5h15v13h-15zM2.5 8h15M2.5 12.3h15M8 8v8.5",
  theme: "M16.5 11.8A7 7 0 1 1 8.2 3.5a6 6 0 0 0 8.3 8.3z",
  keyboard: "M2 5h16v10H2zM5.5 8.5h.01M8.5 8.5h.01M11.5 8.5h.01M14.5 8.5h.01M6.5 12h7",
  user: "M7 6.5a3 3 0 1 0 6 0 3 3 0 1 0-6 0M3.5 17c0-6.5 13-6.5 13 0",
  exit: "M8.5 3.5h-5v13h5M8 10h9M13.5 6.5L17 10l-3.5 3.5",
  play: "M6 4l10 6-10 6z",
  pause: "M7 4.5v11M13 4.5v11",
  view: "M2 10c4-7 12-7 16 0-4 7-12 7-16 0zM8 10a2 2 0 1 0 4 0 2 2 0 1 0-4 0",
  stop: "M5 5h10v10H5z",
  plus: "M10 4v12M4 10h12",
  close: "M5 5l10 10M15 5L5 15",
  edit: "M3.5 16.5l1-4 9-9 3 3-9 9zM11.5 5.5l3 3",
  trash: "M3.5 5.5h13M8 5.5v-2h4v2M5.2 5.5l.8 11h8l.8-11",
  download: "M10 3v10M6 9l4 4 4-4M4 16.5h12",
  refresh: "M16.3 8A6.5 6.5 0 1 0 16 12.5M16.5 3.5V8H12",
  left: "M12 5l-5 5 5 5",
  right: "M8 5l5 5-5 5",
  down: "M5 8l5 5 5-5",
  warning: "M10 3l8 13.5H2zM10 8.5v3.3M10 14.2h.01",
  check: "M4 10.5l4 4 8-9",
};

export type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }) {
  return (
    <svg class="icon" viewBox="0 0 20 20" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}
