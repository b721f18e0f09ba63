package cluster

import (
	"encoding/base64"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	keysGuide = "docs/security/keys.md"

	// asPlugin starts a script whose commands the manual shows for hosts.
	asPlugin = `cd /root; chancery() { kubectl chancery "$@"; }` + "\n"
)

// testRepairs follows the manual's rarer recipes for Kubernetes under traffic, with three servers.
func testRepairs(n *node) {
	n.step("install")
	n.sh(n.documented(guide, "Install the chart") + fast + " --set server.replicas=3")
	stop := deployExample(n).start(n)
	n.sh(n.documented(recoveryGuide, "Save the key and the values"))

	n.step("put the sealing key back")
	n.loseSealingKey()
	n.sh(n.documented(recoveryGuide, "The sealing key is lost"))

	rotateSealingKey(n)
	moveToOfflineRoot(n)

	n.step("replace a server")
	const claim = "kubectl -n chancery get pvc data-chancery-1 -o jsonpath={.metadata.uid}"
	before := n.sh(claim)
	n.sh(n.documented(recoveryGuide, "Replace a server on Kubernetes"))
	n.await("kubectl -n chancery get statefulset chancery -o jsonpath={.status.readyReplicas}", "3")
	if n.sh(claim) == before {
		n.Error("the server still has its old volume")
	}
	n.await("admin status || true", "3 of 3 answered, 3 ready")
	stop()
}

func rotateSealingKey(n *node) {
	n.step("rotate the sealing key")
	const heading = "Rotate the sealing key"
	old := n.sh("cat ~/state.key")
	for _, step := range []string{"/dev/urandom", "tac ", "state reseal"} {
		n.await(adminRoots, "CERTIFICATE")
		n.sh(asPlugin + n.documentedWith(recoveryGuide, heading, step))
		n.sh(asPlugin + n.documentedWith(recoveryGuide, heading, "rollout restart"))
	}
	n.sh(n.documented(recoveryGuide, "Save the key and the values"))
	if keys := strings.Fields(n.sh("cat ~/state.key")); len(keys) != 1 || keys[0] == old {
		n.Errorf("the Secret has %d keys; want only the new one", len(keys))
	}
}

// moveToOfflineRoot signs the request outside the cluster, which never sees the root's key.
func moveToOfflineRoot(n *node) {
	n.step("move to an offline root")
	follow := func(command string) string { return n.documentedWith(keysGuide, "Offline root", command) }
	put := func(name string, data []byte) {
		n.sh("base64 -d >/root/" + name + " <<<" + base64.StdEncoding.EncodeToString(data))
	}
	root := pkitest.New(n, "offline", nil)
	put("root.pem", []byte(pkitest.PEM(root)))
	n.sh(asPlugin + follow("--new-root"))

	offline := n.TempDir()
	for name, text := range map[string]string{
		"root.pem": pkitest.PEM(root), "root.key": pkitest.KeyPEM(root.Key), "issuer.csr": n.sh("cat /root/issuer.csr"),
	} {
		n.check(os.WriteFile(filepath.Join(offline, name), []byte(text), 0o600))
	}
	sign := exec.Command("sh", "-ec", follow("openssl x509"))
	sign.Dir = offline
	if out, err := sign.CombinedOutput(); err != nil {
		n.Fatalf("signing the request: %v\n%s", err, out)
	}
	put("issuer.pem", pkitest.Must(os.ReadFile(filepath.Join(offline, "issuer.pem"))))
	n.sh(asPlugin + strings.ReplaceAll(follow("authority import"), " -c server.yaml", ""))
	awaitRoot(n, root)
}

// loseSealingKey deletes that Secret despite its protection.
func (n *node) loseSealingKey() {
	const secret = " -n chancery secret/chancery-sealing-key"
	n.fails("kubectl delete"+secret, "can destroy")
	n.sh("kubectl annotate" + secret + " chancery.dev/allow-deletion=true; kubectl delete" + secret)
}
