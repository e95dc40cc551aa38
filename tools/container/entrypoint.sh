#!/bin/bash
# The entry point of the image. See docs/deployment.md.
#
#   distdb-entrypoint [start] [FLAGS]   a node that serves other machines
#   distdb-entrypoint demo [FLAGS]      an example cluster that does so
#   distdb-entrypoint ready             the health check
#   distdb-entrypoint COMMAND ...       any other distdb command, with the generated password
#
# With DISTDB_SECRETS_DIR, a directory that the containers of a cluster share, it also makes the certificates.
set -euo pipefail
umask 077

readonly volume=/data
readonly secrets=${DISTDB_SECRETS_DIR:-}
readonly password_file=${secrets:-$volume}/password
# It is not a setting of distdb, which would warn about it.
unset DISTDB_SECRETS_DIR
export DISTDB_DATA_DIR=${DISTDB_DATA_DIR:-$volume/node}

say() { echo "distdb-entrypoint: $*" >&2; }

fail() {
  say "$@"
  exit 78
}

require_writable() {
  [ -w "$1" ] || fail "user $(id -u) cannot write to $1. Give it the mounted directory: chown $(id -u) DIRECTORY"
}

# has_password ARGUMENTS...: whether the user has given one.
has_password() { [[ -n ${DISTDB_PASSWORD:-}${DISTDB_PASSWORD_FILE:-} || " $* " == *" --password-file"* ]]; }

# exclusively DIRECTORY COMMAND...: runs the command while no other container does so for this directory.
exclusively() (
  flock 8
  "${@:2}"
) 8< "$1"

# publish NEW NAME: after a crash, NAME is missing or complete.
publish() {
  find "$1" -exec sync {} +
  mv --no-target-directory "$1" "$2"
  sync "$(dirname "$2")"
}

make_password() {
  [ ! -e "$password_file" ] || return 0
  head --bytes 24 /dev/urandom | base64 | tr '+/' 'xy' > "$password_file.new"
  publish "$password_file.new" "$password_file"
}

# A node stores the password of its first start, and a joining node gets that of its cluster. A later one would not be valid.
prepare_password() {
  if has_password "$@"; then return; fi
  if [[ ! -e $DISTDB_DATA_DIR/NODE && -z $is_joining ]]; then
    require_writable "${password_file%/*}"
    exclusively "${password_file%/*}" make_password
  fi
  if [ -e "$password_file" ]; then
    export DISTDB_PASSWORD_FILE=$password_file
    say "the password of the user distdb was generated. To read it: docker exec $HOSTNAME cat $password_file"
  fi
}

make_authority() {
  [ ! -e "$secrets/ca" ] || return 0
  rm -rf "$secrets/ca.new"
  distdb cert init --certs-dir "$secrets/ca.new" > /dev/null
  publish "$secrets/ca.new" "$secrets/ca"
  say "created the certificate authority in $secrets/ca"
}

# issue DIRECTORY KIND ARGUMENTS...: makes the directory anew, and fills it by `distdb cert KIND`.
issue() {
  rm -rf "$1" && mkdir "$1" && cp "$secrets/ca/ca.crt" "$1" && ln -s "$secrets/ca/ca.key" "$1" || return
  distdb cert "${@:2}" --certs-dir "$1" --host localhost --host 127.0.0.1 > /dev/null && rm "$1/ca.key"
}

# make_certificate DIRECTORY KIND ARGUMENTS...: the same, unless the directory exists.
make_certificate() {
  [ ! -e "$1" ] || return 0
  require_writable "$secrets"
  exclusively "$secrets" make_authority
  issue "$1.new" "${@:2}"
  publish "$1.new" "$1"
}

# renew_certificate DIRECTORY HOST: replaces the node's certificate once `distdb cert check` refuses it or asks for a new one. That
# also mends a crash between the two files. A certificate of another authority is left to the operator.
renew_certificate() {
  local report file=node-$DISTDB_NODE_ID
  cmp --silent "$1/ca.crt" "$secrets/ca/ca.crt" || return 0
  if report=$(distdb cert check --certs-dir "$1" --node-id "$DISTDB_NODE_ID" 2>&1) && [[ $report != *"cert node"* ]]; then return; fi
  if issue "$1.new" node --node-id "$DISTDB_NODE_ID" --host "$2" && mv "$1.new/$file".{key,crt} "$1"; then
    say "renewed the certificate of $DISTDB_NODE_ID"
  else
    say "cannot renew the certificate of $DISTDB_NODE_ID"
  fi
  rm -rf "$1.new"
}

