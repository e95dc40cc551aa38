#!/usr/bin/env bash
# Makes the packages of a release. docs/deployment.md describes them, and tests/install.sh checks them.
set -euo pipefail
umask 022

usage() {
  cat << 'END'
Usage: tools/package.sh [OPTIONS] [PART...]

Makes packages of distdb, and SHA256SUMS. Without a PART, it makes all three.

Parts:
  archive   distdb-VERSION-ARCH-linux.tar.gz: distdb, loadtest and the manual
  deb       distdb_VERSION_ARCH.deb: distdb as a systemd service. Needs dpkg-dev
  source    distdb-VERSION-source.tar.gz: builds without a network. Needs npm

Options:
  --output DIR     Where the packages go [default: target/packages]
  --profile NAME   Cargo profile to build the binaries with [default: release]
  --binaries DIR   Take distdb and loadtest from DIR, and compile nothing
  --allow-dirty    Let the source package have uncommitted changes and untracked files
  --fast           Compress little, for tests
  -h, --help       Show this text

Variables:
  DEBFULLNAME, DEBEMAIL   The maintainer of the .deb [default: The distdb authors, packages@distdb.invalid]
  SOURCE_DATE_EPOCH       The time of the packaged files [default: that of the last commit]
END
}

say() { echo "package.sh: $*" >&2; }

fail() {
  say "$@"
  exit 1
}

misused() {
  say "$*. See tools/package.sh --help"
  exit 2
}

# need PROGRAM ADVICE
need() { command -v "$1" > /dev/null || fail "$1 is missing. $2"; }

wants() { [[ " ${parts[*]} " == *" $1 "* ]]; }

# metadata SCRIPT ARGUMENTS...: runs Python on the output of `cargo metadata ARGUMENTS`, which it finds in `metadata`.
metadata() {
  local json
  json=$(cargo metadata --format-version 1 --locked "${@:2}") || return
  python3 -c "import json, pathlib, re, sys; metadata = json.load(sys.stdin)"$'\n'"$1" <<< "$json"
}

prepare_binaries() {
  local programs=(distdb) program reported
  if wants archive; then programs+=(loadtest); fi
  if [ -z "$binaries" ]; then
    # Always both, because the server by itself selects other features, and would compile the dependencies again.
    DISTDB_CONSOLE=required cargo build --locked --profile "$profile" --package distdb --package loadtest --bins
    case $profile in
      dev | test) binaries=$target/debug ;;
      bench) binaries=$target/release ;;
      *) binaries=$target/$profile ;;
    esac
  fi
  for program in "${programs[@]}"; do
    [ -x "$binaries/$program" ] || fail "there is no program $binaries/$program. Build it, or leave --binaries out"
  done
  reported=$("$binaries/distdb" --version) || fail "$binaries/distdb does not run. Make packages on the architecture that they are for"
  [[ "$reported " == "distdb $version "* ]] || fail "$binaries/distdb is '$reported', but this tree is $version. Build it again"
  grep --quiet --fixed-strings /assets/app.js "$binaries/distdb" ||
    fail "$binaries/distdb has no web console. Build it again with DISTDB_CONSOLE=required"
}

# The licences of the crates in the binaries require that their notices are distributed too. The console serves its own.
collect_licences() {
  metadata '
packages = {package["id"]: package for package in metadata["packages"]}
nodes = {node["id"]: node for node in metadata["resolve"]["nodes"]}
pending = [id for id in metadata["workspace_members"] if packages[id]["name"] in ("distdb", "loadtest")]
linked = set()
while pending:
    id = pending.pop()
    if id not in linked:
        linked.add(id)
        pending += [dep["pkg"] for dep in nodes[id]["deps"] if any(kind["kind"] is None for kind in dep["dep_kinds"])]
notices = {}
for package in (packages[id] for id in sorted(linked) if packages[id]["source"]):
    files = sorted(pathlib.Path(package["manifest_path"]).parent.rglob("*"))
    files = [file for file in files if re.match("(?i)licen[cs]e|copying|copyright|notice", file.name) and file.is_file()]
    texts = [file.read_bytes().decode(errors="replace").strip() for file in files if file.suffix != ".rs"]
    for text in dict.fromkeys(texts) or ["The crate has no licence file."]:
        notices.setdefault(text, []).append("== {name} {version} ({license})\n".format(**package))
sys.stdout.buffer.write("".join("".join(crates) + "\n" + text + "\n\n" for text, crates in notices.items()).encode())
' --filter-platform "$(rustc --print host-tuple)" > "$work/THIRD-PARTY-LICENSES"
}

