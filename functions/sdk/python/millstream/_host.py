"""The context of the instance, and calls of the host's imports."""

from dataclasses import dataclass, field
from typing import Any

from ._json import dumps, loads

# The package with the host's interfaces. It is set when `configure` has returned.
imports = None


@dataclass
class Context:
    """Context of the instance, from `configure` on. Only a task has names and state."""

    function: str = ""
    #: "task", "connector", "rule", "sql" or "produce".
    use: str = ""
    inputs: list[str] = field(default_factory=list)
    outputs: list[str] = field(default_factory=list)
    tables: list[str] = field(default_factory=list)
    state: bool = False


context = Context()


class Table:
    """A table that the deployment names. A key that is neither text nor bytes becomes JSON."""

    def __init__(self, name: str):
        self.name = name

    def get(self, key, default=None) -> Any:
        """Returns the row parsed as JSON, or `default`."""
        found = self.get_bytes(key)
        return default if found is None else loads(found, f'the row of table "{self.name}"')

    def get_bytes(self, key) -> bytes | None:
        """Returns the row unparsed, or None."""
        tables = interface("tables")
        index = _table_index(self.name)
        if key is None:
            return None
        if not isinstance(key, bytes):
            key = key.encode() if isinstance(key, str) else dumps(key)
        return unpack_fields(tables.get(index, pack_fields([key])))[0]


def interface(name):
    if imports is None:
        raise RuntimeError("HTTP and tables are available only in process and timer")
    return getattr(imports, name)


def _table_index(name):
    names = context.tables
    if name not in names:
        raise LookupError(
            f'the function has no table "{name}", only {names}; deploy it with --table {name}'
        )
    return names.index(name)


def pack_fields(fields):
    return b"".join([len(field).to_bytes(4, "little") + field for field in fields])


def unpack_fields(data):
    fields = []
    at = 0
    while at < len(data):
        length = int.from_bytes(data[at : at + 4], "little", signed=True)
        at += 4
        fields.append(None if length < 0 else data[at : at + length])
        at += max(length, 0)
    return fields
