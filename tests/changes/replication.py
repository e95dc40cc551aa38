"""Runs `distdb replicate` for the tests."""

from dataclasses import dataclass

from servers import Node, Postgres, Process, Row, Server, Servers


@dataclass
class Replication:
    """From a database of the source into the target's database of the same name."""

    servers: Servers
    source: Server
    target: Node
    database: str
    source_user: str | None = None

    def create(self, schema: str, options: str = "", target_options: str | None = None) -> "Replication":
        """By default the target has the locale that the source's server gives its databases."""
        if target_options is None:
            target_options = "DEFAULTS postgres" + (" LOCALE 'C'" if isinstance(self.source, Postgres) else "")
        self.source.sql(f"CREATE DATABASE {self.database} {options}")
        self.target.sql(f"CREATE DATABASE {self.database} {target_options}")
        self.on_source(schema)
        return self

    def on_source(self, statements: str) -> list[Row]:
        return self.source.sql(statements, self.database)

    def on_target(self, statements: str) -> list[Row]:
        return self.target.sql(statements, self.database)

    def command(self, *flags: str) -> list[str]:
        urls = [self.source.url(self.database, self.source_user), self.target.url(self.database)]
        return [str(self.servers.binary), "replicate", *urls, *flags]

    def start(self, *flags: str) -> Process:
        return self.servers.spawn("replicate", self.command(*flags))

    def follow(self, *flags: str) -> Process:
        follower = self.start(*flags)
        follower.wait_for_output("caught up")
        return follower

    def run(self, *flags: str) -> str:
        return self.servers.run(self.command(*flags))

    def refusal(self, *flags: str) -> str:
        return self.servers.run(self.command(*flags), fails=True)

    def wait_for_changes(self, follower: Process) -> None:
        function = "pg_current_wal_flush_lsn" if isinstance(self.source, Postgres) else "distdb_stream_position"
        goal = self.source.value(f"SELECT {function}()", self.database)
        query = f"SELECT 1 FROM distdb_replicate.state WHERE lsn::pg_lsn >= '{goal}'"
        follower.wait_for("the last change", lambda: self.on_target(query))

    def assert_same(self, query: str) -> None:
        theirs, ours = ({*map(repr, side(query))} for side in (self.on_source, self.on_target))
        assert theirs and theirs == ours, f"{query}\nonly in the source: {theirs - ours}\nin the target: {ours - theirs}"

    def assert_no_trace(self) -> None:
        assert not self.on_source("SELECT 1 FROM pg_replication_slots WHERE database = current_database()")
        assert not self.on_source("SELECT 1 FROM pg_publication WHERE pubname LIKE 'distdb%'")
        assert not self.on_target("SELECT 1 FROM pg_namespace WHERE nspname = 'distdb_replicate'")


def assert_says(output: str, *texts: str) -> None:
    for text in texts:
        assert text in output, f"{text!r} is missing in:\n{output}"