# copy_manual DIRECTORY: the files keep their paths, so that the links between them hold.
copy_manual() {
  mkdir -p "$1"
  cp --recursive --parents --no-preserve=mode README.md docs tools/monitoring/alerts.yml tools/debian/distdb.{service,toml} "$1"
  cp "$work/THIRD-PARTY-LICENSES" "$1"
}

# pack NAME: makes NAME.tar.gz of the directory $work/NAME. The same files give the same bytes.
pack() {
  tar --create --directory "$work" --sort=name --owner=0 --group=0 --numeric-owner --mode=u+w,go-w,a+rX \
    --mtime="@$SOURCE_DATE_EPOCH" "$1" | gzip --no-name "$gzip_level" > "$work/$1.tar.gz"
  publish "$1.tar.gz"
}

publish() {
  mv "$work/$1" "$output/$1"
  echo "$output/$1"
}

make_archive() {
  local root=$work/$archive
  copy_manual "$root"
  install -m 0644 LICENSE "$root"
  install -D --target-directory "$root/bin" "$binaries/distdb" "$binaries/loadtest"
  pack "$archive"
}

make_deb() {
  local root=$work/debian/distdb architecture libraries control
  local manual=$root/usr/share/doc/distdb
  local maintainer="${DEBFULLNAME:-The distdb authors} <${DEBEMAIL:-packages@distdb.invalid}>"
  architecture=$(dpkg --print-architecture)

  install -D "$binaries/distdb" "$root/usr/bin/distdb"
  install -D -m 0644 tools/debian/distdb.service "$root/usr/lib/systemd/system/distdb.service"
  install -D -m 0644 tools/debian/distdb.toml "$root/etc/distdb/distdb.toml"
  install -D -m 0644 tools/debian/lintian-overrides "$root/usr/share/lintian/overrides/distdb"
  copy_manual "$manual"
  install -m 0644 LICENSE "$manual/copyright"
  printf 'distdb (%s) unstable; urgency=medium\n\n  * Release %s. docs/changelog.md says what to check before an upgrade.\n\n -- %s  %s\n' \
    "$deb_version" "$version" "$maintainer" "$(date --utc --rfc-email --date "@$SOURCE_DATE_EPOCH")" |
    gzip -9 --no-name > "$manual/changelog.gz"

  install -D --target-directory "$root/DEBIAN" tools/debian/{postinst,prerm,postrm}
  echo /etc/distdb/distdb.toml > "$root/DEBIAN/conffiles"
  (cd "$root" && find usr -type f -print0 | LC_ALL=C sort --zero-terminated | xargs --null md5sum > DEBIAN/md5sums)
  # dpkg-shlibdeps runs only in what looks like a source package.
  touch "$work/debian/control"
  libraries=$(cd "$work" && dpkg-shlibdeps -O debian/distdb/usr/bin/distdb)
  control=$(< tools/debian/control)
  control=${control/@VERSION@/"$deb_version"}
  control=${control/@ARCHITECTURE@/"$architecture"}
  control=${control/@MAINTAINER@/"$maintainer"}
  control=${control/@SIZE@/"$(du --summarize --apparent-size -k --exclude DEBIAN "$root" | cut -f 1)"}
  echo "${control/@LIBRARIES@/"${libraries#shlibs:Depends=}"}" > "$root/DEBIAN/control"

  # dpkg-deb refuses a directory that has inherited the set-group-ID bit.
  chmod -R g-s "$root"
  dpkg-deb --root-owner-group "-Z$deb_compression" --build "$root" "$work/distdb_${deb_version}_$architecture.deb" > /dev/null
  publish "distdb_${deb_version}_$architecture.deb"
}

# unpack_crate FILE DIRECTORY
unpack_crate() { mkdir -p "$2" && tar --extract --gzip --no-same-owner --strip-components 1 --file "$1" --directory "$2"; }

make_source() {
  local root=$work/$source unpublished member excluded=() crate folder
  # `cargo package --workspace` would also take the members that are never published, and fail on their path dependencies.
  unpublished=$(metadata 'print(*(package["name"] for package in metadata["packages"] if package["publish"] == []))' --no-deps)
  for member in $unpublished; do excluded+=(--exclude "$member"); done
  # Offline, Cargo does not ask the registry about the workspace's own crates.
  cargo fetch --locked --quiet
  cargo package --locked --offline --quiet --workspace "${excluded[@]}" --no-verify "${dirty[@]}" --target-dir "$work/cargo" ||
    fail "cargo package failed. If it names uncommitted changes, commit them or give --allow-dirty"
  unpack_crate "$work/cargo/package/distdb-$version.crate" "$root"
  rm "$work/cargo/package/distdb-$version.crate"

  cargo vendor --locked --offline --quiet --respect-source-config --versioned-dirs "$root/vendor" > /dev/null
  # The packaged Cargo.lock expects the workspace's other crates in the registry, with the checksums of these archives.
  for crate in "$work"/cargo/package/*.crate; do
    [ -e "$crate" ] || continue
    folder=$root/vendor/$(basename "$crate" .crate)
    unpack_crate "$crate" "$folder"
    python3 - "$crate" "$folder" << 'END'
import hashlib, json, pathlib, sys
crate, folder = map(pathlib.Path, sys.argv[1:])
def checksum(file): return hashlib.sha256(file.read_bytes()).hexdigest()
files = {str(file.relative_to(folder)): checksum(file) for file in sorted(folder.rglob("*")) if file.is_file()}
(folder / ".cargo-checksum.json").write_text(json.dumps({"files": files, "package": checksum(crate)}))
END
  done
  mkdir -p "$root/.cargo"
  cat >> "$root/.cargo/config.toml" << 'END'
[source.crates-io]
replace-with = "vendored-sources"

[source.vendored-sources]
directory = "vendor"
END
  # This finds a missing crate or a wrong checksum in seconds, without compiling.
  (cd "$root" && cargo metadata --format-version 1 --locked --offline > /dev/null) ||
    fail "the source package does not match its Cargo.lock. Every path dependency of distdb needs a version, and must be publishable"

  # build.rs embeds tools/console/prebuilt if it exists, so the package needs neither Node.js nor npm's registry.
  cp --recursive "$root/tools/console" "$work/console"
  (
    cd "$work/console" &&
      npm ci --omit=dev --include=optional --ignore-scripts --prefer-offline --no-audit --no-fund --loglevel=error > /dev/null &&
      node bundle.mjs "$root/tools/console/prebuilt"
  ) || fail "cannot bundle the web console. That needs Node.js 26 or later, npm and its registry"
  pack "$source"
}

# Packages of this version from an earlier run are listed too, so that the parts can be made one at a time.
write_checksums() (
  cd "$output"
  for file in "$archive.tar.gz" "$source.tar.gz" "distdb_${deb_version}_"*.deb; do
    if [ -e "$file" ]; then sha256sum "$file"; fi
  done > "$work/SHA256SUMS"
  publish SHA256SUMS
)

parts=() dirty=() output='' binaries='' profile='' gzip_level=-9 deb_compression=xz
while [ $# -gt 0 ]; do
  case $1 in
    archive | deb | source) parts+=("$1") ;;
    --output | --binaries | --profile)
      [[ -n ${2:-} && $2 != -* ]] || misused "$1 needs a value"
      case $1 in
        --output) output=$(realpath --canonicalize-missing "$2") ;;
        --binaries) binaries=$(realpath --canonicalize-missing "$2") ;;
        --profile) profile=$2 ;;
      esac
      shift
      ;;
    --allow-dirty) dirty=(--allow-dirty) ;;
    --fast) gzip_level=-1 deb_compression=none ;;
    -h | --help) usage && exit ;;
    *) misused "'$1' is neither a part nor an option" ;;
  esac
  shift
done
[ ${#parts[@]} -gt 0 ] || parts=(archive deb source)
[[ -z $binaries || -z $profile ]] || misused "--binaries compiles nothing, so leave --profile out"
profile=${profile:-release}

cd "$(dirname "$0")/.."
need cargo "Install Rust, in the version that README.md names"
need python3 "Install Python 3"
if wants deb; then need dpkg-shlibdeps "Install dpkg-dev, or make only the other parts: tools/package.sh archive source"; fi
if wants source; then need npm "Install Node.js 26 or later with npm"; fi

version=$(metadata 'print(*(package["version"] for package in metadata["packages"] if package["name"] == "distdb"))' --no-deps)
target=$(metadata 'print(metadata["target_directory"])' --no-deps)
# Debian sorts a pre-release before its release only with a tilde.
deb_version=${version//-/\~}
archive=distdb-$version-$(uname -m)-linux source=distdb-$version-source
output=${output:-$target/packages}
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2> /dev/null || date +%s)}
export SOURCE_DATE_EPOCH
mkdir -p "$output"
# Outside the checkout, where Cargo does not take the source package for a member of the workspace.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# First, because it may refuse the tree, which should not take a whole build to learn.
if wants source; then make_source; fi
if wants archive || wants deb; then
  prepare_binaries
  collect_licences
fi
if wants archive; then make_archive; fi
if wants deb; then make_deb; fi
write_checksums
