import { loadDatabases } from "../api/catalog";
import { useResource } from "../lib/resource";
import { Select } from "../ui/Fields";

interface Props {
  value: string;
  onChange: (database: string) => void;
  /** Change it to load the list again. */
  version?: number;
}

/** If the list cannot be loaded it offers the current database alone; the view's own requests report the error. */
export function DatabaseSelect({ value, onChange, version }: Props) {
  const { data = [] } = useResource([version], loadDatabases);
  return (
    <Select
      label="Database"
      value={value}
      choices={data.includes(value) ? data : [value, ...data]}
      onChange={onChange}
    />
  );
}
