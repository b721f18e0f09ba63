package cluster

import (
	"encoding/base64"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

const oneCAGuide = "docs/clusters/one-ca.md"

// testOneCA follows docs/clusters/one-ca.md. The servers run in east, and west gets only agents. All commands of the
// guide run on east's node, which has a kubectl context for each cluster.
func testOneCA(east, west *node) {
	steps := numberedBlocks(east, oneCAGuide, "Add a cluster")
	if len(steps) != 4 {
		east.Fatalf("%s has %d steps; want 4", oneCAGuide, len(steps))
	}
	addContexts(east, west)
	follow := func(script string) string {
		east.Helper()
		return east.sh("cd /root/work; export KUBECONFIG=/root/both.conf\n" + script)
	}
	follow(`echo "{image: '$IMAGE', mesh: {enabled: true, installCRDs: true,
		global: {clusters: [{name: Kubernetes, podRanges: [10.244.0.0/16]}, {name: west, podRanges: [10.245.0.0/16]}]},
		injection: {proxyImage: 'images.test/envoy:1'}}}" >common.yaml`)

	east.step("install the agents in west")
	follow(steps[0])
	if out := west.sh("kubectl get statefulsets,deployments -A -o name"); out != "" {
		west.Errorf("west runs more than agents:\n%s", out)
	}

	east.step("give the servers access to west")
	if issuer := follow(steps[1]); !strings.Contains(steps[2], `"`+issuer[strings.LastIndex(issuer, "\n")+1:]+`"`) {
		east.Fatalf("the guide's values lack the issuer that it printed:\n%s", issuer)
	}
	// The test plays the parts of the load balancer's controller and of the DNS.
	west.sh("echo 10.201.0.1 ca.example.org >>/etc/hosts")
	follow("cat >west.yaml <<'END'\n" + steps[2] + `END
		helm --kube-context east upgrade chancery deploy/helm/chancery -n chancery --reset-then-reuse-values \
			-f common.yaml -f west.yaml
		kubectl -n chancery patch service chancery-external --subresource status \
			-p '{"status": {"loadBalancer": {"ingress": [{"ip": "10.201.0.1"}]}}}'
		kubectl -n chancery rollout status statefulset/chancery`)

	east.step("an SVID in west")
	east.await("admin status --verbose", "west ready")
	follow(steps[3])
	const testID = "spiffe://cluster.local/ns/chancery/sa/default"
	if out := west.sh("kubectl -n chancery logs chancery-test"); !strings.Contains(out, testID) {
		west.Errorf("the pod of `helm test` did not get %s:\n%s", testID, out)
	}
	testRemoteInjection(east, west)
	east.await(`{ admin status -o json || true; } | jq -c '[.complete, .findings // []]'`, "[true,[]]")
}

// testRemoteInjection has the servers add proxies to two pods of west, and enforce a policy that only west has.
func testRemoteInjection(east, west *node) {
	east.step("injection in west")
	west.sh(`mkdir -m 777 /results
		kubectl create namespace demo; kubectl label namespace demo chancery.dev/inject=enabled
		kubectl apply -f test/cluster/testdata/web.yaml
		kubectl -n demo rollout status deployment/web
		kubectl apply -f test/cluster/testdata/client.yaml`)
	west.await("tail -1 /results/requests", "ok")
	west.await(`kubectl -n demo logs deployment/web -c chancery-proxy --tail 1 |
		jq -r '.downstream_peer_uri_san + " " + .downstream_local_uri_san'`, clientID+" "+webID)
	callAcross(east, west)
	west.sh(`kubectl apply -f - <<<'{"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy",
		"metadata": {"name": "nothing", "namespace": "demo"}, "spec": {}}'`)
	west.await("tail -1 /results/requests", "403")
}

// callAcross has a client in east call the Service web, which has a pod only in west.
func callAcross(east, west *node) {
	east.step("a global Service under one CA")
	west.sh("kubectl -n demo label service web istio.io/global=true")
	east.sh(`mkdir -m 777 /results
		kubectl create namespace demo; kubectl label namespace demo chancery.dev/inject=enabled
		sed 's/^  selector: {matchLabels/  replicas: 0\n&/' test/cluster/testdata/web.yaml | kubectl apply -f -
		kubectl apply -f test/cluster/testdata/client.yaml`)
	east.await("tail -1 /results/requests", "503")
	east.sh("kubectl -n demo label service web istio.io/global=true")
	east.await(`tail -1 /results/requests | sed 's/^ok$/succeeds/'`, "succeeds")
}

// addContexts writes /root/both.conf on east's node, with the contexts east and west.
func addContexts(east, west *node) {
	config := west.sh(`kubectl config view --minify --raw -o json | jq '{"apiVersion": "v1", "kind": "Config",
		clusters: [.clusters[0] | .name = "west" | .cluster.server = "https://10.201.0.2:6443"],
		users: [.users[0] | .name = "west"], contexts: [{name: "west", context: {cluster: "west", user: "west"}}]}'`)
	east.sh("base64 -d >/root/west.conf <<<" + base64.StdEncoding.EncodeToString([]byte(config)) + `
		(umask 077; KUBECONFIG=$KUBECONFIG:/root/west.conf kubectl config view --raw >/root/both.conf)
		kubectl --kubeconfig /root/both.conf config rename-context hub east`)
}

var indentedBlock = regexp.MustCompile("(?s)\n   ```[a-z]+(\n.*?\n)   ```")

// numberedBlocks returns the code blocks of the numbered list under a heading of a page.
func numberedBlocks(n *node, page, heading string) (blocks []string) {
	n.Helper()
	text, err := os.ReadFile(filepath.Join(n.source, page))
	n.check(err)
	_, section, _ := strings.Cut(string(text), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	for _, match := range indentedBlock.FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, strings.ReplaceAll(match[1], "\n   ", "\n")[1:])
	}
	return blocks
}
