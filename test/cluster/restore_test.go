package cluster

import (
	"encoding/base64"
	"fmt"
	"strings"
)

const (
	recoveryGuide = "docs/operate/recovery.md"
	// adminRoots prints the roots as a cluster admin.
	adminRoots = "kubectl chancery authority show -o pem"
)

// backUp follows the guide on an installed cluster, and returns the files that the user keeps. roots.pem is only for
// comparison.
func backUp(n *node) map[string][]byte {
	n.step("back up")
	n.await(adminRoots, "CERTIFICATE")
	n.sh(n.documented(recoveryGuide, "Save the key and the values"))
	if out := n.sh(n.documented(recoveryGuide, "Back up now")); !strings.Contains(out, "and verified it") {
		n.Fatalf("the backup printed:\n%s", out)
	}
	n.sh("deploy/backup/copy.sh ~")
	// The alerts depend on this time.
	n.await("kubectl -n chancery get cronjob chancery-backup -o jsonpath={.status}", "lastSuccessfulTime")
	files := map[string][]byte{"roots.pem": []byte(n.sh(adminRoots))}
	for _, name := range []string{"state.key", "chancery-values.yaml", "backup.json.gz"} {
		data, err := base64.StdEncoding.DecodeString(n.sh("base64 -w0 ~/" + name))
		n.check(err)
		files[name] = data
	}
	return files
}

// restore follows the guide on a cluster without Chancery, after two attempts with bad files.
func restore(n *node, files map[string][]byte) {
	put := func(name string, data []byte) {
		n.Helper()
		n.sh(fmt.Sprintf("echo %s | base64 -d >~/%s", base64.StdEncoding.EncodeToString(data), name))
	}
	steps := n.documented(recoveryGuide, "Restore on Kubernetes")
	refused := func(script, message string) {
		n.Helper()
		n.fails(script, message)
		if out := n.sh(`kubectl get namespace chancery-state --ignore-not-found -o name
			kubectl -n chancery get statefulsets,persistentvolumeclaims -o name`); out != "" {
			n.Fatalf("the refused install created:\n%s", out)
		}
	}
	for name, data := range files {
		put(name, data)
	}

	n.step("refuse a wrong key and a damaged backup")
	n.sh("head -c 32 /dev/urandom | base64 >~/state.key")
	refused(steps, "it was created with sealing key ID")
	put("state.key", files["state.key"])
	n.sh(n.documented(recoveryGuide, "Replace a wrong sealing key"))
	backup := files["backup.json.gz"]
	put("backup.json.gz", backup[:len(backup)/2])
	refused(steps, "it is damaged")

	n.step("restore")
	put("backup.json.gz", backup)
	n.sh(steps)
	n.await(adminRoots, "CERTIFICATE")
	if got := n.sh(adminRoots); got != string(files["roots.pem"]) {
		n.Fatalf("the roots were\n%s\nand are\n%s", files["roots.pem"], got)
	}
	out := n.sh(n.documented(guide, "Give a pod its identity"))
	if !strings.Contains(out, "spiffe://cluster.local/ns/default/sa/default") {
		n.Errorf("the pod printed:\n%s", out)
	}
}
