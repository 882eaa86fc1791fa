"""Runs the image, the Compose file and the chart in the engines of tests/lab/lab.sh. Prints figures as lines of JSON.

    engines.py BINARY CASE       starts a lab, runs the steps of a case in it, and takes it down
    engines.py --steps STEP...   runs steps inside `lab.sh run`; most need the first one of their case
"""
import json
import signal
import subprocess
import sys
import time

import faults
import guides
from shell import LAB, ROOT, prepare_home, report

CASES = {
    "docker": [guides.image, guides.process, guides.dev_node, guides.compose],
    "kubernetes": [guides.install, guides.project, guides.outside, guides.grow, guides.values],
    "faults": [faults.install_small, *faults.FAULTS],
}


def run_steps(names):
    known = {step.__name__: step for steps in CASES.values() for step in steps}
    prepare_home()
    steps = [known[name] for name in names]
    try:
        for step in steps:
            if step not in faults.FAULTS:
                timed(step)
        if chosen := [step for step in steps if step in faults.FAULTS]:
            with faults.load() as load:
                for step in chosen:
                    timed(step, load)
    except Exception:
        report()
        raise


def timed(step, *args):
    began = time.monotonic()
    print(f"== {step.__name__}", file=sys.stderr, flush=True)
    step(*args)
    print(json.dumps({"step": step.__name__, "seconds": round(time.monotonic() - began)}), flush=True)


def run_case(binary, case):
    def lab(*args, output=sys.stderr):
        subprocess.run([LAB, *args], stdin=subprocess.DEVNULL, stdout=output, check=True)

    # A signal would otherwise end the program without taking the lab down.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    lab("install")
    lab("up")
    try:
        lab("image", ROOT, binary)
        if case != "docker":
            lab("kubernetes", "3")
        lab("run", sys.executable, __file__, "--steps", *(step.__name__ for step in CASES[case]), output=sys.stdout)
    finally:
        lab("down")


if __name__ == "__main__":
    if sys.argv[1] == "--steps":
        run_steps(sys.argv[2:])
    else:
        run_case(*sys.argv[1:])
