# shellcheck shell=bash disable=SC2154,SC2016
# The builds and the checks of .ci/run: the function part_NAME runs the part NAME.

shared=${CONFORMANCE_SETS:-../shared}
distdb=target/checked/distdb
# One profile, optimised a little and with all assertions. Every command selects the same features, so nothing is compiled twice.
checked=(--workspace --profile checked)
# The tests must pass on a machine with 8 GiB. The builds do the compiling for them, so they have the same limit.
within_memory=(python3 .ci/peak_memory.py 4096)
# A step in the background may get no CPU time for long.
patient=7200

# The examples make Cargo select the features that the tests need.
build_programs() {
  step 4800 "build of the programs" "${within_memory[@]}" cargo build "${checked[@]}" --bins --examples --quiet
  # Too much memory fails the step, but leaves programs that can be tested.
  [ "$last_status" -ne 99 ] || last_status=0
  # Later this would wait for the build of the tests.
  if succeeded && wants releases; then
    library=$(cargo build "${checked[@]}" --bins --examples --quiet --message-format json |
      grep -o '"[^"]*/libdistdb-[0-9a-f]*\.rlib"' | tr -d '"' | tail -n 1) || true
  fi
}

build_tests() {
  local targets=(--bins --examples --tests)
  if wants benches; then targets+=(--bench '*'); fi
  step $patient "build of the tests" "${within_memory[@]}" cargo build "${checked[@]}" "${targets[@]}" --quiet
}

part_lint() {
  step $patient "format" cargo fmt --all --check
  lint_dependencies
  lint_python
  lint_scripts
  step $patient "clippy" cargo clippy --workspace --all-targets --quiet -- -D warnings
}

lint_dependencies() {
  step $patient "licences and sources" cargo deny --log-level error --workspace check licenses sources
  step $patient "bans" cargo deny --log-level error --exclude loadtest --exclude-dev check bans
  step $patient "the ban on other runtimes fires" bash -c ban_fires
  step $patient "the load tester reuses the server's library" bash -c library_is_shared
  if timeout 300 cargo deny --log-level off fetch db > /dev/null 2>&1; then
    step $patient "security advisories" cargo deny --log-level error --workspace check advisories
  else
    skipped "security advisories" "their database cannot be reached"
  fi
}

# The rule that keeps a second runtime out must fire where the runtime is allowed: in the load tester.
ban_fires() { ! cargo deny --workspace check bans > /dev/null 2>&1; }
export -f ban_fires

# A plain build selects the same features as one of the load tester. The server by itself does not, which is the control.
library_is_shared() {
  features() { cargo tree --quiet --edges no-dev --prefix none --format '{p} {f}' "$@" | sed '/^$/d; s/ (\*)$//' | sort -u; }
  diff <(features) <(features -p loadtest) && [ -n "$(comm -23 <(features -p distdb) <(features -p loadtest))" ]
}
export -f library_is_shared

lint_python() {
  local mypy=("$venv/bin/mypy" --strict --cache-dir "$work/mypy")
  step $patient "Python lint" "$venv/bin/ruff" check --no-cache
  step $patient "Python types" "${mypy[@]}" --ignore-missing-imports \
    benches/{modes,listeners,session_memory,handover,large_statements,schema,instructions,plot_costs,remote_call,pgo,build}.py tools/differential/*.py
  # By itself, or mypy would follow the benchmarks' imports into the untyped scripts of tests/.
  step $patient "Python types of the dump check" "${mypy[@]}" --ignore-missing-imports tests/dump.py
  step $patient "Python types of the tutorial and CI" "${mypy[@]}" tests/tutorial.py .ci/peak_memory.py
  step $patient "Python types of the tests of changes" "${mypy[@]}" --ignore-missing-imports tests/changes/*.py
  step $patient "Python types of the benchmark of plans" "${mypy[@]}" --ignore-missing-imports benches/cliffs.py
  step $patient "Python types of the applications' runner" "${mypy[@]}" tools/applications/*.py
  step $patient "Python types of TPC-H" "${mypy[@]}" --ignore-missing-imports benches/tpch/run.py
  step $patient "Python types of the throughput benchmark" "${mypy[@]}" --ignore-missing-imports benches/throughput/*.py
  step $patient "Python package: types" "${mypy[@]}" tools/python/src
}

lint_scripts() {
  local script
  step $patient "console: ESLint and format" npm --prefix tools/console run --silent lint
  for script in tests/applications/typeorm/app.cjs tools/applications/tests/pg_boss.cjs; do
    step $patient "ESLint of $script" \
      bash -c 'cd tools/console && npx eslint --stdin --stdin-filename app.cjs --global console,process < "$0"' "$PWD/$script"
  done
  step $patient "console: types" npm --prefix tools/console run --silent types
}

part_oracle() {
  step $patient "raft against its oracle" cargo test --manifest-path tools/raft-oracle/Cargo.toml --target-dir target/raft-oracle
}

part_tests() {
  local command
  step 60 "the limit of memory fires" bash -c memory_limit_fires
  command=$(sed -n '/^cargo test /s/ *#.*//p' README.md)
  if [[ -z $command || $command == *$'\n'* ]]; then
    fail "README.md must have exactly one line like 'cargo test … # comment'"
  else
    step 3000 "$command" "${within_memory[@]}" bash -c "$command"
  fi
}

