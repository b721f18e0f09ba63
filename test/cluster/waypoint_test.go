package cluster

import (
	"encoding/base64"
	"fmt"
	"net/netip"
	"strings"

	"github.com/chancery-project/chancery/test/process"
)

// testWaypoint runs the printed manifests. A forwarded port stands in for ztunnel, once it has ztunnel's mark.
func testWaypoint(n *node) {
	// Without ztunnel, the waypoint's calls are plaintext, which the policies of earlier steps refuse.
	n.sh(apps + "delete peerauthentications,authorizationpolicies.security.istio.io --all")
	n.sh("kubectl apply -f " + appsData + "waypoint.yaml && kubectl wait --for=condition=Established crd --all")
	n.sh(`kubectl chancery proxy waypoint apps/waypoint --backends app=none --image "$IMAGE" >/tmp/waypoint.yaml`)
	if out := n.sh("kubectl apply --warnings-as-errors -f /tmp/waypoint.yaml -l '!chancery.dev/only-waypoint'"); strings.Contains(out, "only-") {
		n.Errorf("the backends close before the waypoint runs:\n%s", out)
	}
	n.sh(apps + "rollout status --timeout=4m deployment/waypoint")
	n.sh("kubectl apply -f /tmp/waypoint.yaml")
	ip := netip.MustParseAddr(n.sh(apps + "get service guarded -o jsonpath={.spec.clusterIP}"))
	n.await("kubectl chancery policy status || true", "enforced for 2 waypoint pods")
	// A refused connection ends kubectl, so each call has its own.
	call := func(caller string) string {
		header := process.ZtunnelHeader(ip, netip.AddrPortFrom(ip, 80), "spiffe://cluster.local/ns/apps/sa/"+caller)
		request := append(header, "GET / HTTP/1.1\r\nHost: guarded\r\nConnection: close\r\n\r\n"...)
		return fmt.Sprintf("timeout 5 "+apps+"port-forward deployment/waypoint 15088 2>&1 & sleep 2; "+
			"(exec 3<>/dev/tcp/127.0.0.1/15088; base64 -d <<<%s >&3; timeout 20 cat <&3); wait",
			base64.StdEncoding.EncodeToString(request))
	}
	n.await(call("known"), "connection refused")
	if out := n.sh("kubectl chancery status || true"); strings.Contains(out, "can claim") {
		n.Errorf("a guarded waypoint has a finding:\n%s", out)
	}
	n.sh(`for p in $(pgrep -x envoy); do if grep -q 0100007F:3AF0 /proc/$p/net/tcp; then
		nsenter -n -t $p iptables -t mangle -A OUTPUT -p tcp --dport 15088 -j MARK --set-mark 1337; fi; done`)
	n.await(call("known"), "web-")
	n.await(call("other"), "RBAC: access denied")
	n.Log(n.sh("kubectl chancery policy status; kubectl chancery status || true"))
	n.sh("kubectl delete -f /tmp/waypoint.yaml --cascade=foreground --timeout=2m")
	n.sh("kubectl delete -f " + appsData + "waypoint.yaml")
}
