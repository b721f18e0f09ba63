package cluster

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// testPostQuantum moves injected proxies and the node agent to ML-DSA and back. The port is TCP, so every second request
// has a handshake of its own, and the others share one connection.
func testPostQuantum(n *node) {
	n.step("install")
	install := n.documented(injectionGuide, "Enable injection") + fast + " --set server.replicas=1"
	n.sh(`default=$(awk '/proxyImage:/ {print $2}' deploy/helm/chancery/values.yaml)
		ctr -n k8s.io images tag images.test/envoy:1 "docker.io/$default"
		mkdir -m 777 /results
		ln -sf /images/chancery-*/chancery /usr/local/bin/kubectl-chancery
		` + install + `
		kubectl create namespace demo
		kubectl label namespace demo chancery.dev/inject=enabled
		` + n.documented(injectionGuide, "Require mutual TLS") + `
		sed 's/name: http, port: 80/name: tcp, port: 80/' test/cluster/testdata/web.yaml | kubectl apply -f -
		kubectl -n demo rollout status deployment/web
		kubectl apply -f test/cluster/testdata/client.yaml`)
	awaitRequests(n)
	const (
		rotate = "kubectl chancery rotate "
		inject = "kubectl run test -l chancery.dev/inject=enabled --image $IMAGE --dry-run=server -o json"
	)
	finish := func(keyType string) {
		n.sh(rotate + "status -w")
		for _, id := range []string{clientID, webID} {
			n.await(`cat /var/lib/volumes/*/audit.jsonl | jq -r 'select(.spiffe_id == "`+id+`").key_type // empty' |
				tail -1`, keyType)
		}
		awaitRequests(n)
	}

	n.step("only the API server holds the gate")
	n.sh(install + " --set server.config.keys.svidType=mldsa65")
	n.await(rotate+"start --root --now || "+rotate+"status", "distribute")
	n.await(rotate+`status -o json | jq -c '[.rotation.gates[] | select(.passed | not) | [.name, (.waiting | length)]]'`,
		`[["verifiers",1]]`)
	status := n.sh(rotate + "status")
	if n.Log(status); !strings.Contains(status, "the Kubernetes API server") {
		n.Fatal("the gate does not name the API server")
	}
	n.await(inject, "chancery-proxy") // it ignores the new root in the webhook's CA bundle

	n.step("ML-DSA")
	n.sh(rotate + "override verifiers --because 'a test of the proxies'")
	finish("mldsa65")
	if goVersion := n.sh("kubectl version -o json | jq -r .serverVersion.goVersion"); goVersion < "go1.27" {
		n.await(inject, "failed calling webhook") // the gate was right
	}

	n.step("back to P-256")
	n.sh(install + " --set server.config.keys.svidType=p256")
	n.await(rotate+"start --root --now && echo started", "started")
	finish("p256")
	n.await(inject, "chancery-proxy")
	n.Log(n.sh("grep -c '^ok$' /results/requests"), "requests succeeded")
	if lost := n.sh("grep -v '^ok$' /results/requests | head -20 || true"); lost != "" {
		n.Errorf("requests were lost:\n%s", lost)
	}
}

func TestPostQuantumInjection(t *testing.T) {
	if !process.Full() {
		t.Skip("runs only with CHANCERY_FULL=1")
	}
	testPostQuantum(startCluster(t, buildImages(t), 1))
}
