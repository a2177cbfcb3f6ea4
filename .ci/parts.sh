# shellcheck shell=bash
# Runs the parts of .ci/long and keeps their results. It needs common.sh; .ci/parts-test tests it.

resume=false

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

# Runs the named parts, prints a summary, and fails unless all have passed. Never call it after `if`
# or before `||`: Bash ignores `set -e` there, so a part would go on after a failed command.
run_parts() {
  local name at record summary=() status=0
  trap 'exit 130' INT
  for name in "$@"; do
    at=$(revision)
    record=target/long/$at/$name
    mkdir -p "target/long/$at"
    if $resume && [[ $at != *-dirty ]] && grep -qs '^passed (' "$record.result"; then
      step "$name has already passed at $at"
    else
      step "$name"
      run_part "$name" "$record" "$at"
    fi
    grep -q '^passed' "$record.result" || status=1
    summary+=("$name" "$(<"$record.result")" "$record.log")
  done
  step summary
  printf '%-14s %-22s %s\n' "${summary[@]}"
  return $status
}
