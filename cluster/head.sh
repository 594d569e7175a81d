#!/usr/bin/env bash
# Start the cluster's head on this machine, and say how others join, submit and look.
#   cluster/head.sh [options of `ray start`, such as --num-cpus=8 or --node-ip-address=10.0.0.1]
# Ends with cluster/stop.sh.
# shellcheck source=cluster/environment.sh
. "$(dirname "${BASH_SOURCE[0]}")/environment.sh"

need_ray
port=6379 dashboard=8265 address=
for option in "$@"; do
  case $option in
    --port=*) port=${option#*=} ;;
    --dashboard-port=*) dashboard=${option#*=} ;;
    --node-ip-address=*) address=${option#*=} ;;
    --port | --dashboard-port | --node-ip-address) die "write $option=VALUE, with an equals sign" ;;
    -h | --help)
      sed -n '2,4s/^# \?//p' "$0"
      exit 0
      ;;
  esac
done
refuse_second_ray
[ -n "$address" ] || address=$("$python" -c 'import ray; print(ray.util.get_node_ip_address())')
for taken in "$port" "$dashboard"; do
  if "$python" -c "import socket, sys; sys.exit(socket.socket().connect_ex(('$address', $taken)))"; then
    die "port $taken on $address is in use; end what listens there, or choose others: --port=… --dashboard-port=…"
  fi
done
if ! have_token; then
  mkdir -p "$(dirname "$token_file")" # `ray get-auth-token --generate` cannot write to RAY_AUTH_TOKEN_PATH
  (umask 077 && "$python" -c 'import secrets; print(secrets.token_hex(32), end="")' >"$token_file")
  chown --reference="${token_file%/*}" "$token_file" 2>/dev/null || true # under docker, root writes to the user's folder
fi
use_token
warn_of_unseen_gpu

start_ray --head --node-ip-address="$address" --port="$port" --dashboard-host=0.0.0.0 --dashboard-port="$dashboard" \
  --labels="haloforge=$(haloforge_version)" "${node_options[@]}" "$@"
echo "http://$address:$dashboard" >"$state/dashboard"
scripts=$(printf %q "$(dirname "$0")")
cat <<TEXT
The head runs on $address.
  token:      $token_file (whoever has it can run code here; keep it to yourself)
  join:       on the second machine, in a checkout of the same version:
                mkdir -p ~/.ray && scp $address:${token_file#"$HOME"/} ~/.ray/auth_token
                cluster/join.sh $address:$port
  submit:     $scripts/submit.sh python -m haloforge.raft
                (the demo; for your own add --model MODEL --tasks FILE)
  look:       http://$address:$dashboard  (the browser asks for the token, once)
  results:    ${HALOFORGE_HOME:-$HOME/.haloforge} on this machine
  stop:       $scripts/stop.sh
TEXT