# The large process is a grandchild, and its parent succeeds.
memory_limit_fires() {
  local large=(sh -c 'python3 -c "b\"x\" * (96 << 20)"; true')
  python3 .ci/peak_memory.py 256 "${large[@]}" > /dev/null && ! python3 .ci/peak_memory.py 64 "${large[@]}" > /dev/null
}
export -f memory_limit_fires

part_crash() { step 900 "crash points and simulated clusters" tests/soak.sh --brief; }

part_variants() {
  # tests/soak.sh runs all files in these two ways.
  step 400 "SQL files on three nodes, and without shortcuts" env DISTDB_SQL_FILES=setting \
    cargo test "${checked[@]}" --test node -- --ignored scripts::on_a_cluster scripts::on_one_node_without_shortcuts
  # tests/soak.sh runs all that use files, sockets and timers in ways of their own. SQL is the same on both back ends.
  step 600 "node tests without io_uring" tests/seccomp.py cargo test "${checked[@]}" --test node -- \
    io_backend:: kill:: library:: protocol:: start::
}

part_benches() { step 1200 "a short run of each benchmark" cargo test "${checked[@]}" --no-fail-fast --bench '*'; }

part_releases() {
  local program
  if [ ! -d "$shared/compat" ]; then
    skipped "data, interfaces and programs of the releases" "there is no $shared/compat"
    return
  fi
  step 1500 "data and interfaces of the releases" python3 -B "$shared/compat/check.py" $distdb target/checked/loadtest
  for program in "$shared"/compat/released_api*.rs; do
    step 600 "a program of a release: ${program##*/}" bash -c 'released_program "$@"' - "$program" "$library" "$work"
  done
  step 600 "a program of a release: released_python.py" env PATH="$PWD/target/checked:$PATH" \
    PYTHONPATH="$PWD/tools/python/src" python3 -B "$(realpath "$shared")/compat/released_python.py" "$(mktemp -d -p "$work")"
}

# released_program SOURCE LIBRARY FOLDER: compiles it against the library that the tests use, and runs it.
released_program() {
  local folders=(target/checked/build/*/*/out)
  rustc --edition 2024 "$1" --extern distdb="$2" "${folders[@]/#/-Ldependency=}" -o "$3/released" &&
    "$3/released" "$(mktemp -d -p "$3")"
}
export -f released_program

# A small table of a new node lies on one core, and a hash table on all.
part_sql() {
  on_nodes "a node" check_one_node 1 start --data-dir "$work/data" --memory 1GiB
  on_nodes "a node with hash tables" check_briefly 1 start --data-dir "$work/hashed" --memory 1GiB --defaults distdb
}

part_cluster() {
  on_nodes "three nodes" check_briefly 3 demo --dir "$work/cluster"
  on_nodes "three nodes with hash tables" check_briefly 3 demo --dir "$work/cluster-hashed" --defaults distdb
}

