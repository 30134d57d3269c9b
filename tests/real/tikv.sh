#!/usr/bin/env bash
# TiKV's own client against `qd kv serve`: tests/real/tikv.sh [PATH_OF_QD]
# Builds the client outside the workspace (its dependencies are many); without them it says so and is no failure.
set -euo pipefail
cd "$(dirname "$0")/../.."
qd=$(realpath "${1:-target/release/qd}")
[ -x "$qd" ] || { echo "there is no $qd; cargo build --release -p quarterdeck makes it"; exit 2; }
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/tests/real/tikv/target}
if ! cargo build --release --manifest-path tests/real/tikv/Cargo.toml; then
    echo "skipped: tikv-client 0.4.0 cannot be built here"
    exit 0
fi
exec "$CARGO_TARGET_DIR/release/qd-real-tikv" "$qd"
