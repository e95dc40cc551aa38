"""Materializes assets through the nodes in turn, follows the event log by its ids, and deletes a run."""

import json
import os

import dagster
from common import URLS, expect, run, write

os.environ["DAGSTER_DISABLE_TELEMETRY"] = "1"


@dagster.asset
def apples():
    return 3


@dagster.asset
def juice(apples):
    return apples * 2


homes = [os.path.abspath(f"home{number}") for number in range(len(URLS))]
for home, url in zip(homes, URLS, strict=True):
    # Its NOTIFY has a parameter, which only psycopg2 fills in.
    storage = {"postgres": {"postgres_url": url.replace("postgresql://", "postgresql+psycopg2://")}}
    write(f"{home}/dagster.yaml", json.dumps({"telemetry": {"enabled": False}, "storage": storage}))
run("dagster", "instance", "migrate", env=os.environ | {"DAGSTER_HOME": homes[0]})
instances = [dagster.DagsterInstance.from_config(home) for home in homes]
runs, followed, cursor = [], [], None
for turn in range(6):
    result = dagster.materialize([apples, juice], instance=instances[turn % len(instances)])
    expect(result.output_for_node("juice"), 6)
    runs.append(result.run_id)
    newer = dagster.AssetRecordsFilter(asset_key=juice.key, after_storage_id=cursor)
    for record in instances[0].fetch_materializations(newer, limit=100, ascending=True).records:
        followed.append(record.run_id)
        cursor = record.storage_id
expect(followed, runs)
instances[0].delete_run(runs[0])
expect(instances[-1].get_runs_count(), 5)
