package cluster

import (
	"encoding/base64"
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const sourcesGuide = "docs/operate/rotation.md"

// testSources moves a mesh under traffic from istiod's root to cert-manager's, to that one's renewal, and to a root
// that is generated in a key store after a compromise. It changes only Helm's values and the Secrets that they name.
func testSources(n *node) {
	const (
		upgrade = "helm upgrade chancery deploy/helm/chancery -n chancery --reset-then-reuse-values --wait"
		replace = " --set server.config.rotation.replace"
	)
	n.step("install with istiod's root")
	istiod := pkitest.New(n, "istiod", nil)
	n.sh("kubectl create namespace chancery")
	putSecret(n, "cacerts", pkitest.CACerts([]*pkitest.CA{istiod}, istiod))
	n.sh(n.documented(guide, "Install the chart") + fast + " --set server.cacertsSecret=cacerts")
	stop := deployExample(n).start(n)

	n.step("refuse values that would stop the servers")
	first := putTLSSecret(n, "mesh-ca")
	const pods = "kubectl -n chancery get pods -l app.kubernetes.io/name=chancery -o jsonpath={.items[*].metadata.uid}"
	before := n.sh(pods)
	n.fails(upgrade+" --set server.cacertsSecret=mesh-ca", "server.previousCacertsSecret")
	n.fails(upgrade+replace+".with=generate", "rotation.replace.root")
	if now := n.sh(pods); now != before {
		n.Fatalf("the refused upgrades replaced the pods %s with %s", before, now)
	}

	n.step("change to another Secret, with a pause")
	n.sh(n.documented(sourcesGuide, "Change to another Secret") + replace + ".root=" + pki.ID(istiod.Cert) +
		replace + ".with=" + pki.Fingerprint(first.Cert) + replace + ".reason=now" + replace + ".paused=true")
	backUpPaused(n)
	n.sh(upgrade + replace + ".paused=false")
	awaitRoot(n, first)
	n.await("admin status || true", "previous.issuer")

	n.step("renew the Secret as cert-manager does")
	before = n.sh(pods)
	renewed := putTLSSecret(n, "mesh-ca")
	n.await(showRoots, strings.TrimSpace(pkitest.PEM(renewed)))
	awaitRoot(n, renewed)
	if now := n.sh(pods); now != before {
		n.Fatalf("the renewal replaced the pods %s with %s", before, now)
	}

	n.step("start a rotation to a generated root, and roll it back")
	n.sh("ROOT=" + pki.ID(renewed.Cert) + "\n" + n.documented(sourcesGuide, "Start the rotation") +
		replace + ".paused=true,server.previousCacertsSecret=" +
		" --set server.config.keys.secrets.namespace=chancery-keys,server.config.keys.secrets.inCluster=true")
	backUpPaused(n)
	n.sh(upgrade + replace + ".rollback=true")
	const last = `admin rotate status -o json | jq -c '[.rotation, (.past[0] | .fromRoot, .reason, .outcome)]'`
	n.await(last, fmt.Sprintf(`[null,%q,"now","aborted"]`, pki.ID(renewed.Cert)))

	n.step("replace the root after a compromise")
	n.sh(upgrade + replace + ".paused=false" + replace + ".rollback=false" + replace + ".reason=compromised" +
		replace + ".deadline=2m")
	n.await(last, fmt.Sprintf(`[null,%q,"compromised","done"]`, pki.ID(renewed.Cert)))
	n.await("kubectl -n chancery-keys get secrets -o name | grep -c chancery-key-", "2")
	n.await("admin status || true", "is not in use")
	n.fails(upgrade+" --set server.config.keys=null", "server.config.previous.keys")

	n.step("remove the Secret")
	n.sh(n.documented(sourcesGuide, "Remove the old source"))
	n.sh("kubectl -n chancery delete secret cacerts mesh-ca")
	if roots := n.sh(showRoots); strings.Count(roots, "BEGIN") != 1 || roots+"\n" == pkitest.PEM(renewed) {
		n.Errorf("the roots are:\n%s", roots)
	}
	n.await(`{ admin status -o json || true; } | jq -c '[.complete, .findings // []]'`, "[true,[]]")
	n.sh("admin status")
	stop()
}

// backUpPaused waits for a paused rotation, and runs the backup Job during it.
func backUpPaused(n *node) {
	n.Helper()
	n.await("admin rotate status", "PAUSED")
	if out := n.sh(n.documented(recoveryGuide, "Back up now")); !strings.Contains(out, "and verified it") {
		n.Fatalf("the backup printed:\n%s", out)
	}
}

// awaitRoot waits until a rotation to a root is done.
func awaitRoot(n *node, root *pkitest.CA) {
	n.Helper()
	n.await(`admin rotate status -o json | jq -c '[.rotation, .past[0].toRoot, .past[0].outcome]'`,
		fmt.Sprintf(`[null,%q,"done"]`, pki.ID(root.Cert)))
	if got := n.sh(showRoots); got+"\n" != pkitest.PEM(root) {
		n.Fatalf("the roots are\n%s\nwant\n%s", got, pkitest.PEM(root))
	}
}

// putTLSSecret stores a new self-signed CA in cert-manager's layout.
func putTLSSecret(n *node, name string) *pkitest.CA {
	n.Helper()
	root := pkitest.New(n, "mesh", nil)
	putSecret(n, name, map[string]string{
		"tls.crt": pkitest.PEM(root), "tls.key": pkitest.KeyPEM(root.Key), "ca.crt": pkitest.PEM(root),
	})
	return root
}

// putSecret creates or replaces a Secret in the release's namespace.
func putSecret(n *node, name string, files map[string]string) {
	n.Helper()
	script := "kubectl -n chancery create secret generic " + name + " --dry-run=client -o yaml"
	for file, text := range files {
		script += fmt.Sprintf(" --from-file=%s=<(base64 -d <<<%s)", file, base64.StdEncoding.EncodeToString([]byte(text)))
	}
	n.sh(script + " | kubectl apply -f -")
}
