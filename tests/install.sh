#!/usr/bin/env bash
# Installs distdb in each way that docs/deployment.md describes, outside the checkout, and queries the node.
set -euo pipefail

usage() {
  cat << 'END'
Usage: tests/install.sh [OPTIONS] [PART...]

Makes the packages with tools/package.sh, installs them, and queries each node. Without a PART, it checks all four.
The last line is `N passed, M failed`, and counts parts. It needs curl and python3.

Parts:
  archive   Unpacks the binaries
  deb       Installs, upgrades, removes and purges the .deb, in namespaces that leave this machine unchanged.
            That needs root, overlayfs and iproute2. Another user only unpacks it
  source    Compiles the source package, offline and with an empty Cargo home
  git       Compiles the last commit with `cargo install --git`. Together with `source`, it reuses the compiled dependencies

Options:
  --binaries DIR   Package distdb and loadtest from DIR, instead of compiling them
  --packages DIR   Check the packages in DIR, instead of making them
  --profile NAME   Cargo profile of all that is compiled [default: release]
  -h, --help       Show this text

Examples:
  tests/install.sh --binaries target/checked archive deb   # takes seconds
  tests/install.sh --profile dev source git                # the quickest way to compile both

Everything is installed in TMPDIR, which must support direct I/O.
END
}

fail() {
  echo "FAIL: $*" >&2
  exit 1
}

misused() {
  echo "install.sh: $*. See tests/install.sh --help" >&2
  exit 2
}

ok() { echo "ok: $*"; }

wants() { [[ " ${parts[*]} " == *" $1 "* ]]; }

# expect WHAT EXPECTED ACTUAL
expect() { [ "$2" = "$3" ] || fail "$1: expected '$2', got '$3'"; }

