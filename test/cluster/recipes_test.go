package cluster

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	// copiedBackup is the newest backup on the machine outside the cluster, for which the first node stands in.
	copiedBackup = "/var/backups/chancery-cluster/backup.json.gz"
	// deleteServers makes all servers start again at once.
	deleteServers = "kubectl -n chancery delete pods -l app.kubernetes.io/name=chancery"
	// cronJob runs the scheduled command with only the environment that cron would give it.
	cronJob = `table=/etc/cron.d/chancery-backups
		env -i HOME=/root "$(grep ^PATH= $table)" sh -c "$(grep ' root ' $table | cut -d' ' -f7-)"`
	// findings prints the IDs of the findings, except the one that follows the loss of an issuance log.
	findings = `{ kubectl chancery status -o json || true; } |
		jq -c '[.complete, [.findings[].id | select(. != "crl.incomplete")]]'`
)

// TestDisasters pastes the manual's recipes, one after another, into the shell of one cluster. Each subtest starts from
// the state that the one before has left, but can also run alone.
func TestDisasters(t *testing.T) {
	if !process.Full() {
		t.Skip("takes many minutes; set CHANCERY_FULL=1")
	}
	n := startCluster(t, buildImages(t), 2)
	n.step("install")
	n.sh(n.documented(guide, "Install the chart") + " --set trustDomain=old.example,server.replicas=2" +
		",server.config.connections.drainDelay=1s" +
		",server.config.publishing.kubeletSync=1s,server.config.publishing.reread=1s")

	n.step("end a migration") // first, because a lost log or a restore delays it
	endMigration(n)

	n.step("schedule copies of the backups")
	l := deployExampleOn(n, n)
	scheduleCopies(n)

	recipe := func(name string, test func(*node, *load)) {
		n.run(name, func(n *node) {
			test(n, l)
			n.step("check the result")
			n.await(findings, "[true,[]]")
			l.awaitSuccess(n)
		})
	}
	recipe("etcd rollback", testEtcdRollback)
	recipe("etcd rollback and restart", testEtcdRollbackAndRestart)
	recipe("bundle key", testLostBundleKey)
	recipe("stolen server", testStolenNode)
	recipe("expired root", testExpiredRoot)
	recipe("deleted CA", testRestoreFromCopy)
	recipe("new CA", testNewCA)
}

// endMigration runs the command that the migration prints, which must be the manual's.
func endMigration(n *node) {
	n.await("admin trust migrate plan --to "+oldDomain, "Start it")
	out := n.sh("admin trust migrate start --now --to " + oldDomain + "; admin trust migrate status -w")
	printed := regexp.MustCompile(`helm upgrade (.*\\\n)*.*`).FindString(out)
	documented := strings.Replace(n.documentedWith(migrationGuide, "Clean up", "helm "), "mesh.example", oldDomain, 1)
	if strings.ReplaceAll(printed, "\n  ", "\n") != documented {
		n.Fatalf("the manual has\n%s\nand the migration ends with\n%s", documented, out)
	}
	n.paste(printed)
	n.await("helm get values chancery -n chancery -o json | jq -c '[.trustDomain, .server.replicas]'",
		`["`+oldDomain+`",2]`)
	awaitHealthy(n)
}

func scheduleCopies(n *node) {
	n.paste(n.documented(recoveryGuide, "Back up now"))
	n.sh("mkdir -p /etc/cron.d")
	n.paste(n.documented(recoveryGuide, "Copy the backups off the cluster"))
	n.sh("gzip -t <" + copiedBackup)
	const reader = "kubectl --kubeconfig /etc/chancery-backups.kubeconfig "
	n.fails(reader+"-n chancery get secret chancery-sealing-key", "Forbidden")
	n.fails(reader+"-n chancery-backups delete secret chancery-backup-latest", "Forbidden")
}

// backUpAndCopy runs the two jobs of each hour.
func backUpAndCopy(n *node) {
	n.Helper()
	before := n.sh("readlink " + copiedBackup)
	if out := n.paste(n.documented(recoveryGuide, "Back up now")); !strings.Contains(out, "and verified it") {
		n.Fatalf("the backup printed:\n%s", out)
	}
	if out := n.sh(cronJob); out != "" || n.sh("readlink "+copiedBackup) == before {
		n.Fatalf("the job made no copy, or cron would mail its output: %s", out)
	}
}

// revoke revokes an unused identity, and returns a check that the CA still refuses it.
func revoke(n *node, account string) (stillRevoked func()) {
	id := "spiffe://" + oldDomain + "/ns/demo/sa/" + account
	n.sh("admin revoke --wait 0s " + id + " || (($? == 2))") // after the loss of a log, it is incomplete
	return func() { n.await("admin revoke list || true", id) }
}

func testEtcdRollback(n *node, l *load) {
	defer l.start(n)()
	rollBack := n.snapshotEtcd()
	stillRevoked := revoke(n, "after-snapshot")
	rollBack()
	n.await("kubectl chancery status || true", "with the chart's restoreFrom")

	n.step("restore")
	n.paste(n.documented(recoveryGuide, "The store was rolled back"))
	stillRevoked()
	backUpAndCopy(n)
}

