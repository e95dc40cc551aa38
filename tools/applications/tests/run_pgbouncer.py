"""Runs pgbench with eight clients through a transaction pool of three connections."""

import os

from common import expect, free_port, run, server, sql, write

port, database = free_port(), os.environ["PGDATABASE"]
write("users", '"postgres" ""\n')
write(
    "pgbouncer.ini",
    f"""[databases]
{database} = host={os.environ["PGHOST"]} port={os.environ["PGPORT"]}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_type = trust
auth_file = users
pool_mode = transaction
default_pool_size = 3
""",
)
# PgBouncer does not run as root.
os.chmod(".", 0o755)
with server(port, "pgbouncer", "pgbouncer.ini", user="nobody" if os.geteuid() == 0 else None):
    pgbench = ["pgbench", "--host=127.0.0.1", f"--port={port}"]
    run(*pgbench, "--initialize", "--quiet")
    run(*pgbench, "--client=8", "--transactions=25")
expect(sql("SELECT count(*), sum(delta) = (SELECT sum(bbalance) FROM pgbench_branches) FROM pgbench_history"), "200|t")
