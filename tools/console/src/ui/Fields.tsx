import type { ComponentChildren } from "preact";

export type Choice = string | readonly [value: string, text: string];

export function Options({ choices, selected }: { choices: readonly Choice[]; selected?: string }) {
  return (
    <>
      {choices.map((choice) => {
        const [value, text] = typeof choice === "string" ? [choice, choice] : choice;
        return (
          <option key={value} value={value} selected={selected === undefined ? undefined : value === selected}>
            {text}
          </option>
        );
      })}
    </>
  );
}

interface SelectProps {
  label: string;
  value: string;
  choices: readonly Choice[];
  onChange: (value: string) => void;
}

/** A drop-down list for a toolbar, with its label in front. */
export function Select({ label, value, choices, onChange }: SelectProps) {
  return (
    <label class="inline-field">
      <span>{label}</span>
      <select aria-label={label} value={value} onChange={(event) => onChange(event.currentTarget.value)}>
        <Options choices={choices} selected={value} />
      </select>
    </label>
  );
}

/** A control of a dialog's form, with its label above. */
export function Field({ label, hint, children }: { label: string; hint?: string; children: ComponentChildren }) {
  return (
    <div class="field">
      <label>
        <span>{label}</span>
        {children}
      </label>
      {hint && <small>{hint}</small>}
    </div>
  );
}

export function formText(form: FormData, name: string): string {
  const value = form.get(name);
  return typeof value === "string" ? value : "";
}

/** Whether a text area differs from what it was given. It turns every line ending into "\n" by itself. */
export function isEdited(original: string, current: string): boolean {
  return original.replace(/\r\n?/g, "\n") !== current;
}
