# shellcheck shell=bash
# What .ci/quick, .ci/run and .ci/long share. They source it from the top of the repository.

export CARGO_TERM_COLOR=never
# Debian keeps nginx, haproxy and nft there.
export PATH=$PATH:/usr/sbin

step_name=''
step_began=0
step_times=()
# Lines that follow the present step in the table, such as the times of its parts.
step_notes=()

step_time() { printf '%3d:%02d  %s\n' $(($1 / 60)) $(($1 % 60)) "$2"; }

# Ends the step before, and begins one of this name.
step() {
  [[ -z $step_name ]] || step_times+=("$(step_time $((SECONDS - step_began)) "$step_name")" "${step_notes[@]}")
  step_notes=()
  step_name=$*
  step_began=$SECONDS
  [[ -z $step_name ]] || printf '\n== %s (%ss)\n' "$step_name" "$SECONDS"
}

# Prints the minutes of each step. It fails if it is given the names of checks that have failed.
# shellcheck disable=SC2120
finish() {
  step ''
  if (($#)); then printf '\n== FAILED: %s\n' "$@"; else printf '\n== all is well\n'; fi
  printf '%s\n' "${step_times[@]}"
  step_time $SECONDS 'in all'
  (($# == 0))
}

have() { command -v "$1" >/dev/null 2>&1; }

# A check that cannot run fails, with a status by which .ci/long tells it from other failures.
unavailable=69
cannot_run() {
  printf 'FAILED: %s\n' "$*" >&2
  exit "$unavailable"
}

# Runs a program of conda-forge in the given version. Without micromamba, the one on the path serves.
pinned() {
  local name=$1 version=$2 folder=$PWD/target/lint/$1-$2
  if [[ ! -x $folder/bin/$name ]] && have micromamba; then
    micromamba create --yes --quiet --prefix "$folder" --override-channels --channel conda-forge "$name=$version"
  fi
  local PATH=$folder/bin:$PATH
  have "$name" || cannot_run "$name is missing: install its version $version, or micromamba"
  "$name" "${@:3}"
}

deny() { pinned cargo-deny 0.19.0 --workspace --locked check --allow unused-wrapper "$@"; }

# These targets have `test = false`, so Cargo leaves them out even of --all-targets.
further_tests=(it peers system slow)

# Installs what the tests and the checks need, from Debian's packages.
install_tools() {
  local missing=() sudo=() component
  have cc || missing+=(gcc libc6-dev)
  have curl || missing+=(curl ca-certificates)
  { have node && have npm; } || missing+=(nodejs npm)
  have python3 || missing+=(python3)
  python3 -c 'import ensurepip, venv' 2>/dev/null || missing+=(python3-venv)
  have shellcheck || missing+=(shellcheck)
  # The proofs on real processes need network namespaces, cut cables and another wall clock.
  have ip || missing+=(iproute2)
  have nft || missing+=(nftables)
  compgen -G '/usr/lib/*/faketime/libfaketime.so.1' >/dev/null || missing+=(libfaketime)
  have nginx || missing+=(nginx)
  have haproxy || missing+=(haproxy)
  have tinyproxy || missing+=(tinyproxy-bin)
  have mkfs.btrfs || missing+=(btrfs-progs)
  have openssl || missing+=(openssl)
  # The arguments name further packages, each of which has a command of its own name.
  for component in "$@"; do
    have "$component" || missing+=("$component")
  done
  if ((${#missing[@]})); then
    have apt-get || cannot_run "install what these Debian packages provide: ${missing[*]}"
    ((EUID == 0)) || sudo=(sudo)
    "${sudo[@]}" apt-get update
    # Packages of servers start them; RUNLEVEL tells Debian's scripts not to.
    "${sudo[@]}" env RUNLEVEL=1 apt-get install --yes --no-install-recommends "${missing[@]}"
  fi
  # A distribution's Node may be too old: npm brings a newer one, beside it.
  if (($(node -p 'process.versions.node.split(".")[0]') < 26)); then
    npm install --no-save --no-audit --no-fund --prefix target/ci-node node@26
    export PATH="$PWD/target/ci-node/node_modules/node/bin:$PATH"
  fi
  python3 -c 'import sys; sys.exit(None if sys.version_info >= (3, 11) else "Python 3.11 or newer is needed")'
  for component in fmt clippy; do
    cargo "$component" --version >/dev/null 2>&1 || rustup component add "${component/fmt/rustfmt}"
  done
  cargo --version
  node --version
  python3 --version
}

quick_lints() {
  cargo fmt --all --check
  .ci/scripts
  pinned actionlint 1.7.12
  deny bans licenses sources
}

clippy() {
  cargo clippy --workspace --all-targets -- -D warnings
  cargo clippy --workspace "${further_tests[@]/#/--test=}" -- -D warnings
}
