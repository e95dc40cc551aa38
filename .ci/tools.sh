# shellcheck shell=bash disable=SC2154
# Installs what the chosen parts of .ci/run need, and keeps compiled dependencies between runs.

dependencies=${XDG_CACHE_HOME:-$HOME/.cache}/distdb-ci/dependencies.tar
venv=$work/venv

has() { command -v "$1" > /dev/null; }

install_tools() {
  install_from_debian
  has_node || install_tool 'nodejs>=26' || echo "could not install Node.js 26"
  if wants lint; then
    cargo fmt --version > /dev/null 2>&1 || rustup component add rustfmt
    cargo clippy --version > /dev/null 2>&1 || rustup component add clippy
    cargo deny --version > /dev/null 2>&1 || install_cargo_deny || echo "could not install cargo-deny"
  fi
  if wants tests; then has promtool || install_promtool || skipped "the checks with promtool" "it could not be installed"; fi
  if wants containers; then has_compose || install_tool docker-compose || echo "could not install Docker Compose"; fi
  if wants lint sql cluster python changes; then install_from_pypi || fail "installation of the Python tools"; fi
  if wants lint console; then
    timeout 300 npm --prefix tools/console ci --ignore-scripts --no-audit --no-fund || fail "installation of the console's packages"
  fi
}

install_from_debian() {
  local missing=()
  has cc || missing+=(gcc libc6-dev)
  python3 -c 'import venv, ensurepip' 2> /dev/null || missing+=(python3 python3-venv)
  has psql || missing+=(postgresql-client-15)
  has pgbench || missing+=(postgresql-15)
  has ip || missing+=(iproute2)
  has iptables || missing+=(iptables)
  has curl || missing+=(curl)
  if wants releases; then has xz || missing+=(xz-utils); fi
  if wants allocations; then has valgrind || missing+=(valgrind); fi
  if wants packages; then has dpkg-shlibdeps || missing+=(dpkg-dev); fi
  if wants console; then has chromium || missing+=(chromium); fi
  if wants applications; then
    ruby -e 'require "active_record"; require "pg"' 2> /dev/null || missing+=(ruby ruby-activerecord ruby-pg)
  fi
  if wants applications changes; then
    has javac || missing+=(default-jdk-headless)
    [ -e /usr/share/java/postgresql.jar ] || missing+=(libpostgresql-jdbc-java)
  fi
  [ ${#missing[@]} -eq 0 ] || install_packages "${missing[@]}" || echo "could not install ${missing[*]}"
}

install_packages() {
  local root=; [ "$(id -u)" -eq 0 ] || root=sudo
  echo "installing $*"
  # No cluster of Debian's is wanted: comparisons start their own.
  $root mkdir -p /etc/postgresql-common
  [ -e /etc/postgresql-common/createcluster.conf ] || echo 'create_main_cluster = false' | $root tee /etc/postgresql-common/createcluster.conf > /dev/null
  $root apt-get update -qq && $root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq "$@" > /dev/null
}

install_from_pypi() {
  local packages=('psycopg[binary]==3.3.11')
  if wants lint; then packages+=(ruff==0.17.8 mypy==2.5.0); fi
  if wants python changes; then packages+=(psycopg2-binary==2.9.13 pytest==9.2.0 ./tools/python); fi
  python3 -m venv "$venv" && timeout 360 "$venv/bin/pip" install -q "${packages[@]}"
}

has_compose() { docker compose version > /dev/null 2>&1 || has docker-compose; }

# The console needs Node.js 26, which is newer than Debian's.
has_node() { has npm && node -e 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)' 2> /dev/null; }

# install_tool PACKAGE: puts a package of conda-forge on the PATH.
install_tool() {
  local folder=$work/tools/${1%%[<>=]*}
  has micromamba && micromamba create -y -q -p "$folder" -c conda-forge "$1" > /dev/null &&
    PATH="$folder/bin:$PATH"
}

# Unpacked, because installing the package would start a Prometheus server.
install_promtool() {
  (cd "$work" && apt-get download -qq prometheus && dpkg-deb -x prometheus_*.deb prometheus) 2> /dev/null &&
    [ -x "$work/prometheus/usr/bin/promtool" ] && PATH="$PATH:$work/prometheus/usr/bin"
}

# A ready-made binary saves minutes of compiling.
install_cargo_deny() { install_tool cargo-deny || cargo install --locked --quiet --debug cargo-deny; }

# A fresh checkout starts with the compiled dependencies of this machine's last run. Cargo checks whether they are current.
restore_dependencies() {
  [ ! -e target ] && [ -e "$dependencies" ] || return 0
  mkdir target
  tar -xf "$dependencies" -C target || rm -rf target
}

# save_dependencies FOLDER...: of these folders of target. It leaves out this repository's crates: Cargo judges them by the times
# of files, which say nothing about another checkout.
save_dependencies() (
  local folders=() folder
  cd target && mkdir -p "${dependencies%/*}" || return
  for folder; do [ ! -d "$folder/build" ] || folders+=("$folder/build"); done
  tar --format=posix -cf "$dependencies.$$" --exclude='*distdb*' --exclude='*loadtest*' --exclude='*/build/raft-oracle' \
    "${folders[@]}" && mv "$dependencies.$$" "$dependencies" && return
  rm -f "$dependencies.$$"
  echo "could not save the compiled dependencies"
)
