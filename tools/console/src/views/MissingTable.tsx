import { address } from "../app/router";
import { Empty } from "../ui/States";

/** Stands in for a table that the address names in vain, or for the first table of an empty database. */
export function MissingTable({ name }: { name?: string }) {
  if (name !== undefined)
    return <Empty title={`There is no table "${name}"`}>It may have been dropped or renamed.</Empty>;
  return (
    <Empty title="This database has no tables">
      Create one in the <a href={address("sql")}>SQL editor</a>.
    </Empty>
  );
}
