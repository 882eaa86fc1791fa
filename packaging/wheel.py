"""Starts Millstream from its wheel. Under zip's compression the binary is too large for PyPI, so the wheel has it as an xz file.
The first command unpacks it into the user's cache.
"""
import os
import sys


def unpack(packed, binary):
    # Only the first command pays for these imports.
    import lzma
    import shutil
    import tempfile

    os.makedirs(os.path.dirname(binary), exist_ok=True)
    # Several commands can do this at once, and each can be killed.
    with tempfile.TemporaryDirectory(dir=os.path.dirname(binary)) as folder:
        part = os.path.join(folder, "part")
        with lzma.open(packed) as source, open(part, "wb") as target:
            shutil.copyfileobj(source, target, 1 << 20)
            target.flush()
            os.fsync(target.fileno())
        os.chmod(part, 0o755)
        os.replace(part, binary)


def main():
    here = os.path.dirname(__file__)
    # The file is named by the hash of the binary.
    packed = next(name for name in os.listdir(here) if name.endswith(".xz"))
    cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    binary = os.path.join(cache, "millstream", "wheel", packed[:-len(".xz")], "millstream")
    try:
        if not os.path.exists(binary):
            unpack(os.path.join(here, packed), binary)
        os.execv(binary, [binary, *sys.argv[1:]])
    except OSError as error:
        sys.exit(f"error: can't unpack and run {binary}: {error}; set XDG_CACHE_HOME to a folder that you can write and run programs from")
