import { ApiError } from "../../api/http";
import { type Namespace, type Scope, type StoredRecord, findRecords, listRecords } from "../../api/records";
import { DEFAULT_DATABASE } from "../../api/sql";
import { type Route, address, navigate, useRoute } from "../../app/router";
import { cellText } from "../../lib/cells";
import { crdtKind } from "../../lib/crdt";
import { NONE, dateTime } from "../../lib/format";
import { stampMillis } from "../../lib/modes";
import { useResource } from "../../lib/resource";
import { Button } from "../../ui/Button";
import { Options, Select } from "../../ui/Fields";
import { PageHeader } from "../../ui/Layout";
import { Empty, Loaded } from "../../ui/States";
import { Table, type TableColumn, Value } from "../../ui/Table";
import { confirm } from "../../ui/confirm";
import { Guarantee } from "../Guarantee";
import { FilterForm } from "./FilterForm";
import { RowButtons } from "./RowButtons";
import { dropNamespaceAction } from "./namespaceActions";
import { PAGE_ROWS, Pager, usePaging } from "./paging";
import {
  addRecordAction,
  deleteRecordAction,
  editRecordAction,
  resolveRecordAction,
  updateCrdtAction,
} from "./recordActions";
import { SiblingsBadge } from "./siblings";

const KEY_FILTER = ["key", "from", "to"];
const INDEX_FILTER = ["field", "value"];

function loadPage(
  scope: Scope,
  { key, from, to, field, value = "" }: Route["query"],
  after: string | undefined,
  signal: AbortSignal,
) {
  if (field !== undefined) return findRecords(scope, { field, value, limit: PAGE_ROWS, after }, signal);
  return listRecords(scope, { partition_key: key, from, to, limit: PAGE_ROWS, after }, signal);
}

export function RecordBrowser({ namespace, onDropped }: { namespace: Namespace; onDropped: () => void }) {
  const { query } = useRoute();
  const { name } = namespace;
  const scope: Scope = { namespace: name, encoding: query.encoding === "base64" ? "base64" : "utf8" };
  const paging = usePaging<string>(query);
  const page = useResource([query, paging.cursor], (signal) => loadPage(scope, query, paging.cursor, signal));
  const setEncoding = (encoding: string) => navigate(address("data", { namespace: name, encoding }));
  const isBinary = page.error instanceof ApiError && page.error.body.code === "22021" && scope.encoding === "utf8";
  const actions = (
    <>
      <Select
        label="Show as"
        value={scope.encoding}
        choices={[
          ["utf8", "Text"],
          ["base64", "Base64"],
        ]}
        onChange={setEncoding}
      />
      <a class="button" href={address("partitions", { schema: "kv", table: name })}>
        Partition map
      </a>
      <Button onClick={() => confirm(dropNamespaceAction(name), onDropped)}>Drop namespace</Button>
      <Button kind="primary" icon="plus" onClick={() => confirm(addRecordAction(scope, namespace), page.reload)}>
        Add record
      </Button>
    </>
  );
  return (
    <>
      <PageHeader
        title={name}
        note={`Values of type ${namespace.value_type}, partitioned by ${namespace.partitioning}.`}
        actions={actions}
      />
      <Guarantee mode={namespace} table={{ database: DEFAULT_DATABASE, schema: "kv", name }} />
      <section class="card filling browser">
        <Filters namespace={namespace} query={query} />
        {isBinary ? (
          <Empty title="This page has bytes that are not text">
            <Button onClick={() => setEncoding("base64")}>Show as base64</Button>
          </Empty>
        ) : (
          <Loaded resource={page}>
            {({ records }) =>
              records.length > 0 ? (
                <Table label="Records" rows={records} columns={recordColumns(scope, namespace, page.reload)} />
              ) : (
                <Empty title={emptyTitle(query, paging.cursor)} />
              )
            }
          </Loaded>
        )}
        <Pager paging={paging} shown={page.data?.records.length} next={page.data?.next} onRefresh={page.reload} />
      </section>
    </>
  );
}

function emptyTitle({ key, field }: Route["query"], cursor?: string): string {
  if (key !== undefined || field !== undefined) return "No record matches the filter";
  return cursor ? "No more records" : "This namespace is empty";
}

function recordColumns(scope: Scope, namespace: Namespace, reload: () => void): TableColumn<StoredRecord>[] {
  const kind = crdtKind(namespace.value_type);
  const siblings = (record: StoredRecord) => record.versions?.length ?? 1;
  const edit = (record: StoredRecord) => {
    if (kind) return updateCrdtAction(scope, kind, record);
    return siblings(record) > 1 ? resolveRecordAction(scope, record) : editRecordAction(scope, record);
  };
  return [
    { title: "Partition key", cell: (record) => <Value text={record.partition_key} /> },
    {
      title: "Clustering key",
      cell: ({ clustering_key: key }) => (key === null ? <span class="muted">{NONE}</span> : <Value text={key} />),
    },
    {
      title: "Value",
      cell: (record) => (
        <>
          <Value text={cellText(record.value)} /> <SiblingsBadge siblings={siblings(record)} />
        </>
      ),
    },
    {
      title: "Written",
      cell: ({ timestamp }) => (
        <span class="muted" title={`Timestamp ${timestamp}`}>
          {dateTime(stampMillis(timestamp))}
        </span>
      ),
    },
    {
      title: "Actions",
      kind: "actions",
      cell: (record) => (
        <RowButtons
          hasSiblings={siblings(record) > 1}
          onEdit={() => confirm(edit(record), reload)}
          onDelete={() => confirm(deleteRecordAction(scope, record), reload)}
        />
      ),
    },
  ];
}

/** The server filters by key or by an index, not by both, so each form clears the other. */
function Filters({ namespace, query }: { namespace: Namespace; query: Route["query"] }) {
  const fields = [...namespace.index_fields, ...namespace.global_index_fields];
  return (
    <>
      <FilterForm names={KEY_FILTER} clears={INDEX_FILTER}>
        <input name="key" aria-label="Partition key" placeholder="Partition key" defaultValue={query.key} required />
        <input
          name="from"
          aria-label="From clustering key"
          placeholder="From clustering key"
          defaultValue={query.from}
        />
        <input name="to" aria-label="To clustering key" placeholder="To clustering key" defaultValue={query.to} />
      </FilterForm>
      {fields.length > 0 && (
        <FilterForm names={INDEX_FILTER} clears={KEY_FILTER} verb="Look up">
          <select name="field" aria-label="Indexed field">
            <Options choices={fields} selected={query.field} />
          </select>
          <input
            name="value"
            aria-label="Value of the field"
            placeholder="Value of the indexed field"
            defaultValue={query.value}
          />
        </FilterForm>
      )}
    </>
  );
}
