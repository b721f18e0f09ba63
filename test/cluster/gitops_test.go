package cluster

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// TestGitOps passes one CA from kubectl to Helm 3, and on to a release with another name.
func TestGitOps(t *testing.T) {
	if !process.Full() {
		t.Skip("set CHANCERY_FULL=1")
	}
	const (
		page   = "docs/install/gitops.md"
		helm3  = "/images/helm3"
		values = " --set server.replicas=1,server.config.connections.drainDelay=1s" +
			",mesh.enabled=true,mesh.installCRDs=true"
	)
	program := process.Tool(t, "helm3/bin/helm")
	images := buildImages(t)
	if out, err := exec.Command("cp", program, filepath.Join(images, "helm3")).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	n := startCluster(t, images, 1)
	withValues := func(heading string) string {
		return strings.Replace(n.documented(page, heading), "image=$IMAGE", "image=$IMAGE"+values, 1)
	}

	n.step("apply the rendered chart twice")
	apply := withValues("Apply the rendered chart")
	n.sh(apply)
	n.sh(apply)
	n.await(showRoots, "CERTIFICATE")
	roots := n.sh(showRoots)
	sameCA := func() {
		n.Helper()
		if got := n.sh(showRoots); got != roots {
			n.Fatalf("the roots were\n%s\nand are\n%s", roots, got)
		}
	}

	n.step("apply a new image")
	n.sh("ctr -n k8s.io images tag $IMAGE images.test/chancery:2; IMAGE=images.test/chancery:2\n" + apply + `
		kubectl -n chancery wait --for=condition=complete --timeout=3m job -l app.kubernetes.io/name=chancery-prepare
		kubectl -n chancery-agents rollout status daemonset/chancery-agent`)
	n.await("kubectl -n chancery get pod chancery-0 -o jsonpath={.spec.containers[0].image}", "chancery:2")
	sameCA()
	if out := n.sh(n.documented(guide, "Give a pod its identity")); !strings.Contains(out, "/ns/default/sa/default") {
		n.Errorf("the pod printed:\n%s", out)
	}

	n.step("prune and uninstall")
	n.fails(`kubectl create configmap only --dry-run=client -o yaml |
		kubectl apply -f - --prune --all --prune-allowlist core/v1/Namespace`, "can destroy Chancery's CA")
	n.sh("kubectl create namespace empty; kubectl delete namespace empty --wait=false")
	n.sh(withValues("Uninstall"))

	n.step("install and upgrade with Helm 3")
	install := " deploy/helm/chancery -n chancery --wait --set image=$IMAGE" + values
	n.sh("kubectl delete validatingadmissionpolicybinding,validatingadmissionpolicy chancery-keep")
	n.await("kubectl delete namespace chancery-agents", "deleted") // so that this release owns one that it keeps
	n.sh(helm3 + " install first" + install)
	n.sh(helm3 + " upgrade first" + install + ",backup.keep=3")
	sameCA()
	helmTest(n, helm3, "first")
	n.sh(helm3 + " uninstall first -n chancery --cascade foreground --wait")

	n.step("reinstall under another name")
	n.sh("kubectl chancery preflight --release second" + values)
	n.sh("helm install second" + install)
	sameCA()
	helmTest(n, "helm", "second")

	n.step("helm test fails without a working agent")
	n.sh(`kubectl -n chancery-agents delete daemonset chancery-agent --cascade=foreground`)
	n.fails("helm test second -n chancery --timeout 20s", "chancery-test")
}
