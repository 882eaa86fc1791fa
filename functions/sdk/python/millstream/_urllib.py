"""Connects `urllib.request` to the host. Its requests block, so they are sent one at a time."""

import http.client
import io
import urllib.error
import urllib.response
from urllib.request import HTTPHandler

from . import _http


class URLTimeout(urllib.error.URLError, TimeoutError):
    """CPython raises either of these, depending on the moment of the timeout."""


def install():
    """Replaces the connections of every opener, also of those from `build_opener`."""
    HTTPHandler.http_open = HTTPHandler.https_open = _open
    HTTPHandler.https_request = HTTPHandler.http_request


def _open(_handler, request):
    # The host frames the request.
    framing = ("host", "content-length", "transfer-encoding")
    headers = [pair for pair in request.header_items() if pair[0].lower() not in framing]
    body = request.data.read() if hasattr(request.data, "read") else request.data
    timeout = request.timeout if isinstance(request.timeout, (int, float)) else None
    packed = _http.request(request.get_method(), request.full_url, headers, body, timeout)
    try:
        status, pairs, body = _http.checked(_http.send([packed])[0])
    except TimeoutError as error:
        raise URLTimeout(error) from None
    except _http.HTTPError as error:
        raise urllib.error.URLError(error) from None
    message = http.client.HTTPMessage()
    for name, value in pairs:
        message[name] = value
    response = urllib.response.addinfourl(io.BytesIO(body), message, request.full_url, status)
    response.msg = response.reason = http.client.responses.get(status, "")
    response.getheader = message.get
    response.getheaders = message.items
    return response
