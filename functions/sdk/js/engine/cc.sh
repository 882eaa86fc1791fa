#!/bin/bash
# The C compiler of build.sh: clang, which gets a copy of quickjs.c with internals.c appended.
set -euo pipefail
# QuickJS frees an empty arena at once, and may so create it again for each record. We keep the last one with room.
keep_arena='s/unlikely(ar->n_used_blocks == 0)/& \&\& ar->free_link.next != ar->free_link.prev/'
arguments=()
for argument in "$@"; do
  if [[ $argument == */quickjs.c ]]; then
    sed "$keep_arena" "$argument" "$(dirname "$0")/internals.c" > "$argument.c"
    argument=$argument.c
  fi
  arguments+=("$argument")
done
exec "$CLANG" "${arguments[@]}"
