#!/bin/bash
# Builds the functions in this folder and the demo's function next to their sources, and runs the tests of their sources.
#
#   build.sh              all Rust functions
#   build.sh NAME..       only the named functions
# BUILT_BY names the toolchain of the components in the repository. Another toolchain produces other bytes with the same behaviour.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
cache=${MILLSTREAM_CACHE:-$HOME/.cache/millstream}
export CARGO_TARGET_DIR=$cache/guests
# Removes local paths from the components.
remap="--remap-path-prefix=$root=millstream --remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}=cargo"
while IFS= read -r line; do
  export "${line?}"
done < <(bash "$here/toolchain.sh")
[ -n "${CARGO:-}" ] || exit 1
export CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_RUSTFLAGS="${CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_RUSTFLAGS:-} $remap"
export CARGO_TARGET_WASM32_WASIP2_RUSTFLAGS=$remap

rust() { # folder, output, target, features
  echo "== $2"
  (cd "$parent/$1" && "$CARGO" build --release --locked --target "$3" --features "$4")
  cp "$CARGO_TARGET_DIR/$3/release/${1//-/_}.wasm" "$parent/$1/$2.wasm"
}

for name in "${@:-conformance filter flights-enrich hostile}"; do
  for folder in $name; do
    parent=$here
    if [ "$folder" = flights-enrich ]; then parent=$root/examples/flights; fi
    case $folder in
      *-js) echo "$folder: a script needs no build" >&2; exit 1 ;;
      conformance-*) echo "$folder: use millstream function build" >&2; exit 1 ;;
      conformance) rust conformance conformance wasm32-unknown-unknown "" ;;
      hostile)
        rust hostile hostile wasm32-unknown-unknown ""
        # The two variants that import WASI need a target that only rustup provides.
        if [ "$CARGO" = cargo ] && [ -d "$(rustc --print target-libdir --target wasm32-wasip2)" ]; then
          rust hostile hostile-wasi wasm32-wasip2 wasi
          rust hostile hostile-sockets wasm32-wasip2 sockets
        fi
        ;;
      *)
        (cd "$parent/$folder" && env -u CARGO_TARGET_DIR CARGO_TARGET_DIR="$cache/guests" cargo test --quiet --locked)
        rust "$folder" "$folder" wasm32-unknown-unknown ""
        ;;
    esac
  done
done
