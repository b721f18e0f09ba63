package cluster

import "strings"

// testVolumes gives pods their SVIDs as files, beside the pods of testInjection.
func testVolumes(n *node) {
	const (
		chancery = "kubectl chancery "
		revoked  = "spiffe://cluster.local/ns/demo/sa/revoked"
		inForger = "kubectl -n demo exec forger -- sh -ec "
		svid     = inForger + "'cat /tls/svid.pem'"
		mounts   = "grep -c '^csi.chancery.dev ' /proc/mounts | sed 's/$/ mounts/'"
	)
	n.sh(chancery + "revoke " + revoked)
	n.sh("sed s/VICTIM_UID/$(" + webPod + "{.items[0].metadata.uid})/ test/cluster/testdata/volumes.yaml | kubectl apply -f -")
	n.sh("kubectl -n demo wait --for=condition=Ready --timeout=1m pod/forger pod/groupless")
	if out := n.sh(svid + " | chancery inspect -"); !strings.Contains(out, "/ns/demo/sa/files") {
		n.Errorf("a pod with forged attributes has:\n%s", out)
	}
	if got := n.sh(inForger + "'stat -Lc %u:%g:%a /tls/svid_key.pem'"); got != "0:2000:640" {
		n.Errorf("the key has the owner and mode %s", got)
	}
	n.fails(inForger+"': >/tls/x'", "Read-only")
	if n.sh(svid) == n.sh("kubectl -n demo exec groupless -- sh -c 'cat /tls/svid.pem'") {
		n.Error("two pods share an SVID")
	}
	n.await(chancery+"why -n demo forger", "pod demo/forger, volume tls")
	n.await(eventsOf("typo"), "use pem")
	n.await(eventsOf("revoked"), "IDENTITY_REVOKED")
	n.sh(chancery + "restore " + revoked + "; kubectl -n demo delete --wait=false pod revoked typo")

	n.step("volumes after the agent's pod is replaced")
	before := n.sh(svid)
	n.sh(`kubectl -n chancery-agents delete pod --all; kubectl -n chancery-agents rollout status daemonset/chancery-agent`)
	n.sh(chancery + "rotate start --issuer --now")
	n.await(chancery+"rotate override readers --because 'none reads them' && echo overridden", "overridden")
	n.sh(chancery + "rotate status -w")
	if n.sh(svid) == before {
		n.Error("the rotation has not replaced the SVID in the volume")
	}
	if got := n.sh("kubectl -n demo get pod forger groupless -o jsonpath={..restartCount}"); got != "0 0" {
		n.Errorf("the readers have restarted: %s", got)
	}
	n.step("volumes go away with their pods")
	n.sh("kubectl -n demo delete pod -l test=volumes")
	n.await(mounts+" || true", "0 mounts")
	n.await(chancery+"svid list | grep -c sa/files | sed 's/$/ rows/' || true", "0 rows")
	n.await(chancery+"svid list -o json | jq -r '.[] | select(.finished).spiffeId'", "sa/files")
}

// eventsOf returns a command that prints the warnings about a pod in the namespace demo.
func eventsOf(pod string) string {
	return "kubectl -n demo get events --field-selector type=Warning,involvedObject.name=" + pod +
		" -o jsonpath={..message}"
}

// testGroups asks about a Deployment and a node.
func testGroups(n *node) {
	const why = "kubectl chancery why "
	n.await(why+"-n demo deployment/client", "Deployment demo/client has 1 pod, and no problem was found")
	n.await(why+"-n demo client", "Deployment demo/client has 1 pod")
	n.fails(why+"-n demo deploy/cli", "Deployment demo/cli has no pods")
	for _, name := range []string{"n1", "node/n1"} {
		n.await(why+name, "Node n1 has ")
	}
	if out, _ := n.try(why + "n1"); strings.Contains(out, "busy") { // it has more pods than an agent takes queries
		n.Error(out)
	}
	n.await(why+"-n demo --from deployment/client --to web", "The call from demo/client-")
}

// reloadLoop is how nginx followed its volume in the guide of the last release, which signals no pod.
const reloadLoop = `command: [sh, -c, 'loaded=$(readlink /tls/..data); while sleep 1; do
      current=$(readlink /tls/..data); if [ "$current" != "$loaded" ]; then kill -HUP 1; loaded=$current; fi;
      done & exec nginx -e stderr -c /config/nginx.conf']`

// deployNginxWithVolume deploys a pod whose volume has to outlast the upgrade.
func deployNginxWithVolume(n *node) {
	deployNginx(n, "hello", "chancery.dev/reload: HUP", "",
		"command: [nginx, -e, stderr, -c, /config/nginx.conf]", reloadLoop)
}

// deployNginxWithSignal deploys a pod that only the signals keep from serving an expired SVID.
func deployNginxWithSignal(n *node) { deployNginx(n, "signaled") }

// deployNginx follows the guide, with some pairs of old and new text. A judge calls that pod until the end of
// TestLifecycle.
func deployNginx(n *node, name string, changes ...string) {
	manifest := strings.NewReplacer(append(changes, "nginx:stable", "images.test/judge:1", ": hello", ": "+name,
		"pod/hello", "pod/"+name)...).Replace(n.documented("docs/identities/files.md", "A pod's volume"))
	n.sh(`kubectl() { command kubectl -n canary "$@"; }
		` + manifest)
	url := "mtls://" + name + ":8443"
	n.await("kubectl -n canary exec visitor -- judge once="+url, "ok once")
	n.sh("kubectl -n canary exec visitor -- sh -c 'judge call=" + url + " >/proc/1/fd/1 2>&1 &'")
	n.await("kubectl -n canary logs visitor --tail 50", "ok call="+url)
}
