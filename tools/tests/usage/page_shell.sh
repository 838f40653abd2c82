# The shell in which test_guides.py runs a page. A page calls these functions only in `<!-- test: … -->` comments.
set -e -o pipefail
umask 022
ip link set lo up
cd "$(mktemp -d)"

# start_server [OPTION…]: a server on 127.0.0.1:7400, without TLS, that keeps its data in ./data. $server is its process id.
start_server() {
  export STREAMDIFF_SERVER=127.0.0.1:7400
  _serve --data-dir data "$@"
}

# start_tls_server [OPTION…]: the same after `init`, with its setup in ./server. The shell uses the operator's token.
start_tls_server() {
  export STREAMDIFF_SETUP=$PWD/server
  if [[ ! -d server ]]; then
    STREAMDIFF_TOKEN=$(streamdiff init 127.0.0.1)
    export STREAMDIFF_TOKEN
  fi
  _serve "$@"
}

stop_server() {
  kill "$server"
  wait "$server"
}

# eventually 'COMMANDS': repeats the commands until they succeed.
eventually() {
  until eval "$*"; do sleep 0.1; done
}

_serve() {
  streamdiff serve "$@" &>> server.log &
  server=$!
  streamdiff status --wait > /dev/null
}
