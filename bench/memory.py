"""Prevents a virtual machine from returning memory to its host during a benchmark.

A guest may return free memory to its host in blocks of 2 MiB (free page reporting of the virtio balloon). Reusing such a page causes a fault
on the host. On one machine this took 13 us per page, or 3.5 s/GiB, several times the broker's own cost. The overhead depends on when files
were deleted, not on the broker.

Some guests also compact memory periodically, which frees whole blocks. A kernel setting exempts locked pages from compaction. These guests
also evict the page cache within half a minute, even when most memory is free, so a consumer benchmark would measure the disk.
"""
import contextlib
import ctypes
import mmap
import os
import pathlib
import sys
import threading

PAGE = mmap.PAGESIZE
BLOCK = 2 << 20
# Bytes left free for other programs.
LEFT_FREE = 2 << 30
# The virtio balloon's feature bit for free page reporting.
REPORTS = 5
# Kernel setting that allows memory compaction to move locked pages.
MOVES_LOCKED = pathlib.Path("/proc/sys/vm/compact_unevictable_allowed")
LIBC = ctypes.CDLL(None, use_errno=True)
LIBC.mmap.restype = ctypes.c_void_p
LIBC.mmap.argtypes = [ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int, ctypes.c_int, ctypes.c_int, ctypes.c_long]
LIBC.munmap.argtypes = [ctypes.c_void_p, ctypes.c_size_t]
# <bits/mman-linux.h>
MAP_LOCKED = 0x2000
# Bytes of a file to lock at a time, and seconds between scans for new data.
PIECE, PAUSE = 1 << 20, 1


def is_handed_back():
    """Returns whether the guest reports free pages to its host."""
    for device in pathlib.Path("/sys/bus/virtio/devices").glob("*"):
        if int((device / "device").read_text(), 16) == 5 and (device / "features").read_text()[REPORTS] == "1":
            return True
    return False


def available():
    lines = pathlib.Path("/proc/meminfo").read_text().splitlines()
    return next(int(line.split()[1]) << 10 for line in lines if line.startswith("MemAvailable:"))


@contextlib.contextmanager
def locked_stays():
    """Exempts locked pages from memory compaction while the context is active."""
    if os.geteuid() != 0:
        sys.exit("memory.py: this machine hands back memory while it is measured, and only root can have it stay; run this as root")
    before = MOVES_LOCKED.read_text()
    MOVES_LOCKED.write_text("0")
    try:
        yield
    finally:
        MOVES_LOCKED.write_text(before)


def lock(address):
    """Locks the page at `address`."""
    if LIBC.mlock(ctypes.c_void_p(address), ctypes.c_size_t(PAGE)) != 0:
        sys.exit(f"memory.py: a page can't be locked: {os.strerror(ctypes.get_errno())}")


@contextlib.contextmanager
def kept():
    """Touches the available memory and holds one page per block while the context is active. The host only reclaims completely free blocks."""
    size = max(available() - LEFT_FREE, 0) // BLOCK * BLOCK if is_handed_back() else 0
    if size == 0:
        yield
        return
    with locked_stays(), mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS) as memory:
        memory.madvise(mmap.MADV_NOHUGEPAGE)
        filled = b"\1" * BLOCK
        for begin in range(0, size, BLOCK):
            memory[begin:begin + BLOCK] = filled
        view = ctypes.c_char.from_buffer(memory)
        for begin in range(0, size, BLOCK):
            lock(ctypes.addressof(view) + begin)
            memory.madvise(mmap.MADV_DONTNEED, begin + PAGE, BLOCK - PAGE)
        # The mapping cannot be closed while this view refers to it.
        del view
        yield


@contextlib.contextmanager
def cached(folder):
    """Locks the logs under a folder in the page cache while the context is active, if the guest reports free pages."""
    if not is_handed_back():
        yield
        return
    # Locked bytes per file, and the mappings that hold them.
    locked, mapped, over = {}, [], threading.Event()

    def lock_more():
        while not over.wait(PAUSE):
            for path in pathlib.Path(folder).rglob("*.log"):
                # The broker may delete the file at any time.
                with contextlib.suppress(OSError), open(path, "rb") as file:
                    begin, end = locked.get(path, 0), os.fstat(file.fileno()).st_size // PIECE * PIECE
                    if begin >= end:
                        continue
                    address = LIBC.mmap(None, end - begin, mmap.PROT_READ, mmap.MAP_SHARED | MAP_LOCKED, file.fileno(), begin)
                    if address != ctypes.c_void_p(-1).value:
                        mapped.append((address, end - begin))
                        locked[path] = end

    locking = threading.Thread(target=lock_more)
    locking.start()
    try:
        yield
    finally:
        over.set()
        locking.join()
        for address, size in mapped:
            LIBC.munmap(address, size)
