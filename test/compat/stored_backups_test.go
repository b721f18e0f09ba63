package compat

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
)

const (
	domainFlag = " --trust-domain " + parts.TrustDomain
	backups    = "chancery-backups" // a namespace
	backupJob  = "bootstrap backup --sealing-key state.key --keep 1" + domainFlag
	recoverJob = "bootstrap prepare --recover-from theft" + domainFlag
)

// rowsInKubernetes covers the Secrets of an installation by the chart: the sealing key, the state with its shards of
// rows, and a backup. That of 0.3.0 has several parts.
func (r recorder) rowsInKubernetes() {
	api := r.installChart()
	server := r.startServer()
	r.writeRows()
	r.inCluster(api).run(backupJob)
	r.stop(server)
	r.handOverSecrets(api, "chancery/chancery-sealing-key", "chancery-state/chancery-state",
		"chancery-state/chancery-state-notes", "chancery-state/chancery-state-rows-*",
		backups+"/chancery-backup-latest", backups+"/chancery-backup-*-??????")
	r.handOver(enrolledFiles...)
}

func (f fixture) rowsInKubernetes() {
	job := f.inCluster(f.api)
	core := f.api.Client.CoreV1()
	stored, err := core.Secrets(backups).List(f.Context(), metav1.ListOptions{})
	check(f.T, err)

	// The parts are copied as docs/operate/recovery.md describes.
	latest := f.secret(f.api, backups, "chancery-backup-latest")
	further := strings.Fields(latest.Annotations["chancery.dev/parts"])
	if f.release == "0.3.0" && len(further) == 0 {
		f.Error("the backup has only one part")
	}
	for i, name := range append([]string{latest.Name}, further...) {
		part := &corev1.Secret{Data: f.secret(f.api, backups, name).Data}
		part.Name = "chancery-restore"
		if i > 0 {
			part.Name += name[len(name)-3:]
		}
		_, err := core.Secrets("chancery").Create(f.Context(), part, metav1.CreateOptions{})
		check(f.T, err)
	}

	f.contains("the check before an upgrade", job.run("bootstrap prepare"+domainFlag), "Keeping the existing CA")
	f.useRows()

	// The backup is restored into an empty namespace.
	const restored = " -c r/server.yaml"
	job.run("bootstrap prepare --state-namespace restored --restore-from chancery-restore" + domainFlag)
	f.configureServer("r/server", "replica: chancery-1, "+storeIn(f.api, "restored"), "")
	f.run("bootstrap init" + restored)
	server := f.start("server", "r/server", "/readyz")
	f.awaitAnswers(restored, showRoots, listMachines, listRegistrations)
	f.stop(server)

	// The next backup replaces the release's, with all its parts.
	job.run(backupJob)
	for _, s := range stored.Items {
		if _, err := core.Secrets(backups).Get(f.Context(), s.Name, metav1.GetOptions{}); err == nil && s.Name != latest.Name {
			f.Errorf("the release's backup %s was not pruned", s.Name)
		}
	}
}

// recoveryInKubernetes covers the annotations of a recovery. The value recoverFrom may stay set afterwards, even if its
// Secret is deleted.
func (r recorder) recoveryInKubernetes() {
	api := r.installChart()
	theft := &corev1.Secret{StringData: map[string]string{"since": "1h"}}
	theft.Name = "theft"
	_, err := api.Client.CoreV1().Secrets("chancery").Create(r.Context(), theft, metav1.CreateOptions{})
	check(r.T, err)
	r.stop(r.startServer())
	r.contains("the recovery", r.inCluster(api).run(recoverJob), "Recovered.")
	r.copySealingKey(api)
	r.handOver()
}

func (f fixture) recoveryInKubernetes() {
	version := func() string { return f.secret(f.api, "chancery-state", "chancery-state").ResourceVersion }
	before := version()
	job := f.inCluster(f.api)
	f.contains("the next upgrade", job.run(recoverJob), "Keeping the existing CA")
	check(f.T, f.api.Client.CoreV1().Secrets("chancery").Delete(f.Context(), "theft", metav1.DeleteOptions{}))
	f.contains("an upgrade without the Secret", job.run(recoverJob), "Keeping the existing CA")
	f.equal("the state's version", version(), before)
	f.stop(f.resume(listReplicas)) // it makes a new log
}

// installChart has the release create a CA in a new cluster, as the chart's Jobs do.
func (r recorder) installChart() *apiserver.Server {
	api := apiserver.Start(r, "")
	createNamespace(r.T, api, "chancery")
	createNamespace(r.T, api, backups)
	r.inCluster(api).run("bootstrap prepare" + domainFlag)
	r.copySealingKey(api)
	r.configureServer("server", "replica: chancery-0, "+storeIn(api, "chancery-state"), r.configureMethod())
	r.run("bootstrap init" + c)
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
func (r recorder) handOverSecrets(api *apiserver.Server, patterns ...string) {
	r.Helper()
	all, err := api.Client.CoreV1().Secrets("").List(r.Context(), metav1.ListOptions{})
	check(r.T, err)
	var names []string
	for _, s := range all.Items {
		names = append(names, s.Namespace+"/"+s.Name)
	}
	r.checkCovered(names, patterns, nil)
}
