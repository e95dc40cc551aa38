import {
  type Namespace,
  type Scope,
  type StoredRecord,
  deleteRecord,
  updateCrdt,
  writeRecord,
} from "../../api/records";
import { cellText } from "../../lib/cells";
import { type CrdtKind, crdtKind } from "../../lib/crdt";
import type { RecordKey } from "../../lib/keys";
import { Facts } from "../../ui/Facts";
import { Field, formText, isEdited } from "../../ui/Fields";
import { Value } from "../../ui/Table";
import type { Action } from "../../ui/confirm";
import { CrdtField, readUpdate } from "./crdt";
import { RESOLVE_NOTE, SiblingChoice, chosenVersion } from "./siblings";

const encodingNote = (scope: Scope) =>
  scope.encoding === "base64" ? " Write keys and values in URL-safe base64." : "";

function Keys({ record }: { record: StoredRecord }) {
  const keys: [string, string | null][] = [
    ["Partition key", record.partition_key],
    ["Clustering key", record.clustering_key],
  ];
  return (
    <Facts
      items={keys
        .filter(([, key]) => key !== null)
        .map(([name, key]) => [
          name,
          <code key={name}>
            <Value text={key} />
          </code>,
        ])}
    />
  );
}

function ValueField({ initial }: { initial?: string }) {
  return (
    <Field label="Value">
      <textarea name="value" aria-label="Value" rows={7} spellcheck={false} defaultValue={initial} />
    </Field>
  );
}

function KeyFields() {
  return (
    <>
      <Field label="Partition key">
        <input name="partition" required />
      </Field>
      <Field label="Clustering key" hint="Optional. It orders the records of one partition key.">
        <input name="clustering" />
      </Field>
    </>
  );
}

const readKey = (form: FormData): RecordKey => ({
  partition_key: formText(form, "partition"),
  clustering_key: formText(form, "clustering") || null,
});

export function addRecordAction(scope: Scope, namespace: Namespace): Action {
  const kind = crdtKind(namespace.value_type);
  if (kind) return updateCrdtAction(scope, kind);
  const effect = namespace.conflict === "vector" ? "gets this value as a sibling" : "is overwritten";
  return {
    title: `Add a record to ${scope.namespace}`,
    description: `A record with the same keys ${effect}.${encodingNote(scope)}`,
    fields: (
      <>
        <KeyFields />
        <ValueField />
      </>
    ),
    verb: "Add",
    run: (form) => writeRecord(scope, readKey(form), formText(form, "value")).then(() => "Record added"),
  };
}

/** Without `record`, it asks for the keys. */
export const updateCrdtAction = (scope: Scope, kind: CrdtKind, record?: StoredRecord): Action => ({
  title: `${record ? "Update a record of" : "Add a record to"} ${scope.namespace}`,
  description: `${record ? "The update merges with concurrent ones." : "A record with the same keys is updated."}${encodingNote(scope)}`,
  fields: (
    <>
      {record ? <Keys record={record} /> : <KeyFields />}
      <CrdtField id="" name="value" kind={kind} current={record && cellText(record.value)} required />
    </>
  ),
  verb: record ? "Update" : "Add",
  run: async (form) => {
    const update = readUpdate(form, "");
    if (!update) return "Nothing was changed";
    await updateCrdt(scope, record ?? readKey(form), update);
    return record ? "Record updated" : "Record added";
  },
});

export const resolveRecordAction = (scope: Scope, { versions = [], ...record }: StoredRecord): Action => ({
  title: `Resolve the siblings of a record of ${scope.namespace}`,
  description: RESOLVE_NOTE + encodingNote(scope),
  fields: (
    <>
      <Keys record={record} />
      <SiblingChoice
        versions={versions}
        show={(value) => <pre class="code-block">{value ?? <Value text={null} />}</pre>}
      >
        <ValueField initial={cellText(record.value) ?? ""} />
      </SiblingChoice>
    </>
  ),
  verb: "Resolve",
  run: async (form) => {
    const { value } = chosenVersion(form, versions) ?? { value: formText(form, "value") };
    if (value === null) throw new Error("Only SQL can write NULL. Keep another version, or write a merged value.");
    await writeRecord(scope, record, value);
    return "Siblings resolved";
  },
});

export const editRecordAction = (scope: Scope, record: StoredRecord): Action => ({
  title: `Edit a record of ${scope.namespace}`,
  description: encodingNote(scope),
  fields: (
    <>
      <Keys record={record} />
      <ValueField initial={cellText(record.value) ?? ""} />
    </>
  ),
  verb: "Save",
  run: async (form) => {
    const value = formText(form, "value");
    if (!isEdited(cellText(record.value) ?? "", value)) return "Nothing was changed";
    await writeRecord(scope, record, value);
    return "Record saved";
  },
});

export const deleteRecordAction = (scope: Scope, record: StoredRecord): Action => ({
  title: `Delete this record of ${scope.namespace}?`,
  description: "This cannot be undone.",
  fields: <Keys record={record} />,
  verb: "Delete",
  danger: true,
  run: () => deleteRecord(scope, record).then(() => "Record deleted"),
});
