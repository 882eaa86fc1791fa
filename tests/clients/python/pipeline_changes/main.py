"""Changes generated pipelines while they run. After each change, every result is right, or `diff` has named the harm.

A seed builds a project from the templates of `steps.py`. Each round makes one change of `changes.py`, writes rows,
and lets `oracle.py` check all outputs. A failed seed keeps its folder, whose `rounds.log` has every file and command.

    MILLSTREAM_SEEDS             a number of seeds, or a range such as 7..8
    MILLSTREAM_SCALE             multiplies the rounds of each seed
    MILLSTREAM_IGNORED_EFFECT    hides the losses with this effect from the oracle, so that some seed must fail

`tests/projects/generated.rs` writes the seeds, the paths and the address of PostgreSQL to standard input.
"""
import collections
import contextlib
import json
import pathlib
import shutil
import sys
import tempfile
import traceback
from concurrent.futures import ThreadPoolExecutor

from changes import WEIGHTS, Inapplicable, create
from trial import Trial

PARALLEL_SEEDS = 3


def make_change(trial):
    while True:
        [change] = trial.random.choices(list(WEIGHTS), WEIGHTS.values())
        trial.rounds.append(change.__name__)
        trial.log(f"== round {len(trial.rounds)}: {change.__name__}")
        with contextlib.suppress(Inapplicable):
            return change(trial)
        trial.rounds.pop()


def run_seed(seed, setup, root):
    """Returns how often each change and outcome has occurred."""
    trial = Trial(seed, root / f"seed_{seed}")
    try:
        with trial:
            trial.start(setup)
            for change in [create] + [make_change] * setup["rounds"]:
                change(trial)
                trial.write()
                trial.check()
    except Exception as error:
        reason = error if isinstance(error, AssertionError) else traceback.format_exc()
        print(f"MILLSTREAM_SEEDS={seed}..{seed + 1} has failed in {trial.folder}, after {trial.rounds}:\n{reason}\n", file=sys.stderr, flush=True)
        return collections.Counter(["failed seeds"])
    shutil.rmtree(trial.folder)
    return collections.Counter(["passed seeds", *trial.rounds]) + trial.counts + trial.oracle.excused


def main():
    setup = json.loads(sys.stdin.readline())
    root = pathlib.Path(tempfile.mkdtemp(prefix="millstream-changes-"))
    with ThreadPoolExecutor(PARALLEL_SEEDS) as pool:
        counts = sum(pool.map(lambda seed: run_seed(seed, setup, root), setup["seeds"]), collections.Counter())
    print(json.dumps(counts, sort_keys=True))
    if counts["failed seeds"]:
        sys.exit(1)
    shutil.rmtree(root)


if __name__ == "__main__":
    main()
