"""Scrapes the Prometheus exporter for PostgreSQL."""

import http.client
import os
from pathlib import Path

from common import URL, free_port, server, sql

sql("CREATE TABLE t (id int PRIMARY KEY)")
port = free_port()
environment = os.environ | {"DATA_SOURCE_NAME": URL + "?sslmode=disable"}
command = ["prometheus-postgres-exporter", f"--web.listen-address=127.0.0.1:{port}"]
with open("log", "w") as log, server(port, *command, env=environment, stderr=log):
    connection = http.client.HTTPConnection("127.0.0.1", port)
    connection.request("GET", "/metrics")
    metrics = connection.getresponse().read().decode().splitlines()
print(Path("log").read_text())
for line in ["pg_up 1", "pg_exporter_last_scrape_error 0"]:
    assert line in metrics, f"the metrics lack {line}"
assert any(line.startswith("pg_database_size_bytes") for line in metrics)
