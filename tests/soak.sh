#!/usr/bin/env bash
# The long randomised runs: crash points, failing disks, damaged files, simulated clusters, generated statements and writes.
# Also what CI leaves out to save time.
#
#   tests/soak.sh [MINUTES]   about so many minutes (default 30), with seeds taken from the clock
#   tests/soak.sh --brief     what CI runs: a few minutes, always with the same seeds
#
# A failure prints its seed and the command that repeats it.
set -euo pipefail
cd "$(dirname "$0")/.."
shared=${CONFORMANCE_SETS:-../shared}
run() { cargo test --workspace --profile checked --test "$@" --show-output; }
export DISTDB_THOROUGH=1
status=0

# Commits in one round, bulk loads, read shortcuts, hot rows, batches and cached plans under faults, from a seed on and for so many seconds.
shortcuts() {
  local tests=(whole_under_faults durable_under_faults shortcuts_hold_under_faults)
  tests+=(increment_under_faults linearizable_under_faults faults_take_effect_once cached_plans_follow_the_changes)
  tests+=(cancelled_under_faults a_replica_stays_exactly)
  tests+=(change_their_replication_under_faults)
  tests+=(is_rebuilt_from_its_stream)
  tests+=(rules_and_losers_hold_under_faults)
  tests+=(any_zone_is_lost_under_faults long_values_outlast_faults)
  scenarios "$1" "$2" "${tests[@]}"
}

# scenarios SEED SECONDS TEST...: runs eight seeds at a time, until the time is up.
scenarios() {
  local seed=$1 until=$((SECONDS + $2)) tests=("${@:3}")
  while ((SECONDS < until)); do
    if ! DISTDB_SEEDS=$seed..$((seed + 8)) cargo test --quiet --workspace --profile checked --tests -- --include-ignored "${tests[@]}"; then
      echo "Again: DISTDB_SEEDS=$seed..$((seed + 8)) cargo test --workspace --profile checked --tests -- --include-ignored ${tests[*]}"
      return 1
    fi
    seed=$((seed + 8))
  done
}

# writes SEED COUNT: so many scripts of random writes, and of sessions with and without shortcuts, against PostgreSQL on one node.
# Then as many others on three. These use hash tables; `scalable` has the others.
writes() (
  source tests/servers.sh
  compare() {
    for mode in --writes --shortcuts; do
      "$work/python/bin/python" -B tools/differential/run.py "$addresses" "$postgres_address" --seed "$1" $mode "$2" || status=1
    done
    stop_nodes
  }
  python3 -m venv "$work/python" && "$work/python/bin/pip" install -q 'psycopg[binary]==3.3.11' && start_postgres &&
    start_nodes 1 start --data-dir "$work/data" --memory 1GiB --defaults distdb && compare "$1" "$2" &&
    start_nodes 3 demo --dir "$work/cluster" --defaults distdb && compare $(($1 + $2)) "$2" && exit $status
)

# The external SQL files and clients, and the test applications, on three nodes. `.ci/run --full` runs them on one, and installs what they need.
applications() (
  source tests/servers.sh
  start_nodes 3 demo --dir "$work/cluster" || exit 1
  if [ -d "$shared/slt" ]; then python3 tests/conformance.py slt "$addresses" --only pg/ || status=1; fi
  if [ -d "$shared/clients" ]; then python3 tests/conformance.py clients "${addresses##*,}" || status=1; fi
  tests/applications/run.py "${addresses%%,*}" || status=1
  stop_nodes && exit $status
)

# scalable SEED COUNT: the test applications and the comparisons with PostgreSQL, on a node whose tables split and move.
scalable() (
  source tests/servers.sh
  python3 -m venv "$work/python" && "$work/python/bin/pip" install -q 'psycopg[binary]==3.3.11' && start_postgres &&
    start_splitting 1 start --data-dir "$work/data" --memory 1GiB --cores 3 || exit 1
  for mode in "--queries=$(($2 * 100)) --pause=2" "--writes=$2" "--shortcuts=$2"; do
    "$work/python/bin/python" -B tools/differential/run.py "$addresses" "$postgres_address" --seed "$1" $mode || status=1
  done
  tests/applications/run.py "$addresses" || status=1
  stop_nodes && exit $status
)

