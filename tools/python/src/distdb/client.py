"""The SQL client."""

from collections.abc import Mapping, Sequence
from typing import Any, Self, Unpack

from .endpoint import ConnectionOptions, Endpoint
from .errors import invalid
from .node import Config, Node
from .records import RecordClient
from .rows import Table
from .sql import Result, TableName, execute, identifier

Columns = Mapping[str, object]


class Client:
    """Runs SQL on the node at a URL, or on a `Node`. With a `Config` or nothing, it starts a node of its own.

    Each call is one transaction. Names are quoted, so their case matters, and values travel as parameters.
    """

    def __init__(
        self, node: str | Node | Config | None = None, *, database: str = "distdb", **options: Unpack[ConnectionOptions]
    ) -> None:
        self._database = database
        self._own_node: Node | None = None
        if isinstance(node, str):
            self._endpoint = Endpoint(node, options)
        elif options:
            raise invalid(f"{min(options)} applies only with a URL", "Start a Node, and give its `url`.")
        elif isinstance(node, Node):
            self._endpoint = node.endpoint
        elif isinstance(node, Config | None):
            self._own_node = Node(node).start()
            self._endpoint = self._own_node.endpoint
        else:
            raise TypeError(f"Client takes a URL, a Config or a Node, such as cluster.nodes[0], not {node!r}")

    def execute(self, sql: str, params: Sequence[object] = ()) -> Result:
        """Runs a statement with the parameters $1, $2 and so on, or several statements without any."""
        return execute(self._endpoint, sql, params, self._database)

    def query(self, sql: str, params: Sequence[object] = ()) -> list[dict[str, Any]]:
        """The rows by column name. A repeated name gets a suffix: `id`, `id_`, `id__`."""
        result = self.execute(sql, params)
        names: list[str] = []
        for name in result.columns:
            unique = name
            while unique in names or (unique != name and unique in result.columns):
                unique += "_"
            names.append(unique)
        return [dict(zip(names, row, strict=True)) for row in result.rows]

    def create_table(self, table: TableName, columns: Mapping[str, str]) -> Result:
        """The values of `columns` are SQL, such as "INTEGER PRIMARY KEY"."""
        definitions = ", ".join(f"{identifier(name)} {definition}" for name, definition in columns.items())
        return self.execute(f"CREATE TABLE {identifier(table)} ({definitions})")

    def drop_table(self, table: TableName) -> Result:
        return self.execute(f"DROP TABLE {identifier(table)}")

    def create_index(self, name: str, table: TableName, columns: Sequence[str], index_type: str = "btree") -> Result:
        target = f"{identifier(table)} USING {identifier(index_type.lower())} ({column_list(columns)})"
        return self.execute(f"CREATE INDEX {identifier(name)} ON {target}")

    def insert(self, table: TableName, row: Columns) -> Result:
        params = Parameters()
        values = f"({column_list(list(row))}) VALUES ({', '.join(map(params.add, row.values()))})"
        return self.execute(f"INSERT INTO {identifier(table)} {values if row else 'DEFAULT VALUES'}", params)

    def select(
        self,
        table: TableName,
        columns: Sequence[str] = (),
        where: Columns | None = None,
        order_by: Sequence[str] = (),
        limit: int | None = None,
    ) -> list[dict[str, Any]]:
        """The rows that equal `where` in all its columns. None matches NULL."""
        params = Parameters()
        text = f"SELECT {column_list(columns) or '*'} FROM {identifier(table)}{params.where(where)}"
        text += f" ORDER BY {column_list(order_by)}" if order_by else ""
        text += "" if limit is None else f" LIMIT {params.add(limit)}"
        return self.query(text, params)

    def update(self, table: TableName, values: Columns, where: Columns | None = None) -> Result:
        params = Parameters()
        changes = ", ".join(f"{identifier(name)} = {params.add(value)}" for name, value in values.items())
        return self.execute(f"UPDATE {identifier(table)} SET {changes}{params.where(where)}", params)

    def delete(self, table: TableName, where: Columns | None = None) -> Result:
        params = Parameters()
        return self.execute(f"DELETE FROM {identifier(table)}{params.where(where)}", params)

    def table(self, name: TableName) -> Table:
        """The rows of a table, by primary key."""
        return Table(self._endpoint, name, self._database)

    def records(self, namespace: str = "records") -> RecordClient:
        """The records of a namespace, and transactions."""
        return RecordClient(self._endpoint, namespace)

    def close(self) -> None:
        """Also stops the node, if this client has started it."""
        self._endpoint.close()
        if self._own_node:
            self._own_node.stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Parameters(list[object]):
    def add(self, value: object) -> str:
        self.append(value)
        return f"${len(self)}"

    def where(self, columns: Columns | None) -> str:
        tests = [
            f"{identifier(name)} IS NULL" if value is None else f"{identifier(name)} = {self.add(value)}"
            for name, value in (columns or {}).items()
        ]
        return f" WHERE {' AND '.join(tests)}" if tests else ""


def column_list(names: Sequence[str]) -> str:
    return ", ".join(map(identifier, [names] if isinstance(names, str) else names))
