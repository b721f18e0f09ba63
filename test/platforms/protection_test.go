package platforms

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/internal/manual"
	"github.com/chancery-project/chancery/test/process"
)

const policy = "ValidatingAdmissionPolicy/chancery-keep"

func TestARenderedChartFollowsProtectNamespaces(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]bool{"true": true, "null": true, "false": false} {
		out, err := installation.Helm(t, "template", "chancery", chart, "-n", "chancery",
			"--set=image=chancery,protectNamespaces="+value).Output()
		check(t, err)
		if got := split(t, out)[policy] != ""; got != want {
			t.Errorf("protectNamespaces=%s: the policy is rendered: %v", value, got)
		}
	}
}

// TestNamespacesAreProtected follows the admission policy through the life of a release, and of its successors.
func TestNamespacesAreProtected(t *testing.T) {
	process.SkipShort(t)
	t.Parallel()
	k := newReleaseCluster(t)
	program := process.Tool(t, "kubernetes/bin/helm")
	helm := func(args string) {
		t.Helper()
		_, err := process.NewCommand(t, program, append(strings.Fields(args), "--kubeconfig", k.AdminKubeconfig,
			"--qps=1000", "--burst-limit=1000")...).Output()
		check(t, err)
	}
	tryDelete := func(namespace string) error {
		return k.Client.CoreV1().Namespaces().Delete(t.Context(), namespace,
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
	secrets := createSecrets(t, k)

	const uninstall = "uninstall chancery -n chancery --no-hooks"
	if process.Full() {
		k.upgrade(t, releasedChart(t))
		if k.upgrade(t, chart, "--dry-run=server", "--set=protectNamespaces=false")[policy] != "" {
			t.Error("protectNamespaces=false has no effect")
		}
		if k.upgrade(t, chart, "--dry-run=server", "--set=protectNamespaces=null")[policy] == "" {
			t.Error("a key without a value turns the protection off")
		}
		k.upgrade(t, chart, "--reset-then-reuse-values")
		protected("after an upgrade", "chancery")
		secrets.awaitProtected("chancery", "chancery-sealing-key")
		helm("rollback chancery 1 -n chancery --no-hooks")
		protected("after a rollback", "chancery")
		k.upgrade(t, chart, "--reset-then-reuse-values")
		helm(uninstall)
	}
	k.upgrade(t, chart)
	helm(uninstall)
	protected("after an uninstall", "chancery")
	secrets.checkProtection()
	secrets.followRecipes()

	if process.Full() {
		withoutJob := t.TempDir() // no kubelet would run the hook chancery-prepare
		check(t, os.CopyFS(withoutJob, os.DirFS(chart)))
		check(t, os.Remove(filepath.Join(withoutJob, "templates/prepare.yaml")))
		second := "upgrade --install second " + withoutJob + " -n other --create-namespace --set=image=chancery"
		for range 2 {
			helm(second)
			protected("by a release with another name", "other")
		}
		secrets.createNamespace("other-state", nil) // as that hook would
		helm(second + ",stateNamespace=other-state")
		for namespace, name := range map[string]string{"other": "chancery-sealing-key", "other-state": "chancery-state"} {
			secrets.create(namespace, name)
			secrets.awaitProtected(namespace, name)
		}
		helm("uninstall second -n other --no-hooks")
	}

	k.paste(t, "install/helm.md", "Delete the CA")
	for _, name := range []string{"chancery", "chancery-state", "chancery-backups", "chancery-agents"} {
		namespace, err := k.Client.CoreV1().Namespaces().Get(t.Context(), name, metav1.GetOptions{})
		check(t, err)
		if namespace.DeletionTimestamp == nil {
			t.Errorf("the recipe has not deleted namespace %s", name)
		}
	}
}

// paste runs the first block of a section of the manual.
func (k *releaseCluster) paste(t *testing.T, page, heading string) {
	t.Helper()
	// No controller would finish the deletion of a namespace.
	const kubectl = `kubectl() { [ "$1" != delete ] || set -- "$@" --wait=false; "$KUBECTL" "$@"; }` + "\n"
	recipe := exec.CommandContext(t.Context(), "sh", "-c", kubectl+manual.Commands(t, page, heading)[0])
	recipe.Env = []string{"KUBECTL=" + process.Tool(t, "kubernetes/bin/kubectl"), "KUBECONFIG=" + k.AdminKubeconfig,
		"HOME=" + k.Dir, "PATH=" + os.Getenv("PATH")}
	if out, err := recipe.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", heading, err, out)
	}
}
