#!/bin/bash
# Runs clippy, builds ../engine.wasm, and writes the checksums of it and its sources to BUILT_FROM.
# With --check, it only compares them, and needs no compiler.
# With --to FILE, it writes the engine to that absolute path, and changes no checked-in file.
set -euo pipefail
cd "$(dirname "$0")"

checksums() {
  find ../engine.wasm ../../rust/Cargo.toml ../../rust/src Cargo.* ./*.{c,js,json,sed,sh,txt,wit} js src -type f ! -name '.*' |
    LC_ALL=C sort | xargs cksum
}

if [ "${1:-}" = --check ]; then
  changed=$(checksums | sort - BUILT_FROM | uniq -u | cut -d ' ' -f 3 | sort -u | xargs)
  [ -z "$changed" ] && exit
  echo "changed since the engine was built: $changed; run functions/sdk/js/engine/build.sh" >&2
  exit 1
fi

export CLANG=${CLANG:-clang-19}
archiver=${LLVM_AR:-llvm-ar-19}
for program in "$CLANG" "$archiver" npm cargo; do
  if ! command -v "$program" > /dev/null; then
    echo "$program is missing. The engine needs Rust, Node.js, and on Debian the packages clang-19 and llvm-19." >&2
    echo "CLANG and LLVM_AR can name other versions." >&2
    exit 1
  fi
done
target=wasm32-unknown-unknown
[ -d "$(rustc --print target-libdir --target $target)" ] || rustup target add $target
[ node_modules/.package-lock.json -nt package-lock.json ] || npm ci --ignore-scripts --no-audit --no-fund

export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target}
export ENGINE_UNITS=$CARGO_TARGET_DIR/units.rs
node bundle.js "$ENGINE_UNITS"

export CC_wasm32_unknown_unknown=$PWD/cc.sh
export AR_wasm32_unknown_unknown=$archiver
# The checksum makes cargo compile QuickJS again after a change of these files.
export CFLAGS_wasm32_unknown_unknown="-O2 -mnontrapping-fptoint -mbulk-memory -DINTERNALS=$(cat cc.sh internals.c quickjs.sed | cksum | cut -d ' ' -f 1)"
cargo fetch --locked
# The messages of panics must not contain the paths of this machine.
flags=(-Clinker=wasm-component-ld -Clink-arg=--component-type=wasi.wit "--remap-path-prefix=$(cd ../.. && pwd -P)=sdk")
# Each node compiles the engine, so small code matters more than unrolled loops.
flags+=('--cfg=sha2_backend_soft="compact"' '--cfg=aes_backend_soft="compact"')
for folder in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/* "$(rustc --print sysroot)"; do
  flags+=("--remap-path-prefix=$folder=crates")
done
CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && echo "${flags[*]}")
export CARGO_ENCODED_RUSTFLAGS
for crate in ../../rust .; do
  cargo clippy --manifest-path $crate/Cargo.toml --release --locked --target $target -- -D warnings
done
RUSTC_WRAPPER=$PWD/rustc.sh cargo build --release --locked --target $target

built=$CARGO_TARGET_DIR/$target/release/millstream_engine.wasm
if [ "${1:-}" = --to ]; then
  install -m 644 "$built" "$2"
else
  install -m 644 "$built" ../engine.wasm
  checksums > BUILT_FROM
fi
