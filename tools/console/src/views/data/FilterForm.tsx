import type { ComponentChildren } from "preact";
import { addressWith, navigate, useRoute } from "../../app/router";
import { Button } from "../../ui/Button";
import { formText } from "../../ui/Fields";

interface Props {
  names: string[];
  /** The parameters of another filter that cannot be combined with this one. */
  clears?: string[];
  verb?: string;
  children: ComponentChildren;
}

/** Puts the values of the named controls into the address, so that a filtered list can be linked to. */
export function FilterForm({ names, clears = [], verb = "Filter", children }: Props) {
  const { query } = useRoute();
  const apply = (value: (name: string) => string) =>
    navigate(addressWith(Object.fromEntries([...names, ...clears].map((name) => [name, value(name) || undefined]))));
  return (
    // The key resets the controls to the address after Back or Clear.
    <form
      key={JSON.stringify(names.map((name) => query[name]))}
      class="filter"
      aria-label={verb}
      onSubmit={(event) => {
        event.preventDefault();
        const form = new FormData(event.currentTarget);
        apply((name) => formText(form, name));
      }}
    >
      {children}
      <Button type="submit">{verb}</Button>
      {names.some((name) => query[name] !== undefined) && (
        <Button kind="quiet" icon="close" onClick={() => apply(() => "")}>
          Clear
        </Button>
      )}
    </form>
  );
}
