"""Kills the node of an archive at each step of its upgrade.

The steps are the start, the rise of the feature level, and the commit in which each view stores its layout. `kill` waits for a
sign of a step in the data folder or the log, and then reads from the folder on which side of the step the kill fell. After the
archive's own check, `restart` shows that a further start changes no view.
"""

import collections
import functools
import json
import random
import sys
import time

from node_process import RAISED, Node, layouts, report

OPTIONS = json.loads(sys.stdin.readline())
NODE = Node(OPTIONS["folder"], OPTIONS["addresses"], OPTIONS["settings"], OPTIONS["runner"])
RANDOM = random.Random(OPTIONS["seed"])
ARCHIVED_IDS = NODE.folder / "changelog-ids.json"
LEVEL_OF_LAYOUTS = 3
# The controller raises the level one second after it has read the metadata.
BEFORE_RISE_SECONDS = 0.7

Progress = collections.namedtuple("Progress", "is_raised committed open")


def progress():
    last = collections.Counter(outcome for path in NODE.changelogs().values() for outcome in layouts(path)[-1:])
    return Progress(NODE.level() >= LEVEL_OF_LAYOUTS, last["committed"], last["open"])


def kill_when(moment, has_come, pause=0.002):
    NODE.start(OPTIONS["binary"])
    NODE.until(moment, has_come, pause)
    NODE.kill()
    found = progress()
    report(killed=moment, **found._asdict())
    assert found.is_raised or not found.committed + found.open, "a view has stored its layout below the level of layouts"
    return found


def later(seconds, has_begun):
    """Returns a condition that holds `seconds` after another one."""
    deadline = None

    def has_come():
        nonlocal deadline
        if deadline is None and has_begun():
            deadline = time.monotonic() + seconds
        return deadline is not None and time.monotonic() >= deadline

    return has_come


def metadata_changes():
    before = NODE.metadata()
    return lambda: NODE.metadata() != before


def layouts_are_written(count):
    """Returns a condition that holds when `count` more changelogs have got a layout. It reads only those that have changed."""
    stamp = lambda path: [(one.st_size, one.st_mtime_ns) for one in (segment.stat() for segment in path.glob("*.log"))]
    pending = {path: (stamp(path), len(found)) for path in NODE.changelogs().values() if "committed" not in (found := layouts(path))}
    goal = len(pending) - count

    def has_come():
        for path, (seen, known) in list(pending.items()):
            if (now := stamp(path)) != seen:
                pending[path] = (now, known)
                if len(layouts(path)) > known:
                    del pending[path]
                    if len(pending) <= goal:
                        return True
        return False

    return has_come


def views():
    """Waits for the node, and returns the views that should run."""
    NODE.until("it is ready", NODE.is_ready)
    return [row["name"] for row in NODE.rows("SELECT name FROM system.materialized_views WHERE state <> 'paused'")]


def kill_around_the_rise():
    assert progress() == (False, 0, 0)
    first = kill_when("the node logs its first line", NODE.log)
    second = kill_when("the node writes to the metadata", metadata_changes())
    assert not first.is_raised and not second.is_raised, "the kills came too late"
    for _ in range(OPTIONS["scale"]):
        delay = RANDOM.uniform(0, BEFORE_RISE_SECONDS)
        is_due = later(delay, metadata_changes())
        # On a busy machine, this kill can be the one after the rise.
        if kill_when(f"{delay:.3f} s after a write to the metadata", lambda is_due=is_due: is_due() or RAISED in NODE.log()).is_raised:
            return
    assert kill_when("the node logs the rise", lambda: RAISED in NODE.log()).is_raised


def kill_around_the_layouts():
    changelogs = NODE.changelogs()
    # The other half includes those that get no layout: paused views, and streams with lookups.
    half = len(changelogs) // 2
    kills = [progress()]
    for attempt in range(1 + OPTIONS["scale"]):
        if (left := half - kills[-1].committed - kills[-1].open) > 0:
            count = RANDOM.randint(1, max(1, left // OPTIONS["scale"])) if attempt else 1
            kills.append(kill_when(f"{count} more views write their layouts", layouts_are_written(count)))
    names = functools.cache(views)
    last = kill_when("all views have stored their layouts", lambda: all("committed" in layouts(changelogs[name]) for name in names()), 0.2)
    assert any(one.committed + one.open and one.committed < last.committed for one in kills), f"no kill fell between the commits: {kills}"


def kill():
    ARCHIVED_IDS.write_text(json.dumps(NODE.changelog_ids()))
    kill_around_the_rise()
    kill_around_the_layouts()


def kill_old():
    """Kills the node of a format before 0.4, whose first writes close the folder to older releases and begin a new log file."""
    state = NODE.data / "metadata/quorum-state"
    logs = lambda: set(NODE.data.glob("metadata/*.log"))
    old_state, old_logs = state.read_bytes(), {path: path.read_bytes() for path in logs()}

    def kill_at(moment, has_come):
        NODE.start(OPTIONS["binary"])
        NODE.until(moment, has_come, 0)
        NODE.kill()
        report(killed=moment, level=NODE.level(), logs=len(logs()))
        assert all(path.read_bytes() == content for path, content in old_logs.items()), "an old file has changed"

    kill_at("the node writes its state", lambda: state.read_bytes() != old_state)
    assert json.loads(state.read_text().splitlines()[0])["version"] > 4, "0.4 would open the folder"
    kill_at("the log has a new file", lambda: len(logs()) > len(old_logs))
    kill_at("the node writes to the metadata", metadata_changes())
    kill_at("the level has risen", lambda: NODE.level() > 4)
    for _ in range(3 * OPTIONS["scale"]):
        delay = RANDOM.expovariate(2)
        kill_at(f"{delay:.3f} s after the node is ready", later(delay, NODE.is_ready))


def restart():
    NODE.start(OPTIONS["binary"])
    names = views()
    NODE.run("wait --timeout 300", *(f"view/{name}" for name in names))
    streams = {row["name"]: row for row in NODE.rows("SELECT name, state, records_in FROM system.streams")}
    NODE.stop()
    changelogs = NODE.changelogs()
    for name in names:
        assert (streams[name]["state"], streams[name]["records_in"]) == ("running", 0), streams[name]
        assert layouts(changelogs[name]).count("committed") == 1, f"the layouts of {name} are {layouts(changelogs[name])}"
    assert NODE.changelog_ids() == json.loads(ARCHIVED_IDS.read_text()), "a state was deleted"
    report(continued=len(names))


try:
    globals()[sys.argv[1]]()
finally:
    NODE.kill()
