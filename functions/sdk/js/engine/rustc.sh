#!/bin/bash
# The Rust compiler of build.sh. Cargo hashes the absolute path of the SDK into the symbols of the
# SDK and the engine, so each checkout would give other bytes. This replaces the hash by a constant.
if [[ ${CARGO_PKG_NAME:-} == millstream* ]]; then
  set -- "${@/#metadata=*/metadata=$CARGO_PKG_NAME}"
fi
exec "$@"
