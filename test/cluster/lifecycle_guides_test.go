package cluster

import (
	"os"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/internal/mishaps"
)

// The steps of TestLifecycle that follow a guide.

const (
	firstLifetime = 90 * time.Second // of SVIDs

	productionGuide = "docs/install/production.md"
	rotationGuide   = "docs/operate/rotation.md"
	revocationGuide = "docs/operate/revocation.md"
	migrationGuide  = "docs/operate/migration.md"

	oldDomain = "cluster.local"
	newDomain = "mesh.example"

	// inCheckout starts a script in the admin's checkout, which has the chart of the installed version.
	inCheckout = `cd /root/checkout
		chancery() { admin "$@"; }
		`
	setValues = inCheckout + "helm upgrade chancery deploy/helm/chancery -n chancery --reuse-values --wait "
)

// checkOut gives the admin the chart and the binary of a version.
func checkOut(n *node, chart, binary string) {
	n.sh(`mkdir -p /root/checkout/deploy/helm; cd /root/checkout/deploy/helm
		rm -rf chancery; cp -r ` + chart + ` chancery
		ln -sf ` + binary + " /usr/local/bin/kubectl-chancery")
}

// installLastRelease turns on the mesh, and otherwise shortens only the SVIDs' lifetime and the wait for the readers
// of published roots, which would add three minutes to each rotation.
func installLastRelease(n *node) {
	n.step("install the last release")
	n.sh(nameProxyImage)
	n.sh(mishaps.MountDisk)
	installRelease(n, "released",
		" --set 'mesh.enabled=true,mesh.installCRDs=true,mesh.config.egressNamespaces={demo}'"+
			" --set server.config.profile.defaultTTL="+firstLifetime.String()+",server.config.profile.maxTTL=2m"+
			" --set server.config.publishing.kubeletSync=1s,server.config.publishing.reread=1s")
	n.check(os.Symlink("released/image.tar", n.images+"/released.tar")) // for new nodes
	checkOut(n, "/images/released/chart", releasedBinary)
}

func upgradeRelease(n *node) {
	if os.Getenv("LIFECYCLE_UPGRADE") == "never" {
		n.Log("the installation stays on the release")
		return
	}
	n.sh("admin state export -o /root/before-upgrade.json")
	checkOut(n, "/src/deploy/helm/chancery", "/images/chancery-*/chancery")
	upgrade(n, 3, inCheckout+n.documented(guide, "Upgrade"))
}

// prepareForProduction follows the guide until only the alerts are missing, because the cluster has no Prometheus.
func prepareForProduction(n *node) {
	const advice = "echo missing $(" + viewer + "doctor -o json | jq -r '.advice[]' | " +
		"grep -owE 'no recovery key|no backup|not checked|one server|on node|a namespace|metrics|audit log')."
	n.sh(inCheckout + n.documented(productionGuide, "Create a recovery key"))
	n.sh(n.documented(recoveryGuide, "Back up now"))
	n.await(advice, "missing on node metrics audit log.")
	n.await("helm get notes chancery -n chancery | grep -c '^  - '", "3")

	n.sh(inCheckout + n.documented(productionGuide, "Production"))
	n.await(advice, "missing metrics.")
	n.await("helm get notes chancery -n chancery | grep -c '^  - '", "1")
	for _, namespace := range []string{"chancery", "chancery-state", "chancery-backups"} {
		n.fails("kubectl delete namespace --dry-run=server "+namespace, "can destroy")
	}
	n.await("kubectl -n chancery logs chancery-0 -c server | jq -r '.event // .msg'", "started")
	const inPod = "kubectl -n chancery exec chancery-0 -c server -- /chancery -c /etc/chancery/config/server.yaml "
	n.await(inPod+"status -o json | jq -c .installation.presence.replicas", `{"answering":3,"expected":3}`)
	n.await(inPod+"svid list", "demo/client-")
	n.fails("admin svid mint /ns/chancery-agents/sa/chancery-agent --write /root/minted", "nodeAgents")
}

func rotateAsInGuide(n *node) {
	before := n.sh(showRoots)
	for _, command := range []string{"rotate plan", "rotate start", "rotate status -w"} {
		n.sh(inCheckout + n.documentedWith(rotationGuide, "Run a rotation", command))
	}
	if strings.Contains(n.sh(showRoots), before) {
		n.Error("the old root is still trusted")
	}
	backUp(n)
	n.sh("admin rotate commit")
}

func revokeAsInGuide(n *node) {
	const (
		id   = "spiffe://" + oldDomain + "/ns/demo/sa/billing"
		call = "kubectl -n demo exec billing -c server -- judge once=http://web:8080"
	)
	follow := func(command string) {
		block := n.documentedWith(revocationGuide, "Revoke an identity", command)
		n.sh(inCheckout + strings.ReplaceAll(block, "spiffe://example.org/billing", id))
	}
	deployWave(n, "billing")
	follow("--dry-run")
	n.await(call, "ok once")
	follow("--reason")
	n.await(call, "failed once")
	follow("chancery restore")
	n.await(call, "ok once")
	n.sh("kubectl delete --wait=false -l wave=billing" + programs)
	backUp(n)
}

func migrateAsInGuide(n *node) {
	acceptDomains(n, oldDomain, newDomain)
	n.await("admin trust migrate plan --to "+newDomain, "Start it")
	n.sh(inCheckout + n.documentedWith(migrationGuide, "Move the identities", "migrate start"))
	out := n.sh(inCheckout + n.documentedWith(migrationGuide, "Move the identities", "migrate status -w"))
	if !strings.Contains(out, "--set trustDomain="+newDomain) {
		n.Errorf("the migration does not end with its clean-up:\n%s", out)
	}
	n.await("kubectl -n demo logs ledger -c chancery-proxy --tail 5", "spiffe://"+newDomain+"/ns/demo/sa/client")
}

// cleanUpMigration removes the old domain from the policies, the programs and the values, as the commands advise.
func cleanUpMigration(n *node) {
	expectReminders := func(want bool) {
		// doctor always warns, because the nodes' disks are in memory.
		out := n.sh("admin policy check --admin kubernetes://; admin doctor || (($? == 2))")
		for _, reminder := range []string{"former-domain", "config.other-domain"} {
			if strings.Contains(out, reminder) != want {
				n.Errorf("%s is expected: %t, got:\n%s", reminder, want, out)
			}
		}
	}
	expectReminders(true)
	n.sh("sed s/" + oldDomain + "/" + newDomain + "/g " + lifecycleData + "policies.yaml | kubectl apply -f -")
	acceptDomains(n, newDomain)
	n.sh(setValues + "--set trustDomain=" + newDomain)
	backUp(n)
	expectReminders(false)
}
