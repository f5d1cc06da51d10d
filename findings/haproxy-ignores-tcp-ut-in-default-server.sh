#!/usr/bin/env bash
# HAProxy 2.6.12 (Debian 12): `default-server tcp-ut 8s` is accepted without a warning, but connections
# to the servers get no TCP user timeout. The same option works on a `server` line.
#
# Output seen:
#   on the server line: TCP_USER_TIMEOUT, [8000]
#   in default-server: not set
#
# The proxy that Pilothouse runs on the nodes therefore sets the option on each server.
# This script needs Debian 12, strace and curl.
set -euo pipefail

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
apt-get download --quiet=2 'haproxy=2.6.12-*' liblua5.3-0 libopentracing-c-wrapper0 libopentracing1
for package in *.deb; do dpkg-deb --extract "$package" root; done
libraries="$directory/root/usr/lib/$(uname -m)-linux-gnu"

# Proxies one request, with these options for `default-server` and `server`.
trace_request() {
    cat >haproxy.cfg <<EOF
defaults
  mode http
  timeout connect 3s
  timeout client 3s
  timeout server 3s
listen proxy
  bind $directory/proxy.sock
  default-server $1
  server origin 127.0.0.1:18473 $2
frontend origin
  bind 127.0.0.1:18473
  http-request return status 200
EOF
    # -dW makes every warning fatal.
    LD_LIBRARY_PATH=$libraries strace --follow-forks --trace=setsockopt --output=trace \
        timeout 5 root/usr/sbin/haproxy -dW -db -f haproxy.cfg &
    curl --silent --fail --retry 4 --retry-delay 1 --retry-all-errors --unix-socket proxy.sock http://localhost/
    wait
}

# The listener sets the timeout to 0.
user_timeout() {
    grep --only-matching --max-count=1 'TCP_USER_TIMEOUT, \[[1-9][0-9]*\]' trace || echo 'not set'
}

trace_request '' 'tcp-ut 8s'
echo "on the server line: $(user_timeout)"
[ "$(user_timeout)" = 'TCP_USER_TIMEOUT, [8000]' ]

trace_request 'tcp-ut 8s' ''
echo "in default-server: $(user_timeout)"
[ "$(user_timeout)" = 'not set' ]