# package PATTERN: the one package with such a name.
package() {
  local found
  mapfile -t found < <(compgen -G "$packages/$1")
  [ ${#found[@]} -eq 1 ] || fail "$packages has ${#found[@]} files like $1. Give --packages a directory with one version"
  echo "${found[0]}"
}

# unpack PATTERN DIRECTORY
unpack() {
  local file
  file=$(package "$1")
  mkdir "$2"
  tar --extract --gzip --strip-components 1 --file "$file" --directory "$2"
}

# Three ports that are free for TCP and UDP, below those that the system gives to outgoing connections.
free_ports() {
  python3 -c '
import itertools, random, socket
def is_free(port):
    try:
        for kind in socket.SOCK_STREAM, socket.SOCK_DGRAM:
            with socket.socket(type=kind) as tried: tried.bind(("127.0.0.1", port))
    except OSError: return False
    return True
print(*itertools.islice(filter(is_free, random.sample(range(24000, 25000), 1000)), 3))'
}

# start_node COMMAND...: runs a node, and waits until it is ready on the port $http.
start_node() {
  "$@" > "$work/node.log" 2>&1 &
  node=$!
  for _ in $(seq 600); do
    if get /ready > /dev/null 2>&1; then return; fi
    kill -0 "$node" 2> /dev/null || break
    sleep 0.1
  done
  fail "the node did not become ready"
}

stop_node() {
  local status=0
  kill "$node"
  wait "$node" || status=$?
  node=
  expect "the node's exit status" 0 "$status"
}

# After a failure.
abandon_node() {
  [ -n "$node" ] || return 0
  kill -KILL "$node" 2> /dev/null || true
  wait "$node" 2> /dev/null || true
  echo "The node's log ends with:" >&2
  tail -n 30 "$work/node.log" >&2
}

get() { curl --disable --silent --show-error --fail --noproxy '*' --max-time 10 "http://127.0.0.1:$http$1"; }

sql() { timeout 60 "$distdb" sql "postgresql://127.0.0.1:$pg/distdb" --no-password --rows-only --format csv "$@"; }

write_row() { sql "$@" -c 'CREATE TABLE t (n int PRIMARY KEY)' -c 'INSERT INTO t VALUES (21)' > /dev/null; }

read_row() { expect "the answer to a query" 42 "$(sql "$@" -c 'SELECT 2 * n FROM t')"; }

has_console() { get /assets/app.js > /dev/null || fail "the node serves no console"; }

# serves PROGRAM: starts the installed program, and reads back a row.
serves() {
  local distdb=$1 pg http udp
  read -r pg http udp <<< "$(free_ports)"
  start_node "$distdb" start --data-dir "$(mktemp -d -p "$work")" --cores 1 --memory 256MiB \
    --pg-port "$pg" --http-port "$http" --port "$udp"
  write_row
  read_row
  has_console
  stop_node
  ok "the node answers a query and serves the console"
}

# has_files DIRECTORY FILES...
has_files() {
  local file
  for file in "${@:2}"; do [ -s "$1/$file" ] || fail "the package has no $file"; done
}

check_archive() {
  unpack 'distdb-*-linux.tar.gz' "$work/archive"
  has_files "$work/archive" LICENSE THIRD-PARTY-LICENSES README.md docs/{changelog,deployment}.md tools/debian/distdb.{service,toml}
  "$work/archive/bin/loadtest" --help > /dev/null
  serves "$work/archive/bin/distdb"
}

check_source() {
  unpack 'distdb-*-source.tar.gz' "$work/source"
  # With empty caches, a crate or an npm package can only come from the source package.
  (cd "$work/source" && CARGO_HOME=$work/cargo npm_config_cache=$work/npm npm_config_offline=true \
    cargo_install --offline --path . --root "$work/from-source")
  serves "$work/from-source/bin/distdb"
}

check_git() {
  # Cargo reuses a compiled dependency only if its sources have the same path. Cargo.lock vouches that they are the registry's.
  local shared=()
  if [ -d "$work/source/vendor" ]; then
    shared=(--config 'source.crates-io.replace-with="shared"' --config "source.shared.directory='$work/source/vendor'")
    local -x CARGO_HOME=$work/cargo
  fi
  cargo_install "${shared[@]}" --git "file://$checkout" --rev "$(git -C "$checkout" rev-parse HEAD)" --root "$work/from-git" distdb
  serves "$work/from-git/bin/distdb"
}

# The target directory is new in every run, because Cargo assumes that a vendored crate never changes within a version.
cargo_install() { DISTDB_CONSOLE=required cargo install --locked --profile "$profile" --target-dir "$work/target" "$@"; }

check_deb() {
  deb=$(package 'distdb_*.deb')
  dpkg-deb --extract "$deb" "$work/deb"
  # dpkg may be configured to leave the manual out, so this looks at the package itself.
  has_files "$work/deb/usr/share/doc/distdb" copyright THIRD-PARTY-LICENSES README.md docs/{changelog,deployment}.md
  if [ "$(id -u)" -ne 0 ]; then
    echo "NOT CHECKED: dpkg and the service, which need root"
    serves "$work/deb/usr/bin/distdb"
    return
  fi
  if [[ -e /etc/distdb || -e /var/lib/distdb ]]; then
    fail "this machine has /etc/distdb or /var/lib/distdb. Check the .deb on one where distdb was never installed"
  fi
  unshare --mount --net --pid --fork --kill-child --mount-proc \
    bash -euo pipefail -c "$(declare -f && declare -p work deb); node=; trap abandon_node EXIT; isolate; check_service"
}

# Sends all that dpkg and the service write to $work. An empty /run hides the machine's systemd.
isolate() {
  local directory layer
  for directory in /etc /usr /var; do
    layer=$work/overlay$directory
    mkdir -p "$layer"/{upper,work}
    chmod --reference "$directory" "$layer/upper"
    mount -t overlay overlay -o "lowerdir=$directory,upperdir=$layer/upper,workdir=$layer/work" "$directory" ||
      fail "cannot mount an overlay on $directory. Set TMPDIR to a directory on ext4 or XFS, outside /etc, /usr and /var"
  done
  mount -t tmpfs tmpfs /run
  ip link set lo up
}

run_dpkg() {
  dpkg --force-unsafe-io "$@" > "$work/dpkg.log" 2>&1 < /dev/null || fail "dpkg $*: $(< "$work/dpkg.log")"
  ! grep --quiet --fixed-strings --file "$password" "$work/dpkg.log" || fail "dpkg $1 printed the password"
}

# Runs the installed unit's command as systemd would: as its user, with its variables and no others.
start_service() {
  local command variables user
  read -ra command <<< "$(sed -n 's/^ExecStart=//p' "$unit")"
  read -ra variables <<< "$(sed -n 's/^Environment=//p' "$unit" | tr '\n' ' ')"
  user=$(sed -n 's/^User=//p' "$unit")
  start_node setpriv --reuid "$user" --regid "$user" --init-groups --no-new-privs \
    env --ignore-environment --chdir / "${variables[@]}" "${command[@]}"
}

# reads_kept_data WHEN
reads_kept_data() {
  cmp --silent "$password" "$work/password" || fail "the password changed $1"
  start_service
  read_row --password-file "$password"
  stop_node
  ok "the password and the data are the same $1"
}

# service_actions ARGUMENTS...: prints what `dpkg ARGUMENTS` asks of a running systemd.
service_actions() {
  mkdir -p "$work/stubs" /run/systemd/system
  printf '#!/bin/sh\n' > "$work/stubs/systemctl"
  printf '#!/bin/sh\necho "$*" >> /run/actions\n' > "$work/stubs/deb-systemd-invoke"
  chmod +x "$work"/stubs/*
  : > /run/actions
  PATH=$work/stubs:$PATH run_dpkg "$@"
  rmdir /run/systemd/system
  cat /run/actions
}

check_service() {
  local distdb=/usr/bin/distdb pg=5433 http=8000 password=/etc/distdb/password settings=/etc/distdb/distdb.toml
  local unit=/usr/lib/systemd/system/distdb.service link=/etc/systemd/system/multi-user.target.wants/distdb.service answer

  run_dpkg --install "$deb"
  [ -L "$link" ] || fail "the unit is not enabled"
  expect "the password's file" "root:distdb 640" "$(stat -c '%U:%G %a' "$password")"
  expect "the data directory" "distdb:distdb 700" "$(stat -c '%U:%G %a' /var/lib/distdb)"
  grep --quiet --line-regexp --extended-regexp '[A-Za-z0-9]{32}' "$password" || fail "the password is not 32 letters and digits"
  cp "$password" "$work/password"
  ok "the package installs without systemd, and only root and the service can read the password and the data"
  if command -v systemd-analyze > /dev/null; then
    answer=$(systemd-analyze verify --man=no "$unit" 2>&1) || fail "systemd-analyze: $answer"
    # It only warns about an unknown key.
    [[ $answer != *distdb* ]] || fail "systemd-analyze: $answer"
    ok "systemd-analyze accepts the unit"
  else
    echo "NOT CHECKED: the unit's syntax, which needs systemd-analyze"
  fi

  # The first start has the settings as shipped, but for a size that suits any machine.
  printf 'cores = 1\nmemory = "256MiB"\n' >> "$settings"
  start_service
  expect "the node's user" distdb "$(stat -c %U "/proc/$node")"
  write_row --password-file "$password"
  read_row --password-file "$password"
  has_console
  ok "the service answers a query and serves the console"
  answer=$(ss --no-header --listening --numeric --tcp --udp | awk '{ print $5 }')
  [[ $answer == *127.0.0.1:$pg* ]] || fail "ss does not show the node's port: $answer"
  expect "addresses beyond loopback" "" "$(grep --invert-match --extended-regexp '^(127\.0\.0\.1|\[::1\]):' <<< "$answer")"
  ok "it listens only on loopback"
  answer=$(PGPASSWORD=wrong sql -c 'SELECT 1' 2>&1) && fail "a wrong password was accepted"
  [[ $answer == *"authentication failed"* ]] || fail "a wrong password gave: $answer"
  ! sql -c 'SELECT 1' > /dev/null 2>&1 || fail "SQL needs no password"
  [[ $(get /metrics 2>&1) == *"error: 401"* ]] || fail "HTTP needs no password"
  ok "it refuses a wrong password, and none"
  cat "/proc/$node/cmdline" "/proc/$node/environ" > "$work/process"
  stop_node
  ! grep --quiet --fixed-strings --file "$password" "$work/process" "$work/node.log" ||
    fail "the password is in the node's command line, variables or log"
  ok "the password is not in its command line, variables or log"

  # dpkg treats the same version as an upgrade.
  rm "$link"
  expect "an upgrade" "restart distdb.service" "$(service_actions --install "$deb")"
  [ ! -L "$link" ] || fail "an upgrade enabled the disabled unit"
  grep --quiet '^cores = 1' "$settings" || fail "an upgrade replaced the settings"
  reads_kept_data "after an upgrade"

  expect "a removal" "stop distdb.service" "$(service_actions --remove distdb)"
  [[ ! -e $distdb && ! -e $unit ]] || fail "a removal left the program or the unit"
  run_dpkg --install "$deb"
  reads_kept_data "after a removal and a new installation"

  run_dpkg --purge distdb
  [ ! -e "$settings" ] || fail "a purge left the settings"
  grep --quiet 'kept the data' "$work/dpkg.log" || fail "a purge does not say what it keeps"
  expect "an installation" "start distdb.service" "$(service_actions --install "$deb")"
  echo 'memory = "256MiB"' >> "$settings"
  reads_kept_data "after a purge and a new installation"

  rm "$password"
  run_dpkg --install "$deb"
  ! cmp --silent "$password" "$work/password" || fail "the same password was generated twice"
  grep --quiet 'keeps its earlier password' "$work/dpkg.log" || fail "no warning says that the new password does not fit the data"
  start_service
  # The reset of docs/deployment.md.
  sed "s/.*/{\"sql\": \"ALTER ROLE distdb PASSWORD '&'\"}/" "$password" |
    curl --disable --silent --show-error --fail --noproxy '*' --max-time 10 --data @- "http://127.0.0.1:$http/sql" \
      --header @<(sed 's/^/Authorization: Bearer /' /var/lib/distdb/control.token) > /dev/null
  read_row --password-file "$password"
  stop_node
  ok "a lost password can be reset"
}

parts=() binaries='' packages='' profile=release node=''
while [ $# -gt 0 ]; do
  case $1 in
    archive | deb | source | git) parts+=("$1") ;;
    --binaries | --packages | --profile)
      [[ -n ${2:-} && $2 != -* ]] || misused "$1 needs a value"
      case $1 in
        --binaries) binaries=$(realpath --canonicalize-missing "$2") ;;
        --packages) packages=$(realpath --canonicalize-missing "$2") ;;
        --profile) profile=$2 ;;
      esac
      shift
      ;;
    -h | --help) usage && exit ;;
    *) misused "'$1' is neither a part nor an option" ;;
  esac
  shift
