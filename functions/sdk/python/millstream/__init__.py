"""SDK for Millstream functions in Python. `millstream function build` updates this folder.

A function is a module `app` that defines `process(record, out)`, `timer(timer, out)` or both, and
`configure(settings)` if it has settings. An exception fails the record. `process` and `timer` may
be `async`: while one awaits `fetch`, the next records start, unless they have the same key.
"""

from ._batch import Record
from ._host import Table, context
from ._http import HTTPError, Response, fetch
from ._json import from_json
from ._output import Output
from ._state import State

__all__ = ["HTTPError", "Output", "Record", "Response", "State", "Table", "context", "fetch", "from_json"]
