#!/bin/bash
# The C compiler of build.sh: clang, which gets a copy of quickjs.c with our additions.
set -euo pipefail
here=$(dirname "$0")
arguments=()
for argument in "$@"; do
  if [[ $argument == */quickjs.c ]]; then
    sed -f "$here/quickjs.sed" "$argument" "$here/internals.c" > "$argument.c"
    argument=$argument.c
  fi
  arguments+=("$argument")
done
exec "$CLANG" "${arguments[@]}"