done
[ ${#parts[@]} -gt 0 ] || parts=(archive deb source git)
[[ -z $binaries || -z $packages ]] || misused "--packages makes no package, so leave --binaries out"
[[ -z $packages || -e $packages/SHA256SUMS ]] || misused "$packages has no SHA256SUMS. Give --packages the output of tools/package.sh"
command -v curl > /dev/null || fail "curl is missing. Install it"

checkout=$(realpath "$(dirname "$0")/..")
# The caller's own settings must not reach these nodes and clients.
unset "${!DISTDB_@}" PGPASSWORD PGSSLMODE PGSSLROOTCERT
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

packaged=()
for part in archive deb source; do
  if wants "$part"; then packaged+=("$part"); fi
done
if [ ${#packaged[@]} -gt 0 ]; then
  if [ -z "$packages" ]; then
    packages=$work/packages
    if [ -n "$binaries" ]; then build=(--binaries "$binaries"); else build=(--profile "$profile"); fi
    "$checkout/tools/package.sh" --fast --allow-dirty --output "$packages" "${build[@]}" "${packaged[@]}" > /dev/null
  fi
  (cd "$packages" && sha256sum --check --quiet SHA256SUMS) || fail "the packages do not match SHA256SUMS. Make them again"
fi

cd "$work"
passed=0 failed=0
for part in archive deb source git; do
  wants "$part" || continue
  echo "== $part"
  # As the condition of an `if`, the subshell would ignore `set -e`.
  set +e
  (
    set -e
    trap abandon_node EXIT
    "check_$part"
  )
  status=$?
  set -e
  if [ "$status" -eq 0 ]; then
    passed=$((passed + 1))
  else
    echo "FAIL: $part"
    failed=$((failed + 1))
  fi
done
echo "$passed passed, $failed failed"
[ "$failed" -eq 0 ]
