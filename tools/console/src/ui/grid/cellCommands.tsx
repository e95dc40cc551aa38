import { type Rows, cellText } from "../../lib/cells";
import { indentIfJson } from "../../lib/json";
import { showDialog } from "../Dialog";
import { Value } from "../Table";
import { toast } from "../Toasts";
import type { Position } from "./geometry";

export function textAt({ rows, columns }: Rows, { row, column }: Position): string | null {
  return cellText(rows[row]?.[column], columns[column]?.type);
}

export function inspectCell(data: Rows, position: Position): void {
  const text = textAt(data, position);
  showDialog(
    `${data.columns[position.column]?.name ?? ""}, row ${position.row + 1}`,
    <pre class="code-block" tabIndex={0}>
      {text === null ? <Value text={null} /> : indentIfJson(text)}
    </pre>,
  );
}

export async function copyCell(data: Rows, position: Position): Promise<void> {
  try {
    await navigator.clipboard.writeText(textAt(data, position) ?? "");
    toast("Copied");
  } catch {
    toast("The browser refused to copy. Press Enter to see the value and select it.", "bad");
  }
}
