#!/usr/bin/env bash
# Checks that both ways to install distdb give a binary that serves a query: `cargo install --git` of the last commit, and
# `cargo install` of what `cargo package` makes. Needs psql.
#
#   tests/install.sh [ARGUMENTS]   the arguments go to `cargo install`; --debug makes the check several times faster
set -euo pipefail
cd "$(dirname "$0")/.."
work=$(mktemp -d) node=
trap 'if [ -n "$node" ]; then kill "$node" || true; wait "$node" || true; fi; rm -rf "$work"' EXIT
# Both installs share the compiled dependencies.
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target}

free_port() { python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])'; }

# serves NAME: starts the binary that was installed under this name, and reads back a row.
serves() {
  local distdb=$work/$1/bin/distdb pg http answer
  pg=$(free_port) http=$(free_port)
  "$distdb" start --data-dir "$work/$1/data" --cores 1 --memory 256MiB --pg-port "$pg" --http-port "$http" \
    --port "$(free_port)" 2> "$work/$1/log" &
  node=$!
  for _ in $(seq 300); do
    if "$distdb" status --http-port "$http" > /dev/null 2>&1 || ! kill -0 "$node" 2> /dev/null; then break; fi
    sleep 0.2
  done
  answer=$(psql -XqAt -h 127.0.0.1 -p "$pg" distdb -c 'CREATE TABLE t (n int PRIMARY KEY)' -c 'INSERT INTO t VALUES (21)' \
    -c 'SELECT 2 * n FROM t') || true
  if [ "$answer" != 42 ]; then
    echo "FAIL: the binary from $1 answered '$answer'. Its log:" >&2
    cat "$work/$1/log" >&2
    exit 1
  fi
  kill "$node"
  wait "$node"
  node=
  echo "ok: the binary from $1 serves a query"
}

cargo install --locked --quiet --git "file://$PWD" --rev "$(git rev-parse HEAD)" --root "$work/git" "$@" distdb
serves git

cargo package --quiet --package distdb --no-verify --allow-dirty --target-dir "$work/packaged"
tar -xzf "$work"/packaged/package/distdb-*.crate -C "$work"
cargo install --locked --quiet --path "$work"/distdb-*/ --root "$work/package" "$@"
serves package
