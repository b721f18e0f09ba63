package platforms

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/internal/manual"
	"github.com/chancery-project/chancery/test/process"
)

// TestNamespacesAreProtected follows the admission policy through the life of a release, and of its successors.
func TestNamespacesAreProtected(t *testing.T) {
	process.SkipShort(t)
	t.Parallel()
	w := newWorld(t)
	program := process.Tool(t, "kubernetes/bin/helm")
	helm := func(args string) {
		t.Helper()
		_, err := run(program, append(strings.Fields(args), "--kubeconfig", w.AdminKubeconfig, "--qps=1000",
			"--burst-limit=1000")...)
		check(t, err)
	}
	tryDelete := func(namespace string) error {
		return w.Client.CoreV1().Namespaces().Delete(t.Context(), namespace,
			metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}})
	}
	protected := func(when string, namespaces ...string) {
		t.Helper()
		for _, namespace := range append(namespaces, "chancery-state", "chancery-backups") {
			process.Eventually(t, timeout, namespace+" is protected "+when, func() error {
				if err := tryDelete(namespace); err == nil || !strings.Contains(err.Error(), "#delete-the-ca") {
					return fmt.Errorf("its deletion returns %v", err)
				}
				return nil
			})
		}
		check(t, tryDelete("kube-node-lease"))
	}

	const uninstall = "uninstall chancery -n chancery --no-hooks"
	if process.Full() {
		w.upgrade(t, releasedChart(t))
		const policy = "ValidatingAdmissionPolicy/chancery-keep"
		if w.upgrade(t, chart, "--dry-run=server", "--set=protectNamespaces=false")[policy] != "" {
			t.Error("protectNamespaces=false has no effect")
		}
		if w.upgrade(t, chart, "--dry-run=server", "--set=protectNamespaces=null")[policy] == "" {
			t.Error("a key without a value turns the protection off")
		}
		w.upgrade(t, chart, "--reset-then-reuse-values")
		protected("after an upgrade", "chancery")
		helm("rollback chancery 1 -n chancery --no-hooks")
		protected("after a rollback", "chancery")
		w.upgrade(t, chart, "--reset-then-reuse-values")
		helm(uninstall)
	}
	w.upgrade(t, chart)
	helm(uninstall)
	protected("after an uninstall", "chancery")

	if process.Full() {
		withoutJob := t.TempDir() // no kubelet would run the hook chancery-prepare
		check(t, os.CopyFS(withoutJob, os.DirFS(chart)))
		check(t, os.Remove(filepath.Join(withoutJob, "templates/prepare.yaml")))
		for range 2 {
			helm("upgrade --install second " + withoutJob + " -n other --create-namespace --set=image=chancery")
			protected("by a release with another name", "other")
		}
		helm("uninstall second -n other --no-hooks")
	}

	// No controller would finish the deletion of a namespace.
	const kubectl = `kubectl() { "$KUBECTL" "$@" --wait=false; }` + "\n"
	block := manual.Commands(t, "install/helm.md", "Delete the CA")[0]
	recipe := exec.CommandContext(t.Context(), "sh", "-c", kubectl+block)
	recipe.Env = []string{"KUBECTL=" + process.Tool(t, "kubernetes/bin/kubectl"), "KUBECONFIG=" + w.AdminKubeconfig,
		"HOME=" + w.dir, "PATH=" + os.Getenv("PATH")}
	if out, err := recipe.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, name := range []string{"chancery", "chancery-state", "chancery-backups", "chancery-agents"} {
		namespace, err := w.Client.CoreV1().Namespaces().Get(t.Context(), name, metav1.GetOptions{})
		check(t, err)
		if namespace.DeletionTimestamp == nil {
			t.Errorf("the recipe has not deleted namespace %s", name)
		}
	}
}