// testEtcdRollbackAndRestart loses the state that the servers had in memory, and the newest backup in the cluster.
func testEtcdRollbackAndRestart(n *node, l *load) {
	defer l.start(n)()
	n.paste(n.documented(recoveryGuide, "Save the key and the values"))
	rollBack := n.snapshotEtcd()
	stillRevoked := revoke(n, "only-in-copy")
	backUpAndCopy(n)
	rollBack()
	n.await(deleteServers, "deleted")
	n.await("kubectl -n chancery logs chancery-0 --all-containers || true", "rolled back or replaced")

	n.step("restore")
	n.sh("cp " + copiedBackup + " ~")
	n.paste(n.documented(recoveryGuide, "Restore on Kubernetes"))
	stillRevoked()
	backUpAndCopy(n)
}

func testLostBundleKey(n *node, l *load) {
	defer l.start(n)()
	pin := n.sh(showPin)
	earlier := n.sh("realpath " + copiedBackup)
	stillRevoked := revoke(n, "after-backup")
	n.changeState(func(_ *document.Document, state *document.DomainState, _ *keys.Sealer) {
		state.BundleKey.Key[20] ^= 1
	})
	n.sh(deleteServers) // which have the key in memory
	n.await("kubectl chancery status || true", "bundle-key.unusable")

	n.step("restore")
	n.paste("BACKUP=" + earlier + "\n" + n.documented(recoveryGuide, "The bundle key is lost"))
	stillRevoked()
	if n.sh(showPin) != pin {
		n.Error("the pin has changed")
	}
	backUpAndCopy(n)
}

func testStolenNode(n *node, l *load) {
	const onSecondNode = "kubectl -n chancery get pods -l app.kubernetes.io/name=chancery " +
		"--field-selector spec.nodeName=n2 -o jsonpath={.items[*].metadata.name}"
	defer l.start(n)()
	recoverWithTicket(n, func() string {
		stolen := n.sh(onSecondNode)
		n.on(2).powerOff()
		n.sh("kubectl delete node n2")
		return stolen
	})
	n.sh("kubectl -n chancery-backups delete secret chancery-backup-latest") // as the manual asks after a restore
	backUpAndCopy(n)
}

// testExpiredRoot moves the end of the root's validity, because the shortest root that a server creates outlasts the
// whole test.
func testExpiredRoot(n *node, l *load) {
	stillRevoked := revoke(n, "before-expiry")
	n.changeState(func(doc *document.Document, state *document.DomainState, sealer *keys.Sealer) {
		domain := pkitest.Must(trust.ParseDomain(oldDomain))
		lineage, _ := doc.LineageKey(domain)
		root := pkitest.Must(doc.Active(domain, document.KindRoot))
		key := pkitest.Must(root.OpenKey(n.Context(), lineage, sealer, nil))
		cert := *pkitest.Must(root.X509())
		cert.NotAfter = time.Now().Add(10 * time.Second)
		root.Certificate = string(trust.EncodeCertificates(pkitest.Sign(&cert, &cert, key.Public(), key)))
		state.Generation++
	})
	const named = "the CA's root expired at"
	n.await("kubectl chancery status || true", named)
	l.awaitError(n, "status 503")
	n.fails(n.documented(guide, "Upgrade"), named)
	n.sh(deleteServers) // as may happen before anyone notices
	n.await("kubectl -n chancery get pod chancery-0 -o jsonpath={.status.containerStatuses[0].started}", "true")

	n.step("replace it")
	n.paste(n.documented(recoveryGuide, "The root has expired"))
	stillRevoked()
	backUpAndCopy(n)
}

// testRestoreFromCopy deletes everything that the cluster has of the CA.
func testRestoreFromCopy(n *node, _ *load) {
	stillRevoked := revoke(n, "before-deletion")
	backUpAndCopy(n)
	n.paste(n.documented(recoveryGuide, "Save the key and the values"))
	roots := n.sh(adminRoots)
	n.sh(n.documented(guide, "Uninstall") + " --no-hooks") // the example's pods stay
	n.fails("kubectl delete namespace chancery", "#delete-the-ca")
	n.paste(n.documented(chartGuide, "Delete the CA"))
	n.fails(cronJob, "Unauthorized")

	n.step("restore")
	n.sh("cp " + copiedBackup + " ~")
	n.paste(n.documented(recoveryGuide, "Restore on Kubernetes"))
	n.await(adminRoots, roots)
	stillRevoked()
}

// testNewCA leaves the agent's files on the node, which have the pin of the deleted CA.
func testNewCA(n *node, l *load) {
	roots := n.sh(adminRoots)
	n.sh(n.documented(guide, "Uninstall") + " --no-hooks")
	n.paste(n.documented(chartGuide, "Delete the CA"))
	n.sh(n.documented(guide, "Install the chart") + " --set server.replicas=1")
	if n.sh(adminRoots) == roots {
		n.Error("the deleted CA is back")
	}
	n.sh("kubectl -n demo delete pods --all --grace-period 1")
	l.url = deployExampleOn(n, n).url
}
