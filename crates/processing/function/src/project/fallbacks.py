"""Prints each installed package that is older than all requirements allow.

Without a word, pip goes back to the last version that needs no native code. The arguments are the
folder of the packages, pip's option for the version of Python, and the lines of the requirements.
"""

import os
import re
import shlex
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from importlib.metadata import distributions

from pip._vendor.packaging.requirements import InvalidRequirement, Requirement
from pip._vendor.packaging.utils import canonicalize_name
from pip._vendor.packaging.version import parse

INDEX_OPTIONS = ("-i", "-f", "--index-url", "--extra-index-url", "--no-index", "--find-links", "--trusted-host")

folder, python_version, *lines = map(os.path.expandvars, sys.argv[1:])
installed = {canonicalize_name(found.metadata["Name"]): found for found in distributions(path=[folder])}
specifiers = {name: set() for name in installed}
visited = set()


def require(line, extra=""):
    try:
        requirement = Requirement(line.split(" --")[0].rstrip("\\ "))
    except InvalidRequirement:
        # The line is an option or a path.
        return
    name = canonicalize_name(requirement.name)
    if name in installed and (not requirement.marker or requirement.marker.evaluate({"extra": extra})):
        specifiers[name].update(requirement.specifier)
        for wanted in ["", *requirement.extras]:
            if (name, wanted) not in visited:
                visited.add((name, wanted))
                for dependency in installed[name].requires or []:
                    require(dependency, wanted)


def fallback(name):
    used = installed[name].version
    if installed[name].read_text("direct_url.json") or f"=={used}" in map(str, specifiers[name]):
        return ""
    options = [word for line in lines if line.startswith(INDEX_OPTIONS) for word in shlex.split(line)]
    command = [sys.executable, "-m", "pip", "index", "versions", "--pre", python_version, *options, name]
    listing = subprocess.run(command, capture_output=True, text=True)
    found = re.search("Available versions: (.*)", listing.stdout)
    if not found:
        sys.exit(f"{listing.stderr}\npip can't list the versions of {name}; use pip 21.2 or later, or pin {name}=={used}")
    for version in map(parse, found[1].split(", ")):
        if version > parse(used) and not version.is_prerelease and all(version in it for it in specifiers[name]):
            return f"{name}=={used} instead of {version}\n"
    return ""


for line in [*lines, *installed]:
    require(line)
print(*ThreadPoolExecutor().map(fallback, sorted(installed)), sep="", end="")
