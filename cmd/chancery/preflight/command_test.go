package preflight

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/chancery-project/chancery/deploy/preflight"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

const (
	passed  = preflight.Passed
	warning = preflight.Warning
	unknown = preflight.Unknown
	failed  = preflight.Failed

	mesh       = " --set mesh.enabled=true"
	sealingKey = "the sealing key"
)

// TestPreflight causes each finding on a real API server, and applies its fix. The steps build on each other.
func TestPreflight(t *testing.T) {
	process.SkipShort(t)
	api, err := apiserver.Launch(apiserver.Config{
		Dir: t.TempDir(), APIServer: process.Tool(t, "kube-apiserver"), Etcd: process.Tool(t, "etcd"),
		Args: []string{"--allow-privileged"},
		AuditPolicy: `
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- {level: None, users: ["system:apiserver"]}
- {level: RequestResponse, resources: [{resources: [secrets]}]}
- {level: Metadata}`,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(api.Stop)
	c := cluster{t, api, api.AdminKubeconfig}
	c.namespace("default", "")
	c.run("storage", testStorage)
	c.run("a good cluster", testGoodCluster)
	c.run("token keys", testTokenKeys)
	c.run("missing permissions", testPermissions)
	c.run("CA", testCA)
	c.run("releases", testReleases)
	c.run("Pod Security", testPodSecurity)
	c.run("CNI", testCNI)
	c.run("platforms", testPlatforms)
	c.run("nothing was changed", testOnlyReads)
}

func testStorage(c cluster) {
	class := func(name, body string) { c.put("storageclasses/"+name, "storage.k8s.io/v1", "StorageClass", body) }
	c.expect("", "storage", failed, "no default StorageClass")
	class("gp2", "provisioner: kubernetes.io/aws-ebs")
	c.expect("", "storage", failed, "--set server.storage.className=gp2")
	c.expect("--set server.storage.className=gp2", "storage", failed, "ebs.csi.aws.com")
	c.put("csidrivers/ebs.csi.aws.com", "storage.k8s.io/v1", "CSIDriver", "spec: {}")
	c.expect("--set server.storage.className=gp2", "storage", passed, "gp2")
	c.expect("--set server.storage.className=gp3", "storage", failed, "gp3 does not exist")

	c.put("persistentvolumes/one", "v1", "PersistentVolume",
		"spec: {capacity: {storage: 10Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /one}}")
	c.expect("", "storage", failed, "1 of the 3")
	c.expect("--set server.replicas=1", "storage", passed, "")
	c.expect("--set server.replicas=1,server.storage.size=11Gi", "storage", failed, "0 of the 1")

	c.namespace("failed", "")
	c.put("namespaces/failed/persistentvolumeclaims/data-chancery-0", "v1", "PersistentVolumeClaim",
		"spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}")
	c.expect("-n failed --set server.storage.className=gp2", "storage", failed, "delete persistentvolumeclaim")
	class("fast",
		`{provisioner: a.test/b, metadata: {annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}`)
	c.expect("-n failed", "storage", passed, "fast")
}

func testGoodCluster(c cluster) {
	endpoints := func(port int) {
		c.put("namespaces/default/endpointslices/kubernetes", "discovery.k8s.io/v1", "EndpointSlice",
			fmt.Sprintf("{addressType: IPv4, endpoints: [], ports: [{port: %d}]}", port))
	}
	c.expect("", "nodes", warning, "server.nodeSelector")
	c.put("nodes/a", "v1", "Node",
		"metadata: {labels: {kubernetes.io/os: linux, eks.amazonaws.com/compute-type: fargate}}")
	c.expect("", "nodes", warning, "agent.enabled=false")
	c.put("nodes/b", "v1", "Node", "metadata: {labels: {kubernetes.io/os: linux}}")
	c.expect("--set agent.enabled=false", "nodes", passed, "select dedicated nodes")
	c.expect("", "network-policy", unknown, "port is unknown")
	endpoints(16443)
	c.expect("", "network-policy", warning, "networkPolicy.egressPorts={443,6443,8443,16443}")
	c.expect("--set networkPolicy.egressPorts={16443}", "network-policy", passed, "")
	endpoints(6443)
	for _, want := range []struct {
		args, text string
		code       int
	}{
		{"", "No problems found", 0},
		{"-o json" + mesh, `"passed": true`, 0},
		{"--set server.nodeSelector.a=b", "fix: change server.nodeSelector", 2},
		{"--set server.storage.className=x -o json", `"passed": false`, 3},
		{"--context other", `"other"`, 1},
		{"--kube-context other", `"other"`, 1},
		{"--set server.storageClass=fast", `no value "server.storageClass"`, 1},
	} {
		if out, code := c.execute(want.args); code != want.code || !strings.Contains(out, want.text) {
			c.Errorf("%s: want code %d and %q, got %d:\n%s", want.args, want.code, want.text, code, out)
		}
	}
	if out, code := c.answering("/api", http.StatusUnauthorized, "").execute(""); code != 1 {
		c.Errorf("with refused credentials, the exit code is %d:\n%s", code, out)
	}
}

func testTokenKeys(c cluster) {
	const never = "--set cluster.tokenReview=never"
	c.expect(never, "token-keys", passed, "publishes the key")
	c.expect("--set cluster.issuer=https://other.test", "token-keys", failed, apiserver.Issuer)
	eks := c.answering("/openid/v1/jwks", http.StatusOK,
		`{"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "other", "x": "`+strings.Repeat("Q", 43)+`"}]}`)
	eks.expect(never, "token-keys", failed, "--set cluster.tokenReview=fallback")
	eks.expect("", "token-keys", passed, "TokenReviews")
	c.answering("/openid/v1/jwks", http.StatusInternalServerError, "").expect(never, "token-keys", unknown, "")
}

func testPermissions(c cluster) {
	token, err := c.api.RequestToken(c.Context(), "default", "default", authenticationv1.TokenRequestSpec{})
	c.check(err)
	c.kubeconfig = filepath.Join(c.TempDir(), "kubeconfig")
	c.check(c.api.WriteKubeconfig(c.kubeconfig, &clientcmdapi.AuthInfo{Token: token}))
	const all = mesh + ",mesh.installCRDs=true,linkerd.enabled=true,linkerd.config.extendedTargets=true"
	c.expect(all, "permissions", failed, "clusterroles")
	const checks = "platform nodes storage token-keys pod-security release in-use crds linkerd ca network-policy cni"
	for check := range strings.FieldsSeq(checks) {
		c.expect(all, check, unknown, "a user with that permission")
	}
}

func testCA(c cluster) {
	const in = "-n ca --set stateNamespace=ca-state"
	secret := func(path, body string) { c.put("namespaces/"+path, "v1", "Secret", body) }
	c.namespace("ca", "")
	c.namespace("ca-state", "")
	c.expect(in, "ca", passed, "creates one")
	c.expect(in, "config", passed, "valid")
	c.expect(in+",server.config.profile.defaultTtl=12h", "config", failed, "profile.defaultTtl")
	c.expect(in+",restoreFrom=backup", "ca", failed, "ca/backup, which does not exist")
	c.expect(in+",server.cacertsSecret=mine", "ca", failed, "ca/mine, which does not exist")

	const istio = in + ",istio.enabled=true"
	c.expect(istio, "release", failed, "kubectl create namespace istio-system")
	c.namespace("istio-system", "")
	secret("istio-system/secrets/istio-ca-secret", "{}")
	c.expect(istio, "ca", warning, "server.cacertsSecret=cacerts")
	secret("ca/secrets/cacerts", "{}")
	c.expect(istio+",server.cacertsSecret=cacerts", "ca", passed, "")

	public, private, err := ed25519.GenerateKey(nil)
	c.check(err)
	root := &x509.Certificate{URIs: []*url.URL{{Scheme: "spiffe", Host: "old.test"}}}
	der, err := x509.CreateCertificate(rand.Reader, root, root, public, private)
	c.check(err)
	c.put("namespaces/ca/configmaps/chancery-roots", "v1", "ConfigMap",
		fmt.Sprintf("data: {roots.pem: %q}", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
	c.expect(in, "ca", failed, "shows that there was one")
	secret("ca-state/secrets/chancery-state", "data: {document: AAAA}")
	c.expect(in, "ca", failed, "chancery-sealing-key, which is missing")
	key := base64.StdEncoding.EncodeToString([]byte(sealingKey))
	secret("ca/secrets/chancery-sealing-key", // as kubectl apply leaves it
		fmt.Sprintf("{data: {state.key: %s}, metadata: {annotations: {copy: %[1]s}}}", key))
	c.expect(in, "ca", warning, "--set trustDomain=old.test")
	c.expect(in+",trustDomain=old.test", "ca", passed, "is kept")
}

// testReleases compares the predictions with Helm, and reinstalls over what another release has kept.
func testReleases(c cluster) {
	// No server runs here, so the API server must get no webhook to call.
	const values = " -n ca" + mesh + ",mesh.installCRDs=true,stateNamespace=ca-state" +
		",mesh.injection.enabled=false,policy.webhook=false"
	const install = " CHART --no-hooks --set image=x" + values
	c.crd("externalservices", "kuma.io", "ExternalService")
	c.crd("serviceentries", "networking.istio.io", "ServiceEntry") // an admin added it beside an earlier chart
	c.namespace("taken", "")
	for _, conflict := range []struct{ value, check, fix string }{
		{",kuma.installCRDs=true", "crds", "--set kuma.installCRDs=false"},
		{",backup.namespace=taken", "release", "--set backup.createNamespace=false"},
	} {
		c.expect(values+conflict.value, conflict.check, failed, conflict.fix)
		c.expect(values+conflict.value+" "+conflict.fix, conflict.check, passed, "")
	}
	if !process.Full() {
		return
	}

	err := c.helm("install first" + install + ",kuma.installCRDs=true")
	if err == nil || !strings.Contains(err.Error(), "invalid ownership") {
		c.Errorf("Helm did not refuse the CRD: %v", err)
	}

	c.check(c.helm("install first" + install))
	c.expect("--release first"+values, "release", passed, "would be upgraded")
	c.expect("--release first"+values+",server.storage.size=1Gi", "storage", failed, "server.storage.size=10Gi")
	c.expect(values, "release", failed, "--release first -n ca")
	c.check(c.helm("uninstall first -n ca --no-hooks"))
	c.expect(values, "release", passed, "")
	c.expect(values, "crds", passed, "")
	c.check(c.helm("install chancery" + install))
}

func testPodSecurity(c cluster) {
	const in = "--set agent.namespace=agents,agent.createNamespace=false"
	c.expect(in, "pod-security", unknown, "does not exist")
	c.namespace("agents", "labels: {pod-security.kubernetes.io/enforce: baseline, chancery.dev/inject: enabled}")
	c.expect(in, "pod-security", failed, "namespace agents pod-security.kubernetes.io/enforce=privileged")
	const injected = "--set agent.namespace=new" + mesh
	c.expect(injected+",mesh.injection.capture=pod", "pod-security", warning, "--set mesh.injection.capture=node")
	c.expect(injected, "pod-security", passed, "")
	c.namespace("agents", "labels: {pod-security.kubernetes.io/enforce: privileged}")
	c.expect(in+mesh, "pod-security", passed, "")
}

func testCNI(c cluster) {
	cilium := func(data string) {
		c.put("namespaces/kube-system/configmaps/cilium-config", "v1", "ConfigMap", "data: {"+data+"}")
	}
	for _, on := range []string{`kube-proxy-replacement: "true"`, `bpf-lb-sock: "true"`} {
		cilium(on)
		c.expect(mesh, "cni", failed, "socketLB.hostNamespaceOnly=true")
		c.expect("", "cni", preflight.Skipped, "")
		cilium(on + `, bpf-lb-sock-hostns-only: "true"`)
		c.expect(mesh, "cni", passed, "")
	}
	felix := func(spec string) {
		c.put("felixconfigurations/default", "crd.projectcalico.org/v1", "FelixConfiguration", "spec: {"+spec+"}")
	}
	c.crd("felixconfigurations", "crd.projectcalico.org", "FelixConfiguration")
	felix("bpfEnabled: true")
	c.expect(mesh, "cni", failed, "bpfConnectTimeLoadBalancing")
	felix("bpfEnabled: true, bpfConnectTimeLoadBalancing: Disabled")
	c.expect(mesh, "cni", passed, "")
}

func testPlatforms(c cluster) {
	chart := "-f " + filepath.Join(process.Root(c), "deploy/helm/chancery/values-")
	c.answering("/version", http.StatusOK, `{"gitVersion": "v1.29.9-eks-1"}`).expect("", "version", failed, "1.30")
	c.answering("/version", http.StatusOK, `{"gitVersion": "v1.30.0-gke.1"}`).expect("", "version", passed, "")
	k0s := c.answering("/api/v1/nodes", http.StatusOK, `{"items": [{
		"metadata": {"labels": {"kubernetes.io/os": "linux"}},
		"status": {"nodeInfo": {"kubeletVersion": "v1.34.1+k0s"}}}]}`)
	k0s.expect("", "nodes", warning, "--set agent.kubeletDir=/var/lib/k0s/kubelet")
	k0s.expect("--set agent.kubeletDir=/var/lib/k0s/kubelet", "nodes", passed, "")

	c.expect(chart+"openshift.yaml", "platform", failed, "--set openshift=auto")
	c.crd("securitycontextconstraints", "security.openshift.io", "SecurityContextConstraints")
	c.expect("--set openshift=false", "platform", failed, "values-openshift.yaml")
	c.expect(chart+"openshift.yaml", "platform", passed, "")

	c.deny("[denied by autogke-disallow-privilege]")
	c.expect("", "platform", failed, "values-autopilot.yaml")
	c.expect(chart+"autopilot.yaml", "platform", passed, "")
	c.expect("--set agent.namespace=new", "pod-security", failed, "agent.createNamespace=false")
	c.deny("no host paths")
	c.expect("", "platform", warning, "no host paths")
}

// testOnlyReads examines every request that the command has made in the steps before.
func testOnlyReads(c cluster) {
	log, err := os.ReadFile(c.api.AuditFile)
	c.check(err)
	seen := map[string]bool{}
	for line := range bytes.Lines(log) {
		var event struct{ UserAgent, Verb, RequestURI string }
		if json.Unmarshal(line, &event) != nil || event.UserAgent != "chancery" { // the last line may be incomplete
			continue
		}
		path, query, _ := strings.Cut(event.RequestURI, "?")
		switch {
		case event.Verb == "get" || event.Verb == "list":
			seen["read"] = true
		case strings.Contains(query, "dryRun=All"):
			seen["dry run"] = true
		case strings.HasSuffix(path, "/selfsubjectaccessreviews"), strings.HasSuffix(path, "/default/token"):
			seen[filepath.Base(path)] = true
		default:
			c.Errorf("the command made the request %s %s", event.Verb, event.RequestURI)
		}
		if strings.HasSuffix(path, "/chancery-sealing-key") && bytes.Contains(line, []byte(`"responseObject"`)) {
			seen["key"] = true
		}
		if bytes.Contains(line, []byte(base64.StdEncoding.EncodeToString([]byte(sealingKey)))) {
			c.Errorf("the command received the sealing key: %s", line)
		}
	}
	if len(seen) != 5 {
		c.Errorf("the audit log shows only %v", seen)
	}
}
