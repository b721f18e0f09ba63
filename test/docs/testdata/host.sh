# Stands in for a host on which the package is installed, without root or systemd. Its files are under $HOST, and its
# server listens on $SERVER. test/release runs the real units.
mkdir -p "$HOST"/{etc/chancery,run/chancery,var/lib/chancery}
chmod 700 "$HOST/var/lib/chancery"
for name in server agent; do
	sed -E -e "s# /(var|run)/# $HOST/\1/#" -e "s/0.0.0.0:8443/$SERVER/" -e '$a metrics: 127.0.0.1:0' \
		"$UNITS/$name.yaml" >"$HOST/etc/chancery/$name.yaml"
done
export SPIFFE_ENDPOINT_SOCKET=unix://$HOST/run/chancery/agent.sock

# systemctl starts or stops the unit that its last argument names. It waits for a started one, as a reader would.
systemctl() {
	local name=${*: -1}
	name=${name#chancery-}
	if [ "$1" = stop ]; then
		kill "$(cat "$HOST/$name.pid")"
		wait "$(cat "$HOST/$name.pid")"
		return
	fi
	"$CHANCERY_BIN" "$name" -c "$HOST/etc/chancery/$name.yaml" >>"$HOST/$name.log" 2>&1 &
	echo $! >"$HOST/$name.pid"
	if [ "$name" = server ]; then
		awaitStatus 'server +ready'
	else
		awaitStatus 'agents +1 connected, 1 with'
	fi
}
trap 'kill $(jobs -pr) 2>/dev/null || true; wait' EXIT

awaitStatus() {
	until [[ $("$CHANCERY_BIN" status -c "$HOST/etc/chancery/server.yaml" 2>&1 || true) =~ $1 ]]; do sleep 0.2; done
}

# asBilling runs a command once the agent has the registration, which here selects the test's own user.
asBilling() {
	until "$CHANCERY_BIN" svid fetch --id /billing >/dev/null 2>&1; do sleep 0.2; done
	"$@"
}
