import { expect, test } from "@playwright/test";
import { crdtColumns } from "../../src/lib/crdt";
import { type Mode, guarantee } from "../../src/lib/modes";
import { edgesOf } from "../../src/views/replication/graph";

test("a guarantee follows from the options and the size of the cluster", () => {
  const of = (mode: Partial<Mode>, nodes = 3) =>
    guarantee({ replication: "raft", replication_factor: 3, ...mode }, nodes);
  expect(of({ replication_factor: 5 }, 9)).toContain("3 of the 5");
  expect(of({}, 1)).toContain("only one replica");

  const leader = { replication: "leader", sync_followers: 1, failover: "freshest" } as const;
  expect(of({ ...leader, sync_followers: 0 })).toContain("can lose");
  expect(of(leader)).toContain("only a forced");
  expect(of({ ...leader, failover: "sequential" })).toContain("lose it");
  expect(of({ ...leader, failover: "sequential", sync_followers: 2 })).toContain("only a forced");

  const multi = { replication: "multi", conflict: "lww", write_quorum: "quorum", read_quorum: "2" } as const;
  expect(of(multi)).toMatch(/the 2 nodes .* spreads\.$/);
  expect(of({ ...multi, write_quorum: "one" })).toMatch(/the node .* stale/);
  expect(of({ ...multi, write_quorum: "one", read_quorum: "all" })).not.toContain("stale");
  // A substitute needs a node without a replica.
  expect([3, 4].map((nodes) => of({ ...multi, sloppy: true }, nodes).includes("stale"))).toEqual([false, true]);
});

test("a graph has the edges of its topology, and the others that were used", () => {
  const links = [1, 2].map((tablet) => ({ tablet, source: "b", target: "a", ops_pushed: tablet }));
  const edges = (topology: string) =>
    edgesOf(topology, ["a", "b", "c"], links)
      .map(({ source, target, ops, isDeclared }) => `${source}${target}${ops || ""}${isDeclared ? "" : "!"}`)
      .join(" ");
  expect(edges("mesh")).toBe("ab ac ba3 bc ca cb");
  expect(edges("ring")).toBe("ab ba3! bc ca");
  expect(edges("star")).toBe("ab ac ba3 ca");
  expect(edges('{"a":["b"],"b":["c"],"c":["a","b"]}')).toBe("ab ba3! bc ca cb");
  expect(edges('{"a":["b"],"b":["a"]}')).toBe(edges("mesh"));
});

test("no name or default passes for a CRDT column", () => {
  const columns = [
    "a gset NOT NULL",
    '"b ""x"" orset" pncounter',
    "c text DEFAULT '\n    d gset'",
    '"\n    e orset" bigint',
  ];
  expect([...crdtColumns(`CREATE TABLE t (\n    ${columns.join(",\n    ")}\n)`)]).toEqual([
    ["a", "gset"],
    ['b "x" orset', "pncounter"],
  ]);
});
