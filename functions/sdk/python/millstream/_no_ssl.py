"""Lets packages such as PyJWT load, which import `ssl` although they seldom use it.

The interpreter has no `ssl`, because the node does all TLS. An import that is not indented gets a
placeholder. Any other still fails, because `try: import ssl` is how packages test for the module.
"""

import builtins
import inspect
import sys
import types

_original = builtins.__import__
_placeholder = types.ModuleType("ssl")


class _Missing(Exception):
    """Every member of the placeholder. It can stand in a type hint or after `except`."""

    def __init__(self, *_, **__):
        raise NotImplementedError("functions have no ssl; use urllib.request or millstream.fetch for HTTPS")


def install():
    _placeholder.__path__ = []
    _placeholder.__getattr__ = lambda _name: _Missing
    builtins.__import__ = _import


def _import(name, globals=None, locals=None, fromlist=(), level=0):
    if name == "ssl" and level == 0 and inspect.getframeinfo(sys._getframe(1), 0).positions.col_offset == 0:
        return _placeholder
    return _original(name, globals, locals, fromlist, level)
