# shellcheck shell=bash
# Runs the parts of .ci/long and keeps their results. It needs common.sh; .ci/parts-test tests it.

resume=false
# These parts need no clock, so they run at the lowest priority beside the others, which often leave a core idle.
without_a_clock=()

# Prints the commit, with a suffix if the tree differs from it.
revision() {
  local commit changes
  commit=$(git rev-parse --short=10 HEAD) && changes=$(git status --porcelain) || return
  echo "$commit${changes:+-dirty}"
}

# Runs the function part_NAME, and writes RECORD.log and RECORD.result.
run_part() {
  local name=$1 record=$2 before=$3 began=$SECONDS verdict
  echo interrupted >"$record.result"
  : >"$record.log"
  set +e
  (
    set -e
    # With tee, a process that a failed part leaves behind would keep the pipe open for ever.
    shell=$BASHPID
    tail --lines=+1 --follow --sleep-interval=0.1 --pid="$shell" "$record.log" &
    disown
    exec &>>"$record.log"
    "part_$name"
  ) | cat
  case ${PIPESTATUS[0]} in
    0) verdict=passed ;;
    "${unavailable:?}") verdict='could not run' ;;
    *) verdict=failed ;;
  esac
  set -e
  [[ $(revision) == "$before" ]] || verdict+=' while the tree changed'
  echo "$verdict ($((SECONDS - began)) s)" >"$record.result"
}

# Whether a part can be left out, because it has passed at this revision.
is_done() { $resume && [[ $2 != *-dirty ]] && grep -qs '^passed (' "target/long/$2/$1.result"; }

# Runs the named parts, prints a summary, and fails unless all have passed. Never call it after `if`
# or before `||`: Bash ignores `set -e` there, so a part would go on after a failed command.
run_parts() {
  local name at summary=() status=0
  local -A records=() beside=()
  trap 'kill -- "${beside[@]/#/-}" 2>/dev/null || true; exit 130' INT TERM
  at=$(revision)
  for name in "$@"; do
    if (($# > 1)) && [[ " ${without_a_clock[*]} " == *" $name "* ]] && ! is_done "$name" "$at"; then
      step "$name runs beside the other parts"
      records[$name]=target/long/$at/$name
      mkdir -p "target/long/$at"
      # With a process group of its own, all of it can be ended.
      set -m
      (
        renice -n 19 -p $BASHPID
        run_part "$name" "${records[$name]}" "$at"
      ) </dev/null >/dev/null &
      beside[$name]=$!
      set +m
    fi
  done
  for name in "$@"; do
    [[ ! -v beside[$name] ]] || continue
    at=$(revision)
    records[$name]=target/long/$at/$name
    mkdir -p "target/long/$at"
    if is_done "$name" "$at"; then
      step "$name has already passed at $at"
    else
      step "$name"
      run_part "$name" "${records[$name]}" "$at"
    fi
  done
  for name in "${!beside[@]}"; do
    step "the rest of $name"
    wait "${beside[$name]}"
    cat "${records[$name]}.log"
  done
  for name in "$@"; do
    grep -q '^passed' "${records[$name]}.result" || status=1
    summary+=("$name" "$(<"${records[$name]}.result")" "${records[$name]}.log")
  done
  step summary
  printf '%-14s %-22s %s\n' "${summary[@]}"
  return $status
}
