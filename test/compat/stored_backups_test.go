package compat

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
)

// rowsInKubernetes covers the Secrets of an installation by the chart: the sealing key, the state with its shards of
// rows, a backup in several parts, and the annotations of a recovery.
func (u upgrade) rowsInKubernetes() {
	const (
		domain  = " --trust-domain " + parts.TrustDomain
		backup  = "bootstrap backup --sealing-key state.key --keep 1" + domain
		backups = "chancery-backups"
	)
	old := u.old
	now := u.now
	api := apiserver.Start(u, "")
	oldJob := old.inCluster(api)
	nowJob := now.inCluster(api)
	core := api.Client.CoreV1()
	for _, name := range []string{"chancery", backups} {
		namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}
		_, err := core.Namespaces().Create(u.Context(), namespace, metav1.CreateOptions{})
		check(u.T, err)
	}
	secret := func(namespace, name string) *corev1.Secret {
		u.Helper()
		s, err := core.Secrets(namespace).Get(u.Context(), name, metav1.GetOptions{})
		check(u.T, err)
		return s
	}
	oldJob.run("bootstrap prepare" + domain)
	old.write("state.key", string(secret("chancery", "chancery-sealing-key").Data["state.key"]))
	old.configureServer("server", "replica: chancery-0, "+storeIn(api, "chancery-state"), old.configureMethod())
	old.run("bootstrap init" + c)
	server := old.startServer()
	u.writeRows()
	for _, prefix := range []string{"a", "b", "c"} { // each fits in the backlog, and together they exceed one Secret
		old.fillRows(prefix, 75, 16)
	}
	want := old.entries(c)
	wantRoots := old.run(showRoots + c)
	oldJob.run(backup)
	old.stop(server)
	u.handOver(enrolledFiles...)
	u.handOverSecrets(api, "chancery/chancery-sealing-key", "chancery-state/chancery-state",
		"chancery-state/chancery-state-notes", "chancery-state/chancery-state-rows-*",
		backups+"/chancery-backup-latest", backups+"/chancery-backup-*-??????", backups+"/chancery-backup-*-01")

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

	now.contains("the check before an upgrade", nowJob.run("bootstrap prepare"+domain), "Keeping the existing CA")
	u.useRows(want)

	// The backup is restored into an empty namespace.
	const restored = " -c r/server.yaml"
	nowJob.run("bootstrap prepare --state-namespace restored --restore-from chancery-restore" + domain)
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

	// The value recoverFrom may stay set after the release's recovery, even if its Secret is deleted.
	if u.since(undoRelease) {
		const prepare = "bootstrap prepare --recover-from theft" + domain
		theft := &corev1.Secret{StringData: map[string]string{"since": "1h"}}
		theft.Name = "theft"
		_, err := core.Secrets("chancery").Create(u.Context(), theft, metav1.CreateOptions{})
		check(u.T, err)
		old.contains("the recovery", oldJob.run(prepare), "Recovered.")
		version := secret("chancery-state", "chancery-state").ResourceVersion
		now.contains("the next upgrade", nowJob.run(prepare), "Keeping the existing CA")
		check(u.T, core.Secrets("chancery").Delete(u.Context(), theft.Name, metav1.DeleteOptions{}))
		now.contains("an upgrade without the Secret", nowJob.run(prepare), "Keeping the existing CA")
		now.equal("the state's version", secret("chancery-state", "chancery-state").ResourceVersion, version)
	}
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
