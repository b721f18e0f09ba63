package cluster

import "strings"

const (
	guide      = "docs/start/install-kubernetes.md"
	chartGuide = "docs/install/helm.md"
	showRoots  = "admin authority show -o pem"
)

// testReinstall follows the install guide with default values, and checks that no step loses or replaces the CA.
func testReinstall(n *node) {
	install := n.documented(guide, "Install the chart")
	n.fails(install+" --set server.replica=1", "replica")
	n.await("kubectl chancery preflight", "No problems found") // once the default service account exists
	n.fails("kubectl chancery preflight --set server.storage.className=fast", "StorageClass fast does not exist")

	n.step("install the plain manifests")
	n.sh(`cp -r deploy/kubernetes /tmp/plain; cd /tmp/plain
		sed -i "s|image: chancery|image: $IMAGE|" server.yaml init/job.yaml
		sed -i "s|drainDelay: 10s|drainDelay: 1s|; /For kubectl chancery/{n;:a;s/# //;n;ba}" config.yaml
		kubectl apply -f namespaces.yaml -f rbac.yaml -f config.yaml -f claim.yaml -f network.yaml
		head -c 32 /dev/urandom | base64 >/tmp/state.key
		kubectl -n chancery create secret generic chancery-sealing-key --from-file=/tmp/state.key
		kubectl apply -f init
		kubectl -n chancery wait --for=condition=complete --timeout=3m job/chancery-init
		kubectl delete -f init
		kubectl apply -f admin -f publishing -f .
		kubectl -n chancery rollout status statefulset/chancery`)
	n.await(showRoots, "CERTIFICATE") // once the roots are published
	roots := n.sh(showRoots)
	sameCA := func() {
		n.Helper()
		published := n.sh(`kubectl get configmap chancery-roots -o jsonpath='{.data.roots\.pem}'`)
		if got := n.sh(showRoots); got != roots || published != roots {
			n.Fatalf("roots were\n%s\nand are\n%s\npublished as\n%s", roots, got, published)
		}
	}

	n.step("adopt them")
	n.sh(n.documented(chartGuide, "Adopt the plain manifests"))
	sameCA()
	n.fails(n.documented(guide, "Upgrade")+" --set trustDomain=other.test", "the existing CA is for trust domain cluster.local")

	n.step("uninstall, and reinstall without the key or the state")
	n.sh("cd /root; " + n.documented(guide, "Back up the sealing key") + "; cmp state.key /tmp/state.key")
	n.sh(n.documented(guide, "Uninstall"))
	n.loseSealingKey()
	n.fails("kubectl chancery preflight", "chancery-sealing-key, which is missing")
	n.fails(install, "its sealing key is missing")
	n.sh("kubectl -n chancery create secret generic chancery-sealing-key --from-file=/root/state.key")
	n.fails(install+" --set stateNamespace=elsewhere", "shows that there was one")

	n.step("reinstall")
	n.sh(install + " --set stateNamespace=chancery-state") // Helm keeps the values of the failed install
	sameCA()
	n.sh("kubectl chancery status") // as a cluster admin
	helmTest(n, "helm", "chancery")
	if out := n.sh(n.documented(guide, "Give a pod its identity")); !strings.Contains(out, "spiffe://cluster.local/ns/default/sa/default") {
		n.Errorf("the pod printed:\n%s", out)
	}
	n.sh("kubectl -n chancery-agents exec daemonset/chancery-agent -c agent -- /chancery doctor -c /etc/chancery/config/agent.yaml")

	n.step("rotate with pod churn")
	testChurn(n)
	roots = n.sh(showRoots)

	n.step("delete the CA")
	n.sh(n.documented(guide, "Uninstall"))
	n.sh(n.documented(chartGuide, "Delete the CA"))
	n.sh(install + " --set server.replicas=1,agent.enabled=false")
	n.await(showRoots, "CERTIFICATE")
	if n.sh(showRoots) == roots {
		n.Error("the deleted CA is back")
	}
	helmTest(n, "helm", "chancery") // with a sidecar agent
}

// helmTest runs the chart's test, in a namespace that enforces the Pod Security level restricted.
func helmTest(n *node, helm, release string) {
	n.Helper()
	out := n.sh(`kubectl label --overwrite namespace chancery pod-security.kubernetes.io/enforce=restricted
		` + helm + " test " + release + " -n chancery --logs")
	if !strings.Contains(out, "spiffe://cluster.local/ns/chancery/sa/default") {
		n.Errorf("helm test printed:\n%s", out)
	}
}

// testChurn rotates the root with default lifetimes while pods take their keys and are deleted. It times out if a gate waits for one.
func testChurn(n *node) {
	n.Log(n.sh(`churn() {
			kubectl run churn --image $IMAGE --restart Never --override-type strategic --overrides '{"spec": {
				"volumes": [{"name": "s", "csi": {"driver": "csi.chancery.dev", "readOnly": true}}],
				"containers": [{"name": "churn", "volumeMounts": [{"name": "s", "mountPath": "/run/chancery"}]}]}}' -- svid watch -o pem
			until kubectl logs churn 2>&1 | grep -c 'PRIVATE KEY'; do sleep 1; done
			kubectl delete pod churn
		} >/dev/null
		churn
		admin rotate start --root --now
		until admin rotate status -o json | jq -e '.past[0].outcome == "done"' >/dev/null; do churn; done
		admin rotate status`))
}