# For containers that share a volume and have no names of their own. The node keeps the lock, on descriptor 9, until it ends.
claim_name() {
  local founders number
  IFS=, read -ra founders <<< "$DISTDB_JOIN"
  for ((number = ${#founders[@]} + 1; ; number++)); do
    home=$volume/node$number
    mkdir -p "$home"
    exec 9< "$home"
    if flock --nonblock 9; then break; fi
  done
  export DISTDB_NODE_ID=node$number DISTDB_DATA_DIR=$home/node
  say "this container is $DISTDB_NODE_ID"
}

# Asks the nodes of DISTDB_JOIN in turn, until one of them serves.
fetch_token() {
  local addresses address output
  IFS=, read -ra addresses <<< "$DISTDB_JOIN"
  while :; do
    for address in "${addresses[@]}"; do
      if output=$(distdb token create --host "${address%:*}" --sslrootcert "$secrets/ca/ca.crt" --no-password 2>&1); then
        export DISTDB_TOKEN=${output##*$'\n'}
        return
      fi
    done
    say "waiting for a join token: ${output%%$'\n'*}"
    sleep 2
    # The first nodes may have generated it only now.
    prepare_password
  done
}

prepare_member() {
  [ -n "${DISTDB_JOIN:-}" ] || fail "DISTDB_SECRETS_DIR is for the nodes of a cluster, and needs DISTDB_JOIN"
  local home=$volume name=${DISTDB_NODE_ID:-$HOSTNAME}
  if [ -z "${DISTDB_NODE_ID:-}" ]; then
    claim_name
    is_joining=yes
  fi
  make_certificate "$home/certs" node --node-id "$DISTDB_NODE_ID" --host "$name"
  renew_certificate "$home/certs" "$name"
  # The loop ends with the container, and must not hold the lock on the node's directory.
  while sleep 1h; do renew_certificate "$home/certs" "$name"; done 9<&- &
  prepare_password "$@"
  if [[ -n $is_joining && ! -e $DISTDB_DATA_DIR/CLUSTER && -z ${DISTDB_TOKEN:-} ]]; then fetch_token; fi
  export DISTDB_CERTS_DIR=$home/certs DISTDB_HOST=${DISTDB_HOST:-0.0.0.0} DISTDB_ADVERTISE=${DISTDB_ADVERTISE:-$name}
  # Clients then verify all nodes with one file.
  if [ -z "${DISTDB_TLS_CERT:-}" ]; then
    export DISTDB_TLS_CERT=$home/certs/node-$DISTDB_NODE_ID.crt DISTDB_TLS_KEY=$home/certs/node-$DISTDB_NODE_ID.key
  fi
}

start() {
  local is_joining=${DISTDB_TOKEN:+yes}
  # Process 1 ignores the signals that it has no handler for.
  trap 'exit 0' TERM INT
  if [ -n "$secrets" ]; then
    require_writable "$volume"
    prepare_member "$@"
  else
    prepare_password "$@"
  fi
  export DISTDB_LISTEN=${DISTDB_LISTEN:-0.0.0.0}
  exec distdb start "$@"
}

demo() {
  local is_joining=
  DISTDB_DATA_DIR=$volume/demo/node1 prepare_password "$@"
  export DISTDB_LISTEN=${DISTDB_LISTEN:-0.0.0.0}
  # The demo takes its ports from flags only, and the health check from the variable.
  if [[ -n ${DISTDB_HTTP_PORT:-} && " $* " != *" --http-port"* ]]; then set -- "$@" --http-port "$DISTDB_HTTP_PORT"; fi
  if [[ -n ${DISTDB_PG_PORT:-} && " $* " != *" --pg-port"* ]]; then set -- "$@" --pg-port "$DISTDB_PG_PORT"; fi
  exec distdb demo "$@"
}

# The image has no HTTP client, and /ready needs no password.
ready() {
  local host=${DISTDB_LISTEN:-0.0.0.0} status
  case $host in
    0.0.0.0) host=127.0.0.1 ;;
    ::) host=::1 ;;
  esac
  exec 3<> "/dev/tcp/$host/${DISTDB_HTTP_PORT:-8000}"
  printf 'GET /ready HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n' >&3
  read -r -t 4 status <&3
  echo "$status"
  [[ $status == "HTTP/1.1 200"* ]]
}

[ "${1:-}" != distdb ] || shift
case ${1:-start} in
  start) start "${@:2}" ;;
  -h | --help | -V | --version) exec distdb "$@" ;;
  -*) start "$@" ;;
  demo) demo "${@:2}" ;;
  ready) ready ;;
  bash | sh) exec "$@" ;;
  *)
    if [[ $1 == router && -n $secrets ]]; then
      make_certificate "$volume/certs" client --name router --host router
      set -- "$@" --certs-dir "$volume/certs"
    elif [ -e "$password_file" ] && ! has_password "$@"; then
      export DISTDB_PASSWORD_FILE=$password_file
    fi
    exec distdb "$@"
    ;;
esac
