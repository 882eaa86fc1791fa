"""HTTP through the host: `fetch`, and the exchange that `urllib.request` shares with it."""

import math
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlencode

from ._host import interface, pack_fields, unpack_fields
from ._json import dumps, loads
from ._output import content

# The event loop, if `process` or `timer` is async.
loop = None


class HTTPError(OSError):
    """The node refused a request, or `raise_for_status` found an error."""


class HTTPTimeout(HTTPError, TimeoutError):
    """A request has reached its timeout."""


@dataclass
class Response:
    """A complete response. The names of its headers are in lower case."""

    status: int
    headers: dict[str, str]
    body: bytes

    def text(self) -> str:
        """Decodes the body as UTF-8."""
        return self.body.decode(errors="replace")

    def json(self) -> Any:
        """Parses the body as JSON."""
        return loads(self.body, f"the response (status {self.status})")

    def raise_for_status(self) -> "Response":
        """Raises `HTTPError` unless the status is 2xx. Returns the response."""
        if not 200 <= self.status < 300:
            raise HTTPError(f"status {self.status}: {self.text()[:200]}")
        return self


async def fetch(url: str, *, method=None, params=None, headers=None, body=None, json=None, timeout=None) -> Response:
    """Sends a request together with those of the other records in the batch.

    `params` is added to the query. `body` is text or bytes, and `json` is data to send as JSON. The
    method is POST with one of them, and otherwise GET. A header whose value is None is left out.
    After `timeout` seconds, the node ends its retries, and this raises `TimeoutError`.
    """
    headers = {name.lower(): value for name, value in dict(headers or {}).items()}
    if json is not None:
        body = dumps(json)
        headers.setdefault("content-type", "application/json")
    if params:
        url += ("&" if "?" in url else "?") + urlencode(params, doseq=True)
    method = method or ("GET" if body is None else "POST")
    status, pairs, body = checked(await loop.request(request(method, url, [*headers.items(), ("@gunzip", "")], body, timeout)))
    headers = {}
    for name, value in pairs:
        headers[name] = f"{headers[name]}, {value}" if name in headers else value
    return Response(status, headers, body)


def request(method, url, headers, body, timeout):
    """Returns a packed request."""
    lines = b"" if timeout is None else b"@timeout:%d\n" % max(math.ceil(timeout * 1000), 0)
    for name, value in headers:
        if value is None:
            continue
        line = name.encode() + b":" + (value if isinstance(value, bytes) else str(value).encode())
        if ":" in name or b"\n" in line or b"\r" in line:
            raise ValueError(f"the header {name!r} has an invalid name or a line break in its value")
        lines += line + b"\n"
    return pack_fields([method.upper().encode(), url.encode(), lines, content(body) or b""])


def send(requests):
    """Sends packed requests together, and returns the fields of each response."""
    fields = unpack_fields(interface("http").send(b"".join(requests)))
    return [fields[at : at + 3] for at in range(0, len(fields), 3)]


def checked(response):
    """Returns status, header pairs and body. Raises `HTTPError` if the node refused the request."""
    status, lines, body = response
    if status == b"0":
        raise (HTTPTimeout if body.startswith(b"timed out") else HTTPError)(body.decode())
    return int(status), [line.split(":", 1) for line in lines.decode().split("\n")[:-1]], body
