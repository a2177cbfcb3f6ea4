#!/usr/bin/env bash
# Runs within the Debian root, from steps.sh: `tollgate service` for an ordinary user.
# The system's gateway runs at the start, and so the port is taken.
set -euxo pipefail
useradd --create-home me
uid=$(id --user me)
trap '(($? == 0)) || journalctl "_UID=$uid" --no-pager --lines 30' EXIT

# systemd gives a meaning to these characters.
folder="/home/me/a 5%h \$HOME"
key="$(systemd-id128 new) %h \$HOME \"a\" 'b' \`c\` \\"$'\n#d'
units=/home/me/.config/systemd/user

me() {
  setpriv --reuid me --regid me --init-groups --reset-env \
    env --chdir /home/me "XDG_RUNTIME_DIR=/run/user/$uid" "DEMO_KEY=$key" "$@"
}
service() { me "$folder/tollgate" service "$@"; }
install_service() { service install --config "$folder/tollgate.yaml" "$@"; }
pid() { me systemctl --user show tollgate --value --property MainPID; }
is_replaced() { [[ $(pid) != "$1" ]] && service status; }
has_logged() { [[ $(me journalctl --user --unit tollgate) == *"$1"* ]]; }
eventually() {
  for _ in {1..90}; do
    if "$@"; then return; fi
    sleep 1
  done
  return 1
}
fails_with() {
  local output
  if output=$("${@:2}" 2>&1); then return 1; fi
  [[ $output == *"$1"* ]]
}
# A call passes, and its server has got the variable unchanged.
serves() {
  rm -f /home/me/seen
  [[ $(me env "TOLLGATE_TOKEN=$token" tollgate call echo --to demo --args '{"message": "hello"}') == *hello* ]]
  [[ $(</home/me/seen) == "$key" ]]
}

me mkdir "$folder"
me cp /usr/bin/tollgate "$folder"
me tee .mcp.json <<'END'
{"mcpServers": {"demo": {"command": "sh", "env": {"KEY": "${DEMO_KEY}"},
  "args": ["-c", "printenv KEY >seen; exec tollgate demo server --stdio"]}}}
END
[[ $(me tollgate import .mcp.json --write --out "$folder" 2>&1) == *'tollgate service install --config'* ]]
token=$(grep -o 'tg_[^"]*' /home/me/.mcp.json)

# Neither a dry run nor an attempt without a manager writes anything.
install_service --manager launchd --dry-run >launchd.plist
fails_with 'no service manager' install_service
[[ ! -e $units && ! -e /home/me/Library ]]

loginctl enable-linger me
systemctl start "user@$uid"
fails_with 'not installed' service status
fails_with 'did not start' install_service
eventually has_logged 'in use'
fails_with 'DOES NOT RUN' service status
service uninstall
systemctl stop tollgate

install_service
service status
serves
me tollgate status
[[ $(ps -o user= -p "$(pid)") == me && $(stat --format %a $units/tollgate.env) == 600 ]]

before=$(pid)
kill -KILL "$before"
eventually is_replaced "$before"
serves

# The manager starts anew at a reboot, too.
before=$(pid)
systemctl restart "user@$uid"
eventually is_replaced "$before"
serves

# A desktop hands its variables over after the gateway has started.
before=$(pid)
me systemctl --user set-environment DISPLAY=:7
me systemd-run --user --property BindsTo=graphical-session.target sleep infinity
eventually is_replaced "$before"
grep --null-data --quiet '^DISPLAY=:7$' "/proc/$(pid)/environ"

# A later import says that the service needs its variables.
me sed --in-place 's/"mcpServers": {/&"later": {"command": "cat"},/' .mcp.json
[[ $(me tollgate import .mcp.json --write --out "$folder" 2>&1) == *'next: tollgate service install'* ]]

# A second installation restarts the gateway with the variable's new value.
before=$(pid)
key=$(systemd-id128 new)
install_service
is_replaced "$before"
serves

before=$(pid)
service uninstall
fails_with 'not installed' service status
[[ ! -e /proc/$before && -z $(find $units -name 'tollgate*') && -s $folder/tollgate.yaml ]]

# A unit that the user has written is left alone.
me touch $units/tollgate.service
fails_with 'not written by this command' install_service
fails_with 'not written by this command' service uninstall
