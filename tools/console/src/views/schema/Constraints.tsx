import { type Constraint, type Table as CatalogTable, loadConstraints } from "../../api/catalog";
import { tableAddress } from "../../app/router";
import { NONE } from "../../lib/format";
import { dottedName } from "../../lib/quote";
import { useResource } from "../../lib/resource";
import { Badge } from "../../ui/Badge";
import { Card } from "../../ui/Layout";
import { Loaded } from "../../ui/States";
import { Table } from "../../ui/Table";

export function Constraints({ table }: { table: CatalogTable }) {
  const constraints = useResource([], (signal) => loadConstraints(table, signal));
  const otherTable = ({ other_schema: schema, other_name: name }: Constraint) => {
    if (schema === null || name === null) return NONE;
    const other = { database: table.database, schema, name };
    return <a href={tableAddress("schema", other)}>{dottedName(other)}</a>;
  };
  return (
    <Card title="Foreign keys and checks" note={constraints.data?.length === 0 && "none"} flush>
      <Loaded resource={constraints}>
        {(rows) =>
          rows.length > 0 && (
            <Table
              label="Foreign keys and checks"
              rows={rows}
              columns={[
                { title: "Name", cell: ({ name }) => <strong>{name}</strong> },
                { title: "Kind", cell: ({ kind }) => <Badge>{kind}</Badge> },
                { title: "Other table", cell: otherTable },
                {
                  title: "Definition",
                  kind: "prose",
                  cell: ({ definition }) => <span class="wrapped">{definition}</span>,
                },
              ]}
            />
          )
        }
      </Loaded>
    </Card>
  );
}
