import { useState } from "preact/hooks";
import { createNamespace, dropNamespace } from "../../api/records";
import { monitor } from "../../app/monitor";
import { address, navigate } from "../../app/router";
import { crdtKind } from "../../lib/crdt";
import { MODE_NAMES, type Mode } from "../../lib/modes";
import { type Choice, Field, Options, formText } from "../../ui/Fields";
import type { Action } from "../../ui/confirm";
import { Guarantee } from "../Guarantee";

/** The controls are named after the keys of `POST /namespaces`. */
const DEFAULTS = {
  replication: "raft",
  replication_factor: "",
  value_type: "text",
  partitioning: "hash",
  conflict: "lww",
  write_quorum: "quorum",
  read_quorum: "quorum",
  sloppy: "true",
  topology: "mesh",
  sync_followers: "0",
  failover: "freshest",
};
type Values = typeof DEFAULTS;

const isCluster = () => monitor.value.health?.nodes !== undefined;
/** No route tells a cluster's default, so the usual one is assumed. */
const factorOf = (values: Values) => Number(values.replication_factor) || (isCluster() ? 3 : 1);
const upTo = (last: number) => Array.from({ length: last }, (_, at) => String(at + 1));
const titled = (choices: Record<string, string>) => Object.entries(choices);
const PLAIN_TYPES = titled({ text: "Text", bytea: "Bytes" });
const CRDT_TYPES = titled({
  gcounter: "Counter that only grows",
  pncounter: "Counter",
  gset: "Set that only grows",
  orset: "Set",
});

/** The choices of each control that applies, given the other values. */
function controls(values: Values): [keyof Values, string, Choice[]][] {
  const isMulti = values.replication === "multi";
  const factor = factorOf(values);
  const quorums = ["quorum", "one", "all", ...upTo(factor).slice(1)];
  const list: ReturnType<typeof controls> = [
    ["replication", "Replication", titled(MODE_NAMES)],
    ["replication_factor", "Replicas", [["", "The cluster's default"], ...upTo(9)]],
    ["value_type", "Values", isMulti ? [...PLAIN_TYPES, ...CRDT_TYPES] : PLAIN_TYPES],
    ["partitioning", "Partitioning", ["hash", "range", "ring"]],
  ];
  if (values.replication === "leader") {
    list.push(["sync_followers", "Synchronous followers", ["0", ...upTo(factor - 1)]]);
    list.push([
      "failover",
      "Failover",
      titled({ freshest: "To the freshest follower", sequential: "To the next follower" }),
    ]);
  }
  if (isMulti) {
    list.push(["write_quorum", "Write quorum", quorums], ["read_quorum", "Read quorum", quorums]);
    list.push(["sloppy", "Sloppy quorum", titled({ true: "Yes", false: "No" })]);
    list.push(["topology", "Topology", ["mesh", "ring", "star", "custom"]]);
    if (!crdtKind(values.value_type))
      list.push(["conflict", "Concurrent writes", titled({ lww: "Keep the latest", vector: "Keep all as siblings" })]);
  }
  return list;
}

/** Puts each value that is no longer among its choices back to the default. */
function settled(values: Values): Values {
  const stale = controls(values).find(
    ([name, , choices]) =>
      !choices.some((choice) => (typeof choice === "string" ? choice : choice[0]) === values[name]),
  );
  return stale ? settled({ ...values, [stale[0]]: DEFAULTS[stale[0]] }) : values;
}

function modeOf(values: Values): Mode {
  return {
    ...values,
    replication: values.replication as Mode["replication"],
    replication_factor: factorOf(values),
    conflict: crdtKind(values.value_type) ? "crdt" : values.conflict,
    sloppy: values.sloppy === "true",
    sync_followers: Number(values.sync_followers),
  };
}

function NamespaceFields() {
  const [values, setValues] = useState(DEFAULTS);
  const [first = "node1", second = "node2"] = monitor.value.health?.nodes?.map(({ node }) => node) ?? [];
  return (
    <>
      <div class="field-grid">
        <Field label="Name">
          <input name="name" required />
        </Field>
        <Field label="Indexed fields">
          <input
            name="fields"
            placeholder="JSON fields, separated by commas"
            disabled={Boolean(crdtKind(values.value_type))}
          />
        </Field>
        {controls(values).map(([name, label, choices]) => (
          <Field key={name} label={label}>
            <select
              name={name}
              aria-label={label}
              value={values[name]}
              onChange={(event) => setValues(settled({ ...values, [name]: event.currentTarget.value }))}
            >
              <Options choices={choices} selected={values[name]} />
            </select>
          </Field>
        ))}
      </div>
      {values.replication === "multi" && values.topology === "custom" && (
        <Field label="Graph" hint="The nodes to which each node pushes. Every node must be reachable from every other.">
          <textarea
            name="graph"
            rows={2}
            placeholder={JSON.stringify({ [first]: [second], [second]: [first] })}
            required
          />
        </Field>
      )}
      <Guarantee mode={modeOf(values)} />
      {values.replication_factor === "" && isCluster() && (
        <small>This assumes that the cluster's default is {factorOf(values)} replicas.</small>
      )}
    </>
  );
}

function readGraph(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    throw new Error("The graph is not valid JSON");
  }
}

function readOptions(form: FormData): Record<string, unknown> {
  const option = (name: string) => {
    const text = formText(form, name);
    if (name === "topology" && text === "custom") return readGraph(formText(form, "graph"));
    if (name === "replication_factor" || name === "sync_followers") return Number(text);
    return name === "sloppy" ? text === "true" : text;
  };
  const given = Object.keys(DEFAULTS).filter((name) => formText(form, name) !== "");
  const fields = formText(form, "fields").split(",");
  return {
    ...Object.fromEntries(given.map((name) => [name, option(name)])),
    index_fields: fields.map((field) => field.trim()).filter(Boolean),
  };
}

export const createNamespaceAction = (): Action => ({
  title: "Create a namespace",
  fields: <NamespaceFields />,
  verb: "Create",
  run: async (form) => {
    const { name } = await createNamespace(formText(form, "name"), readOptions(form));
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
