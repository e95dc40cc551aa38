import type { ComponentChildren } from "preact";

interface Props {
  title: string;
  note?: ComponentChildren;
  actions?: ComponentChildren;
  children?: ComponentChildren;
}

export function PageHeader({ title, note, actions }: Props) {
  return (
    <header class="page-header">
      <div class="page-title">
        <h1>{title}</h1>
        {note && <p>{note}</p>}
      </div>
      <div class="toolbar">{actions}</div>
    </header>
  );
}

/** With `flush`, the content reaches the card's edges, as a table should. */
export function Card({ title, note, actions, flush, children }: Props & { flush?: boolean }) {
  return (
    <section class="card" aria-label={title}>
      <header>
        <h2>{title}</h2>
        {note && <span class="muted">{note}</span>}
        <div class="toolbar">{actions}</div>
      </header>
      {flush ? children : <div class="card-body">{children}</div>}
    </section>
  );
}

export function Stat({ label, value, note }: { label: string; value: ComponentChildren; note?: string }) {
  return (
    <div class="stat" role="group" aria-label={label}>
      <span class="stat-label">{label}</span>
      <span class="stat-value">{value}</span>
      {note && <small>{note}</small>}
    </div>
  );
}