# They take minutes, so tests/soak.sh runs them on three nodes.
part_applications() { on_nodes "a node for applications" check_clients 1 start --data-dir "$work/applications" --memory 1GiB; }

# on_nodes NAME FUNCTION HOW_MANY ARGUMENTS...: starts nodes, runs `FUNCTION NAME`, and stops them.
on_nodes() {
  local name=$1 checks=$2; shift 2
  timed "$name: start" start_nodes "$@"
  if succeeded; then
    "$checks" "$name"
    stop_nodes || fail "$name: stop"
  else
    fail "$name: start"
    if stop_nodes; then show_logs; fi
  fi
}

check_one_node() {
  check_sql "$1" "" 1000 10
  # Each node checks privileges by itself, and in a cluster the many schema changes would take minutes.
  compare 400 "$1: privileges against PostgreSQL" "$addresses" --privileges
  compare 300 "$1: random sessions with and without shortcuts" "$addresses" --shortcuts 8 --seed 1 --shrink 0
}

# In a cluster every statement costs three nodes' work, so tests/soak.sh runs the other files of PostgreSQL there.
check_briefly() { check_sql "$1" pg/transactions/ 333 3; }

# check_sql NAME PREFIX QUERIES SCRIPTS: runs the external SQL files in PREFIX, and compares with PostgreSQL.
check_sql() {
  if [ -d "$shared/slt" ]; then
    step 700 "$1: conformance files" python3 tests/conformance.py slt "$addresses" --only "$2"
  else
    skipped "$1: conformance files" "there is no $shared/slt"
  fi
  step 300 "$1: dumps and reflection against PostgreSQL" python3 tests/dump.py "${addresses##*,}"
  compare 300 "$1: random queries against PostgreSQL" "${addresses%%,*}" --queries "$3"
  # Fixed seeds. Fresh ones belong to tests/soak.sh.
  compare 300 "$1: random writes against PostgreSQL" "$addresses" --writes "$4" --seed 1 --shrink 0
}

# compare SECONDS NAME ADDRESSES OPTIONS...
compare() {
  [ -n "$postgres" ] || start_postgres || fail "start of PostgreSQL"
  step "$1" "$2" "$venv/bin/python" -B tools/differential/run.py "$3" "$postgres_address" "${@:4}"
}

check_clients() {
  if [ -d "$shared/clients" ]; then
    step 700 "$1: clients" python3 tests/conformance.py clients "$addresses"
  else
    skipped "$1: clients" "there is no $shared/clients"
  fi
  step 600 "$1: ORMs and drivers" tests/applications/run.py "$addresses"
}

part_loadtest() { step 900 "the load tester on real nodes" tests/loadtest.py $distdb target/checked/loadtest; }

part_tutorial() { step 300 "the tutorial" tests/tutorial.py $distdb; }

part_packages() { step 400 "the archive and the Debian package" tests/install.sh --binaries target/checked archive deb; }

part_python() {
  step 600 "Python package: tests" env PATH="$PWD/target/checked:$PATH" \
    "$venv/bin/python" -B -m pytest -q -p no:cacheprovider tools/python
}

part_changes() {
  local script
  timed "installation of PostgreSQL 18, SeaweedFS and Debezium" install_peers
  if succeeded; then
    for script in tests/changes/test_*.py; do
      step 600 "$script" env PATH="$PWD/target/checked:$PATH" "$venv/bin/python" -B "$script" $distdb
    done
  else
    skipped "tests/changes" "PostgreSQL 18, SeaweedFS or Debezium could not be installed"
  fi
}

part_console() {
  step 900 "console: unit and browser tests" env CONSOLE_TEST_BINARY="$PWD/$distdb" npm --prefix tools/console test --silent
}

part_containers() {
  if [ "$(id -u)" -eq 0 ] && has_compose; then
    step 400 "containers, in namespaces" tests/containers.py $distdb
  else
    skipped "containers" "that needs root and Docker Compose"
  fi
}

part_allocations() {
  step 60 "the comparison of counts" tests/counting.py
  # The driver's batches, and so its allocations, depend on timing.
  step 600 "allocations of statements" benches/instructions.py $distdb --compare allocations --operations 400 \
    --only read pipeline unprepared by-unique by-index insert update tpcb
}
