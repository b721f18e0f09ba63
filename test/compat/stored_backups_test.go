package compat

import (
	"crypto/rand"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
)

const (
	domainFlag = " --trust-domain " + parts.TrustDomain
	backups    = "chancery-backups" // a namespace
)

// rowsInKubernetes covers the Secrets of an installation by the chart: the sealing key, the state with its shards of
// rows, and a backup in several parts.
func (u upgrade) rowsInKubernetes() {
	const backup = "bootstrap backup --sealing-key state.key --keep 1" + domainFlag
	old := u.old
	now := u.now
	api := u.installChart()
	oldJob := old.inCluster(api)
	nowJob := now.inCluster(api)
	core := api.Client.CoreV1()
	secret := func(namespace, name string) *corev1.Secret { return old.secret(api, namespace, name) }
	server := old.startServer()
	u.writeRows()
	var further []string
	if u.commit == rowsRelease || u.since(namedRelease) || !recording() { // the fixture takes 2 MB
		for _, prefix := range []string{"a", "b", "c"} { // each fits in the backlog, and together they exceed one Secret
			old.fillRowsWith(rand.Text, prefix, 75, 16)
		}
		further = []string{backups + "/chancery-backup-*-01"}
	}
	want := old.entries(c)
	wantRoots := old.run(showRoots + c)
	oldJob.run(backup)
	old.stop(server)
	u.handOverSecrets(api, append(further, "chancery/chancery-sealing-key", "chancery-state/chancery-state",
		"chancery-state/chancery-state-notes", "chancery-state/chancery-state-rows-*",
		backups+"/chancery-backup-latest", backups+"/chancery-backup-*-??????")...)
	u.handOver(enrolledFiles...)

	// The parts are copied as docs/reference/recovery.md describes.
	latest := secret(backups, "chancery-backup-latest")
	released := strings.Fields(latest.Annotations["chancery.dev/parts"])
	for i, name := range append([]string{latest.Name}, released...) {
		part := &corev1.Secret{Data: secret(backups, name).Data}
		part.Name = "chancery-restore"
		if i > 0 {
			part.Name += name[len(name)-3:]
		}
		_, err := core.Secrets("chancery").Create(u.Context(), part, metav1.CreateOptions{})
		check(u.T, err)
	}

	now.contains("the check before an upgrade", nowJob.run("bootstrap prepare"+domainFlag), "Keeping the existing CA")
	u.useRows(want)

	// The backup is restored into an empty namespace.
	const restored = " -c r/server.yaml"
	nowJob.run("bootstrap prepare --state-namespace restored --restore-from chancery-restore" + domainFlag)
	now.configureServer("r/server", "replica: chancery-1, "+storeIn(api, "restored"), "")
	now.run("bootstrap init" + restored)
	server = now.start("server", "r/server", "/readyz")
	now.hasEntries(restored, want)
	now.equal("the restored roots", now.run(showRoots+restored), wantRoots)
	now.stop(server)

	// The next backup replaces the release's, with all its parts.
	nowJob.run(backup)
	all, err := core.Secrets(backups).List(u.Context(), metav1.ListOptions{})
	check(u.T, err)
	for _, s := range all.Items {
		if strings.HasPrefix(s.Name, strings.TrimSuffix(released[0], "-01")) {
			u.Errorf("the release's backup %s was not pruned", s.Name)
		}
	}
}

// recoveryInKubernetes covers the annotations of a recovery. The value recoverFrom may stay set afterwards, even if its
// Secret is deleted.
func (u upgrade) recoveryInKubernetes() {
	const prepare = "bootstrap prepare --recover-from theft" + domainFlag
	old := u.old
	now := u.now
	api := u.installChart()
	secrets := api.Client.CoreV1().Secrets("chancery")
	theft := &corev1.Secret{StringData: map[string]string{"since": "1h"}}
	theft.Name = "theft"
	_, err := secrets.Create(u.Context(), theft, metav1.CreateOptions{})
	check(u.T, err)
	old.stop(old.startServer())
	old.contains("the recovery", old.inCluster(api).run(prepare), "Recovered.")
	old.copySealingKey(api)
	version := old.secret(api, "chancery-state", "chancery-state").ResourceVersion
	u.handOver()

	job := now.inCluster(api)
	now.contains("the next upgrade", job.run(prepare), "Keeping the existing CA")
	check(u.T, secrets.Delete(u.Context(), theft.Name, metav1.DeleteOptions{}))
	now.contains("an upgrade without the Secret", job.run(prepare), "Keeping the existing CA")
	now.equal("the state's version", now.secret(api, "chancery-state", "chancery-state").ResourceVersion, version)
}

// installChart has the release create a CA in a new cluster, as the chart's Jobs do.
func (u upgrade) installChart() *apiserver.Server {
	old := u.old
	api := apiserver.Start(u, "")
	for _, name := range []string{"chancery", backups} {
		namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}
		_, err := api.Client.CoreV1().Namespaces().Create(u.Context(), namespace, metav1.CreateOptions{})
		check(u.T, err)
	}
	old.inCluster(api).run("bootstrap prepare" + domainFlag)
	old.copySealingKey(api)
	old.configureServer("server", "replica: chancery-0, "+storeIn(api, "chancery-state"), old.configureMethod())
	old.run("bootstrap init" + c)
	return api
}

func (s site) copySealingKey(api *apiserver.Server) {
	s.write("state.key", string(s.secret(api, "chancery", "chancery-sealing-key").Data["state.key"]))
}

func (s site) secret(api *apiserver.Server, namespace, name string) *corev1.Secret {
	s.Helper()
	secret, err := api.Client.CoreV1().Secrets(namespace).Get(s.Context(), name, metav1.GetOptions{})
	check(s.T, err)
	return secret
}

// handOverSecrets is handOver for the Secrets of a cluster, as NAMESPACE/NAME.
func (u upgrade) handOverSecrets(api *apiserver.Server, patterns ...string) {
	u.Helper()
	all, err := api.Client.CoreV1().Secrets("").List(u.Context(), metav1.ListOptions{})
	check(u.T, err)
	var names []string
	for _, s := range all.Items {
		names = append(names, s.Namespace+"/"+s.Name)
	}
	u.checkCovered(names, patterns, nil)
}
