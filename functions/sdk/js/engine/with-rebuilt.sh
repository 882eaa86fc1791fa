#!/bin/bash
# usage: with-rebuilt.sh TOOLS COMMAND...
# Builds the engine again with the compilers in TOOLS/bin, and runs a command whose dev builds use
# the result instead of the checked-in engine. The step `all-engine` runs the engine's tests so.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
tools=$1
shift

export MILLSTREAM_TEST_ENGINE=$here/target/engine.wasm
# CARGO names the cargo that has started xtask, and clippy would prefer it to that of the tools.
env -u CARGO PATH="$tools/bin:$PATH" CARGO_TARGET_DIR="$here/target" "$here/build.sh" --to "$MILLSTREAM_TEST_ENGINE"
if cmp -s "$MILLSTREAM_TEST_ENGINE" "$here/../engine.wasm"; then
  echo "The compilers in $tools/bin give the checked-in engine, byte for byte." >&2
else
  echo "The compilers in $tools/bin give other bytes than the checked-in engine. The tests run on theirs." >&2
fi
exec "$@"
