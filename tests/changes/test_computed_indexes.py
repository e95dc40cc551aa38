"""Upgrades multi-leader tables of release 0.4 that have indexes on computed columns."""

import sys
from pathlib import Path

from servers import Servers, main

FIXTURE = Path(__file__).resolve().parents[1] / "formats/2-old-computed.tar.xz"
# Release 0.4 has folded the word of row 1 to `straße1`.
QUERIES = {
    "by_merged": "SELECT id FROM merged WHERE folded = 'strasse1'",
    "by_added": "SELECT id FROM latest WHERE folded = 'strasse1'",
    "unaffected_function": "SELECT min(id) FROM merged WHERE size = 7",
    "unaffected_stored": "SELECT id FROM latest WHERE stored = 'straße1'",
}


def indexes_on_corrected_columns_miss_no_rows_and_are_rebuilt(servers: Servers) -> None:
    servers.run(["tar", "-xf", FIXTURE])
    node = servers.node(cores=2, data=servers.folder / "data1")

    def wrong() -> list[str]:
        return [index for index, query in QUERIES.items() if node.sql(query) != [(1,)]]

    assert wrong() == [], wrong()
    for index in ["by_merged", "by_added"]:
        node.process.wait_for_output(f'index "{index}" was rebuilt')
    assert [index for index, query in QUERIES.items() if index not in str(node.sql(f"EXPLAIN {query}"))] == []
    assert wrong() == [], wrong()
    assert "unaffected" not in node.process.output()

    # A new index is current, so `verify` must not name it.
    node.sql("CREATE INDEX by_new ON merged (folded, size)")
    # The stored column keeps its old values, which `verify` reports.
    findings = servers.distdb("verify", "--http-port", node.http_port, fails=True)
    assert 'generated column "stored" differs' in findings and "by_" not in findings, findings


if __name__ == "__main__":
    sys.exit(main([indexes_on_corrected_columns_miss_no_rows_and_are_rebuilt]))