# The external usage examples of the Python package, most of which start a cluster.
python_examples() (
  [ -d "$shared/seeds" ] || exit 0
  source tests/servers.sh
  python3 -m venv "$work/python" && "$work/python/bin/pip" install -q 'psycopg[binary]==3.3.11' ./tools/python &&
    PATH="$PWD/target/checked:$PATH" "$work/python/bin/python" -B tools/python/tests/snippets.py "$shared/seeds"
)

# Change streams, `distdb replicate` and backups against PostgreSQL 18, Debezium and SeaweedFS, with their long cases.
# test_random.py compares the streams of random transactions with PostgreSQL's, on one node and on three.
changes() (
  source tests/servers.sh
  python3 -m venv "$work/python" && install_peers &&
    "$work/python/bin/pip" install -q 'psycopg[binary]==3.3.11' psycopg2-binary==2.9.13 || exit 1
  for script in tests/changes/test_*.py; do
    DISTDB_SOAK=1 "$work/python/bin/python" -B "$script" target/checked/distdb || status=1
  done
  exit $status
)

# The node tests that use files, sockets and timers in ways of their own, on the portable back end.
without_io_uring() {
  tests/seccomp.py cargo test --workspace --profile checked --test node -- --include-ignored backup:: certificates:: cluster:: \
    driver:: faults:: full_disk:: http:: io_backend:: kill:: large_queries:: library:: library_calls:: loads:: pipelines:: \
    protocol:: start:: storage:: unread::
}

case "${1:-30}" in
  --brief)
    DISTDB_CRASH_SECONDS=40 DISTDB_CRASH_POINTS=2000 DISTDB_CRASH_POINTS_MIN=50 DISTDB_IO_ERRORS=200 DISTDB_DAMAGES=200 \
      DISTDB_SCALING_STRIDE=7 run crash -- --skip cluster || status=1
    DISTDB_CLUSTER_FIRST=5000 DISTDB_CLUSTER_SEEDS=48 DISTDB_CLUSTER_LARGE_EVERY=120 DISTDB_CLUSTER_FAULTS_MIN=20 \
      run crash -- cluster || status=1
    ;;
  *[!0-9]* | '' | 0*)
    sed -n '2,8s/^# \?//p' "$0" >&2
    exit 64
    ;;
  *)
    minutes=${1:-30} now=$(date +%s)
    DISTDB_CRASH_SEED=$now DISTDB_CRASH_SECONDS=$((minutes * 15)) DISTDB_CRASH_POINTS=100000000 \
      DISTDB_IO_ERRORS=$((minutes * 60)) DISTDB_DAMAGES=$((minutes * 60)) run crash -- --skip cluster || status=1
    DISTDB_CLUSTER_SECONDS=$((minutes * 24)) DISTDB_CLUSTER_LARGE_EVERY=10 run crash -- cluster || status=1
    shortcuts $((now * 10000)) $((minutes * 10)) || status=1
    scenarios $((now * 10000)) $((minutes * 8)) a_database_outlives || status=1
    DISTDB_HISTORY_SEEDS=$minutes cargo test --workspace --profile checked --tests -- history_tests || status=1
    DISTDB_GENERATOR_FIRST=$now DISTDB_GENERATOR_SEEDS=$((minutes * 60)) run node -- generator::no_statement || status=1
    DISTDB_PARSER_FIRST=$now DISTDB_PARSER_SEEDS=$((minutes * 500)) run node -- generator::parsers || status=1
    writes $((now * 10000)) $((minutes * 3)) || status=1
    DISTDB_RECOVER_FIRST=$now DISTDB_RECOVER_SEEDS=$minutes DISTDB_RECOVER_POINTS=$((minutes * 30)) \
      cargo test --workspace --profile checked --tests -- recover_tests || status=1
    DISTDB_REBUILD_FIRST=$now DISTDB_REBUILD_SEEDS=$minutes DISTDB_BACKUP_SEEDS=$minutes \
      cargo test --workspace --profile checked --tests -- --include-ignored rebuild_tests table_restore_tests || status=1
    # Up to 100 nodes and 64 cores. These take a fixed time.
    DISTDB_LARGE=1 cargo test --workspace --profile checked --tests -- --show-output scale_tests spread_tests hop_budget_tests || status=1
    cargo test --workspace --profile checked --no-fail-fast --tests -- --ignored || status=1
    without_io_uring || status=1
    applications || status=1
    scalable $((now * 10000)) "$minutes" || status=1
    python_examples || status=1
    changes || status=1
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --document-private-items --quiet || status=1
    ;;
esac
exit $status
