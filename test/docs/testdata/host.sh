# Stands in for a host on which the package is installed, without root or systemd. Its files are under $HOST, and its
# server listens on $SERVER. test/release runs the real units.
mkdir -p "$HOST"/{etc/chancery,run/chancery,var/lib/chancery}
chmod 700 "$HOST/var/lib/chancery"
for name in server agent; do
	sed -E -e "s# /(var|run)/# $HOST/\1/#" -e "s/0.0.0.0:8443/$SERVER/" -e '$a metrics: 127.0.0.1:0' \
		"$UNITS/$name.yaml" >"$HOST/etc/chancery/$name.yaml"
done
export SPIFFE_ENDPOINT_SOCKET=unix://$HOST/run/chancery/agent.sock

# systemctl starts or stops the unit that its last argument names. Like systemd, it waits for a started one only if that
# has Type=notify, and only until it sends READY=1.
systemctl() {
	local name=${*: -1}
	name=${name#chancery-}
	if [ "$1" = stop ]; then
		kill "$(cat "$HOST/$name.pid")"
		wait "$(cat "$HOST/$name.pid")"
		return
	fi
	if [ "$1" = reload ]; then
		kill -HUP "$(cat "$HOST/$name.pid")"
		chancery config reload -c "$HOST/etc/chancery/$name.yaml" >/dev/null
		return
	fi
	local socket=$HOST/$name.notify listener=
	if grep -qx Type=notify "$UNITS/chancery-$name.service"; then
		rm -f "$socket"
		python3 -c "$receiveReady" "$socket" &
		listener=$!
		until [ -S "$socket" ]; do kill -0 $listener || return; sleep 0.05; done
	fi
	NOTIFY_SOCKET=${listener:+$socket} "$CHANCERY_BIN" "$name" -c "$HOST/etc/chancery/$name.yaml" \
		>>"$HOST/$name.log" 2>&1 &
	echo $! >"$HOST/$name.pid"
	while kill -0 "$listener" 2>/dev/null; do
		kill -0 "$(cat "$HOST/$name.pid")" || { tail "$HOST/$name.log"; return 1; }
		sleep 0.05
	done
}
receiveReady='
import socket, sys
s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
s.bind(sys.argv[1])
while b"READY=1" not in s.recv(4096).split(): pass'
trap 'kill $(jobs -pr) 2>/dev/null || true; wait' EXIT

# asBilling runs a command once the agent has the registration, which here selects the test's own user.
asBilling() {
	until "$CHANCERY_BIN" svid fetch --id /billing >/dev/null 2>&1; do sleep 0.2; done
	"$@"
}
