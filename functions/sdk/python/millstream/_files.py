"""Read-only files in the component's memory, so that late imports and data files of packages work.

The node gives a function no files. The build therefore stores the module path here, compressed, and
`open` and the functions of `os` look here first.
"""

import _io
import builtins
import errno
import io
import os
import posix
import stat
import sys
import zlib

# Maximum compressed size of all files. They count towards the memory limit of an instance.
_BYTES_MAX = 32 << 20
# Memory that the build has used stays in the component, so files are read in small pieces.
_CHUNK_BYTES = 1 << 16
# Folders of the standard library that need a screen, a terminal or processes.
_UNUSABLE = {"curses", "ensurepip", "idlelib", "pydoc_data", "tkinter", "turtledemo", "venv"}

# For each path, the names in a folder (a list), or the size and compressed content of a file.
_stored = {}


def install():
    """Wraps the functions that read files. They behave as before until `store` is called."""
    # componentize-py numbers the folders of the path. The project and its packages come first, and
    # then the packages of the machine that builds.
    sys.path[:] = [path for path in sys.path if not (path[1:].isdigit() and int(path[1:]) > 1)]
    builtins.open = io.open = _io.open = _wrap(io.open, _open, "file")
    for replacement in (_access, _listdir, _lstat, _scandir, _stat):
        name = replacement.__name__.removeprefix("_")
        wrapper = _wrap(getattr(os, name), replacement, "path")
        setattr(os, name, wrapper)
        setattr(posix, name, wrapper)


def store(project):
    """Stores the module path. Of the folder `project`, only modules and packages are stored, because
    its other files may be secrets or samples."""
    library = os.path.dirname(os.__file__)

    def is_wanted(path):
        folder, name = os.path.split(path)
        if name == "__pycache__" or name.startswith(".") or not os.path.exists(path):
            return False
        if folder == library:
            return name not in _UNUSABLE
        if not path.startswith(project):
            return True
        top = project + path.removeprefix(project).partition("/")[0]
        if os.path.exists(f"{top}/__init__.py") or name.endswith(".py"):
            return True
        is_foreign = path == project + "target" or os.path.exists(f"{path}/pyvenv.cfg")
        return os.path.isdir(path) and not is_foreign

    found = {}
    for folder in filter(os.path.isdir, sys.path):
        _collect(os.path.normpath(folder), is_wanted, found)
    size = sum(len(entry[1]) for entry in found.values() if isinstance(entry, tuple))
    if size > _BYTES_MAX:
        raise ValueError(
            f"the modules and packages have {size >> 20} MiB when compressed; expected at most "
            f"{_BYTES_MAX >> 20} MiB. Remove packages from requirements.txt"
        )
    _stored.update(found)
    sys.dont_write_bytecode = True


def _collect(path, is_wanted, found):
    if os.path.isdir(path):
        found[path] = sorted(name for name in os.listdir(path) if is_wanted(f"{path}/{name}"))
        for name in found[path]:
            _collect(f"{path}/{name}", is_wanted, found)
        return
    compressor = zlib.compressobj()
    with open(path, "rb", buffering=0) as file:
        parts = [compressor.compress(chunk) for chunk in iter(lambda: file.read(_CHUNK_BYTES), b"")]
        found[path] = (file.tell(), b"".join([*parts, compressor.flush()]))


def _wrap(original, replacement, keyword):
    def wrapper(*arguments, **options):
        path = arguments[0] if arguments else options.get(keyword)
        is_path = isinstance(path, (str, bytes, os.PathLike))
        entry = _stored.get(os.path.normpath(os.fsdecode(path))) if is_path else None
        if entry is None:
            return original(*arguments, **options)
        options.pop(keyword, None)
        return replacement(entry, os.fspath(path), *arguments[1:], **options)

    wrapper.__name__ = wrapper.__qualname__ = original.__name__
    # Like the original, it must not become a method when it is stored in a class.
    return staticmethod(wrapper)


def _error(code, path):
    return OSError(code, os.strerror(code), path)


def _open(entry, path, mode="r", buffering=-1, encoding=None, errors=None, newline=None, *_, **__):
    if isinstance(entry, list):
        raise _error(errno.EISDIR, path)
    if set(mode) - set("rbt"):
        raise _error(errno.EROFS, path)
    content = io.BytesIO(zlib.decompress(entry[1], bufsize=entry[0]))
    content.name, content.mode = path, "rb"
    file = io.BufferedReader(content)
    return file if "b" in mode else io.TextIOWrapper(file, encoding or "utf-8", errors, newline)


def _stat(entry, _path, **_):
    is_folder = isinstance(entry, list)
    mode, size = (stat.S_IFDIR | 0o555, 0) if is_folder else (stat.S_IFREG | 0o444, entry[0])
    return os.stat_result((mode, id(entry), 0, 1, 0, 0, size, 0, 0, 0))


def _lstat(entry, path, **_):
    return _stat(entry, path)


def _access(_entry, _path, mode, **_):
    return not mode & os.W_OK


def _listdir(entry, path):
    if not isinstance(entry, list):
        raise _error(errno.ENOTDIR, path)
    return [os.fsencode(name) if isinstance(path, bytes) else name for name in entry]


def _scandir(entry, path):
    return _Scan(_DirEntry(path, name) for name in _listdir(entry, path))


class _Scan:
    def __init__(self, entries):
        self._entries = entries

    def __iter__(self):
        return self

    def __next__(self):
        return next(self._entries)

    def close(self, *_):
        self._entries.close()

    __enter__ = __iter__
    __exit__ = close


class _DirEntry:
    def __init__(self, folder, name):
        self.name = name
        self.path = os.path.join(folder, name)

    def __fspath__(self):
        return self.path

    def stat(self, **_):
        return os.stat(self.path)

    def is_dir(self, **_):
        return os.path.isdir(self.path)

    def is_file(self, **_):
        return os.path.isfile(self.path)

    def is_symlink(self):
        return False

    is_junction = is_symlink
