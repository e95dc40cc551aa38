import { useMemo } from "preact/hooks";
import { isLive, loadNodes } from "../../api/cluster";
import { restrictedUser, session } from "../../api/session";
import { type StoragePart, loadStorage } from "../../api/storage";
import { monitor } from "../../app/monitor";
import { addressWith, navigate, useRoute } from "../../app/router";
import { bytes, count, plural } from "../../lib/format";
import { sum } from "../../lib/numbers";
import { useResource } from "../../lib/resource";
import { useStore } from "../../lib/store";
import { Button } from "../../ui/Button";
import { Select } from "../../ui/Fields";
import { PageHeader, Stat } from "../../ui/Layout";
import { Empty, Loaded } from "../../ui/States";
import { Tabs, useTab } from "../../ui/Tabs";
import { confirm } from "../../ui/confirm";
import { Grid } from "../../ui/grid/Grid";
import { compactAction } from "../actions";
import { Levels } from "./Levels";
import { PARTS, toRows } from "./parts";

const TABS = [
  ["sstables", "SSTables"],
  ["memtable", "Memtable"],
  ["wal", "Write-ahead log"],
] as const;
const LIMITS = ["100", "1000", "10000"];

export function StorageView() {
  const { query } = useRoute();
  const nodes = useResource([], loadNodes);
  const denied = restrictedUser(useStore(session));
  const names = nodes.data?.map(({ node }) => node) ?? [];
  const node = query.node ?? names[0];
  const picker = node !== undefined && (
    <Select label="Node" value={node} choices={names} onChange={(name) => navigate(addressWith({ node: name }))} />
  );
  return (
    <div class="page filling">
      <PageHeader
        title="Storage"
        note="A write goes to the log and a memtable, and from there into SSTables."
        actions={picker}
      />
      <Loaded resource={nodes}>
        {() =>
          node !== undefined && (
            <>
              <Summary node={node} />
              {denied === undefined ? (
                <Listing node={node} />
              ) : (
                <Empty title="Only administrators can see the log, memtables and SSTables">
                  They hold the keys of all tables. You are signed in as {denied}.
                </Empty>
              )}
            </>
          )
        }
      </Loaded>
    </div>
  );
}

function Summary({ node }: { node: string }) {
  const cores =
    useStore(monitor)
      .metrics?.nodes.find((other) => other.node === node)
      ?.cores.filter(isLive) ?? [];
  const total = (value: (core: (typeof cores)[number]) => number) => (cores.length > 0 ? sum(cores, value) : undefined);
  return (
    <div class="stats">
      <Stat
        label="Written to the log"
        value={bytes(total((core) => core.log_written_bytes))}
        note={`${count(total((core) => core.log_syncs))} syncs since the start`}
      />
      <Stat
        label="Memtables"
        value={bytes(total((core) => core.memtable_bytes))}
        note={`${count(total((core) => core.flushes))} flushed since the start`}
      />
      <Stat
        label="SSTables"
        value={bytes(total((core) => core.sstable_bytes))}
        note={`${count(total((core) => core.compactions))} compactions since the start`}
      />
      <Stat
        label="Block cache"
        value={bytes(total((core) => core.cache_bytes))}
        note={`${count(total((core) => core.cache_hits))} hits, ${count(total((core) => core.cache_misses))} misses`}
      />
    </div>
  );
}

function Listing({ node }: { node: string }) {
  const part: StoragePart = useTab(TABS);
  const limit = useRoute().query.limit ?? PARTS[part].limit;
  const listing = useResource([node, part, limit], (signal) => loadStorage(node, part, Number(limit), signal));
  const { data } = listing;
  const rows = useMemo(() => toRows(part, data?.entries ?? []), [part, data]);
  return (
    <section class="card filling">
      <header class="with-tabs">
        <Tabs tabs={TABS} />
        <div class="toolbar">
          {data && (
            <span class="muted">
              {plural(data.entries.length, PARTS[part].noun)}
              {data.truncated && ", and more beyond the limit"}
            </span>
          )}
          <Select
            label="Limit"
            value={limit}
            choices={LIMITS}
            onChange={(chosen) => navigate(addressWith({ limit: chosen }))}
          />
          <Button icon="refresh" onClick={listing.reload}>
            Refresh
          </Button>
          <Button onClick={() => confirm(compactAction(), listing.reload)}>Compact</Button>
        </div>
      </header>
      <Loaded resource={listing}>
        {({ entries }) =>
          entries.length === 0 ? (
            <Empty title={PARTS[part].empty}>{PARTS[part].whyEmpty}</Empty>
          ) : (
            <>
              {part === "sstables" && <Levels entries={entries} />}
              <Grid key={node + part} label="Entries" data={rows} />
            </>
          )
        }
      </Loaded>
    </section>
  );
}
