import {
  type Scope,
  type StoredRecord,
  createNamespace,
  deleteRecord,
  dropNamespace,
  writeRecord,
} from "../../api/records";
import { address, navigate } from "../../app/router";
import { cellText } from "../../lib/cells";
import { Facts } from "../../ui/Facts";
import { Field, Options, formText, isEdited } from "../../ui/Fields";
import { Value } from "../../ui/Table";
import type { Action } from "../../ui/confirm";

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

export const addRecordAction = (scope: Scope): Action => ({
  title: `Add a record to ${scope.namespace}`,
  description: `A record with the same keys is overwritten.${encodingNote(scope)}`,
  fields: (
    <>
      <Field label="Partition key">
        <input name="partition" required />
      </Field>
      <Field label="Clustering key" hint="Optional. It orders the records of one partition key.">
        <input name="clustering" />
      </Field>
      <ValueField />
    </>
  ),
  verb: "Add",
  run: async (form) => {
    const key = { partition_key: formText(form, "partition"), clustering_key: formText(form, "clustering") || null };
    await writeRecord(scope, key, formText(form, "value"));
    return "Record added";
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

export const createNamespaceAction = (): Action => ({
  title: "Create a namespace",
  fields: (
    <>
      <Field label="Name">
        <input name="name" required />
      </Field>
      <Field label="Keys and values">
        <select name="type">
          <Options
            choices={[
              ["text", "Text"],
              ["bytea", "Bytes"],
            ]}
          />
        </select>
      </Field>
      <Field label="Partitioning">
        <select name="partitioning">
          <Options choices={["hash", "range", "ring"]} />
        </select>
      </Field>
      <Field label="Indexed fields" hint="Optional. Top-level fields of JSON values, separated by commas.">
        <input name="fields" />
      </Field>
    </>
  ),
  verb: "Create",
  run: async (form) => {
    const fields = formText(form, "fields")
      .split(",")
      .map((field) => field.trim())
      .filter(Boolean);
    const { name } = await createNamespace({
      name: formText(form, "name"),
      value_type: formText(form, "type"),
      partitioning: formText(form, "partitioning"),
      index_fields: fields,
    });
    navigate(address("data", { namespace: name }));
    return "Namespace created";
  },
});

export const dropNamespaceAction = (name: string): Action => ({
  title: `Drop the namespace ${name}?`,
  description: "All of its records are deleted. This cannot be undone.",
  fields: (
    <Field label="Type its name to confirm">
      <input name="name" autocomplete="off" required />
    </Field>
  ),
  verb: "Drop",
  danger: true,
  run: async (form) => {
    if (formText(form, "name") !== name) throw new Error(`The name is not "${name}"`);
    await dropNamespace(name);
    navigate(address("data"));
    return "Namespace dropped";
  },
});
