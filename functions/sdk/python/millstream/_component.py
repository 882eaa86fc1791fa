"""Entry point of the component.

The build runs this module and stores the interpreter's memory.
"""

import inspect
import json
import os
import sys
from importlib.machinery import SourceFileLoader

from componentize_py_types import Err
from wit_world import exports, imports
from wit_world.imports import http, logger, sink, tables  # noqa: F401

from millstream import _files, _host, _http, _no_ssl
from millstream._batch import Batch, Record
from millstream._output import Output, pack

# Packages may keep references to `open` and the functions of `os`.
_files.install()
_no_ssl.install()

import app  # noqa: E402


def _handlers():
    """Returns the handlers, indexed by the kind of record."""
    return getattr(app, "process", _missing), getattr(app, "timer", _missing)


def _missing(_record, _out):
    name = "timer" if hasattr(app, "process") else "process"
    raise TypeError(f"app.py does not define {name}(record, out)")


def _is_async():
    return any(map(inspect.iscoroutinefunction, _handlers()))


if not hasattr(app, "process") and not hasattr(app, "timer"):
    raise TypeError("app.py must define process(record, out) or timer(timer, out)")

_PROJECT = os.path.dirname(app.__file__) + "/"

if _is_async():
    from millstream._loop import Loop

    _http.loop = Loop()


def _connect_urllib():
    from millstream import _urllib

    _urllib.install()


def _connect_logging():
    import logging

    class LogHandler(logging.Handler):
        def emit(self, record):
            level = min(max(record.levelno // 10 - 1, 0), 3)
            logger.log(logger.Level(level), self.format(record))

    # This has no effect if the function has configured logging itself.
    logging.basicConfig(level=logging.INFO, format="%(message)s", handlers=[LogHandler()])


# Modules that are connected to the host, now or when they are imported.
_CONNECT = {"urllib.request": _connect_urllib, "logging": _connect_logging}


def _exec_module(loader, module, execute=SourceFileLoader.exec_module):
    execute(loader, module)
    if module.__name__ in _CONNECT:
        _CONNECT[module.__name__]()


for _name, _connect in _CONNECT.items():
    if _name in sys.modules:
        _connect()
SourceFileLoader.exec_module = _exec_module
_files.store(_PROJECT)


class Transform(exports.Transform):
    def configure(self, settings, context):
        sys.stdout.reconfigure(line_buffering=True)
        vars(_host.context).update(json.loads(context))
        try:
            if hasattr(app, "configure"):
                if inspect.iscoroutinefunction(app.configure):
                    raise TypeError("configure can't be async")
                app.configure(json.loads(settings))
        except Exception as error:
            raise Err(_message(error)) from None
        _host.imports = imports

    def process(self, data):
        batch = Batch(data)
        rows = []
        failures = {}
        (_run_async if _is_async() else _run)(batch, rows, failures)
        sink.emit(pack(batch, rows, failures))


def _run(batch, rows, failures):
    handlers = _handlers()
    for index, kind in enumerate(batch.kinds):
        if batch.has_deadlines and batch.must_wait(index):
            continue
        record = Record(batch, index)
        try:
            returned = handlers[kind](record, Output(rows, index))
            if returned is not None:
                _refuse(returned)
            if record._state is not None:
                record._state._commit()
        except MemoryError:
            # The record may not be the cause. The node tries again with a new instance.
            raise
        except Exception as error:
            failures[index] = _message(error)


def _run_async(batch, rows, failures):
    handlers = _handlers()

    async def run(index):
        if batch.has_deadlines and batch.must_wait(index):
            return
        record = Record(batch, index)
        try:
            returned = handlers[batch.kinds[index]](record, Output(rows, index))
            if inspect.isawaitable(returned):
                returned = await returned
            if returned is not None:
                _refuse(returned)
            if record._state is not None:
                record._state._commit()
        except MemoryError:
            raise
        except BaseException as error:
            # A cancellation, too, ends only this record.
            failures[index] = _message(error)

    _http.loop.run_batch(batch, run)


def _refuse(returned):
    raise TypeError(
        f"the function returned a {type(returned).__name__}, which goes nowhere: "
        "write records with out.json(..), out.value(..) or out.keep()"
    )


_HINTS = {
    ModuleNotFoundError: "list its package in requirements.txt; native code is not available",
    FileNotFoundError: "a function has only the files of packages; read others at the top of app.py",
}


def _message(error):
    """Describes an exception, with the last line of the project's own code that it passed."""
    place = ""
    trace = error.__traceback__
    while trace is not None:
        file = trace.tb_frame.f_code.co_filename
        if file.startswith(_PROJECT) and not file.startswith(_PROJECT + "millstream/"):
            place = f" ({file.removeprefix(_PROJECT)}:{trace.tb_lineno})"
        trace = trace.tb_next
    hint = next((f"; {hint}" for kind, hint in _HINTS.items() if isinstance(error, kind)), "")
    return f"{type(error).__name__}: {error}{place}{hint}"
