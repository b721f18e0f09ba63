//go:build !noclientset

package agent_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	secretv3 "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/nodetest"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const spiffeIDs = "/apis/spire.spiffe.io/v1alpha1/clusterspiffeids/"

// apply creates or changes an object, given in YAML.
func (s *nodeSite) apply(path, object string) {
	s.Helper()
	process.Eventually(s, process.Timeout, "applied "+path, func() error {
		return s.API.Client.RESTClient().Patch(types.ApplyPatchType).AbsPath(path).Param("fieldManager", "test").
			Body([]byte(object)).Do(s.Context()).Error()
	})
}

// spiffeID applies a ClusterSPIFFEID.
func (s *nodeSite) spiffeID(name, class, path, more string) {
	s.Helper()
	s.apply(spiffeIDs+name, fmt.Sprintf(`{apiVersion: spire.spiffe.io/v1alpha1, kind: ClusterSPIFFEID,
  metadata: {name: %s}, spec: {className: %s, spiffeIDTemplate: 'spiffe://{{ .TrustDomain }}%s', %s}}`,
		name, class, path, more))
}

func (s *nodeSite) svids(p *corev1.Pod) ([]*x509svid.SVID, error) {
	s.Caller.Store(string(p.UID))
	ctx, cancel := context.WithTimeout(s.Context(), 30*time.Second)
	defer cancel()
	return workloadapi.FetchX509SVIDs(ctx, workloadapi.WithAddr("unix://"+s.Dir+"/s/a.sock"))
}

func describeSVIDs(all []*x509svid.SVID) string {
	var lines []string
	for _, x := range all {
		lines = append(lines, fmt.Sprintf("%s(%s)%s", x.ID.Path(), x.Hint, x.Certificates[0].DNSNames))
	}
	return strings.Join(lines, " ")
}

// awaitSVIDs waits until a pod's SVIDs are as describeSVIDs would write them.
func (s *nodeSite) awaitSVIDs(p *corev1.Pod, want string) (all []*x509svid.SVID) {
	s.Helper()
	process.Eventually(s, process.Timeout, p.Name+" has "+want, func() (err error) {
		if all, err = s.svids(p); err == nil && describeSVIDs(all) != want {
			err = errors.New(describeSVIDs(all))
		}
		return err
	})
	return all
}

func (s *nodeSite) awaitText(want string, read func() ([]byte, error)) {
	s.Helper()
	process.Eventually(s, process.Timeout, want, func() error {
		if got, err := read(); !strings.Contains(string(got), want) {
			return fmt.Errorf("got %s, %v", got, err)
		}
		return nil
	})
}

func (s *nodeSite) awaitStatus(name, want string) {
	s.Helper()
	s.awaitText(want, func() ([]byte, error) {
		return s.API.Client.RESTClient().Get().AbsPath(spiffeIDs + name).DoRaw(s.Context())
	})
}

func (s *nodeSite) awaitOutput(want string, args ...string) {
	s.Helper()
	s.awaitText(want, func() ([]byte, error) {
		return exec.Command(s.Binary, append(args, "-c", s.Dir+"/server.yaml")...).CombinedOutput()
	})
}

func TestNodeServesClusterSPIFFEIDs(t *testing.T) {
	if !process.Full() {
		t.Skip("takes half a minute; set CHANCERY_FULL=1")
	}
	s := newNodeSite(t)
	s.apply("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/clusterspiffeids.spire.spiffe.io", `{
  apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: clusterspiffeids.spire.spiffe.io},
  spec: {group: spire.spiffe.io, scope: Cluster, names: {kind: ClusterSPIFFEID, plural: clusterspiffeids},
    versions: [{name: v1alpha1, served: true, storage: true, subresources: {status: {}},
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}`)
	const onlyWeb = "workloadSelectorTemplates: ['k8s:sa:web'], podSelector: {matchLabels: {role: front}}"
	s.spiffeID("default", "spire", "/ns/{{ .PodMeta.Namespace }}/sa/{{ .PodSpec.ServiceAccountName }}", "fallback: true, hint: default")
	s.spiffeID("web", "spire", "/app/{{ .PodMeta.Annotations.app }}", onlyWeb+", hint: web, ttl: 10m, jwtTtl: 1m")
	s.spiffeID("foreign", "other", "/foreign", "")
	s.Write("server.yaml", fmt.Sprintf(`{trustDomain: cluster.local, listen: %q, metrics: %q, state: {sqlite: state.db},
  auditLog: audit.jsonl, issuanceLog: log, jwt: {maxTTL: 1h}, dnsNames: {services: true, deny: [bank.example]},
  admins: [spiffe://cluster.local/app/admin], adminListen: "127.0.0.1:0",
  clusters: [{name: k, issuer: %q, audiences: [chancery], kubeconfig: %q, nodeAgents: [default/agent],
    clusterSPIFFEIDs: {className: spire}}]}`, s.Listen, s.Metrics, s.API.Issuer, s.API.AdminKubeconfig))
	s.Admin("authority", "init")
	agent := s.Pod("agent", "agent", "a")
	db := s.Pod("db", "db", "a")
	web := s.Pod("web", "web", "a")
	remote := s.Pod("remote", "web", "b")
	annotate := func(p *corev1.Pod, app string) {
		must(s.API.Client.CoreV1().Pods("default").Patch(t.Context(), p.Name, types.MergePatchType,
			fmt.Appendf(nil, `{"metadata": {"labels": {"role": "front"}, "annotations": {"app": %q}}}`, app), metav1.PatchOptions{}))
	}
	annotate(web, "shop")
	annotate(remote, "remote")
	s.StartServer()
	s.Write("token", must(s.API.PodToken(t.Context(), agent)))
	stop := s.StartAgent("node: {stateDir: state}")

	t.Log("the first answer has the rendered ID first, and proxies keep the account's")
	const account = "/ns/default/sa/web()[]"
	var first []*x509svid.SVID
	process.Eventually(t, process.Timeout, "an answer", func() (err error) { first, err = s.svids(web); return err })
	if got := describeSVIDs(first); got != "/app/shop(web)[] "+account || time.Until(first[0].Certificates[0].NotAfter) > 10*time.Minute {
		t.Fatalf("got %s until %s", got, first[0].Certificates[0].NotAfter)
	}
	token := must(workloadapi.FetchJWTSVID(t.Context(), jwtsvid.Params{Audience: "a"}, workloadapi.WithAddr("unix://"+s.Dir+"/s/a.sock")))
	if token.ID.Path() != "/app/shop" || time.Until(token.Expiry) > time.Minute {
		t.Errorf("got a token for %s until %s", token.ID, token.Expiry)
	}
	s.checkDefaultSecret(first[1])
	envoyServes := s.startEnvoy(web, first[0].ID.String())
	s.awaitText("CN=spiffe:app:shop []", envoyServes)
	for _, want := range []string{"web gives it spiffe://cluster.local/app/shop", "holds, for spiffe://cluster.local/app/shop", "proxy agree"} {
		s.awaitOutput(want, "why", "default/web")
	}
	s.awaitOutput("pod default/web has a certificate for it", "why", "spiffe://cluster.local/app/shop")
	s.awaitSVIDs(db, "/ns/default/sa/db(default)[]")
	s.awaitStatus("web", "Pods with an ID: 2")

	t.Log("the account's ID keeps the common name and the token lifetime of its object")
	s.spiffeID("default", "spire", "/ns/{{ .PodMeta.Namespace }}/sa/{{ .PodSpec.ServiceAccountName }}",
		"fallback: true, dnsNameTemplates: [billing], jwtTtl: 30m")
	if got := s.awaitSVIDs(db, "/ns/default/sa/db()[billing]")[0].Certificates[0].Subject.String(); got != "CN=billing" {
		t.Errorf("the subject is %s", got)
	}
	s.checkTokenLifetime(30 * time.Minute)
	s.awaitOutput("and also the last that the server issued", "why", "default/db")

	t.Log("an agent cannot choose an ID")
	s.checkRegistered(agent, web, "/app/remote", csr.ReasonRegistration)
	s.checkRegistered(agent, web, "/foreign", csr.ReasonRegistration)
	s.checkRegistered(agent, remote, "/app/remote", csr.ReasonNotOnNode)
	s.checkRegistered(web, web, "/app/shop", csr.ReasonNotNodeAgent)

	t.Log("the cache has the SVID")
	stop()
	s.Caller.Store(string(web.UID)) // Envoy reconnects
	s.Server.Kill()
	defer s.StartAgent("node: {stateDir: state}")()
	if again := s.awaitSVIDs(web, "/app/shop(web)[] "+account); !again[0].Certificates[0].Equal(first[0].Certificates[0]) {
		t.Error("the restarted agent serves another certificate")
	}
	s.StartServer()

	t.Log("names follow the object and the Services, except for a reserved one")
	s.spiffeID("web", "spire", "/app/{{ .PodMeta.Annotations.app }}",
		onlyWeb+", ttl: 48h, jwtTtl: 2h, dnsNameTemplates: [bank.example, shop.example], autoPopulateDNSNames: true, federatesWith: [partner.example]")
	s.awaitSVIDs(web, "/app/shop()[shop.example] "+account)
	s.awaitText("CN=shop.example [shop.example]", envoyServes)
	s.checkTokenLifetime(time.Hour)
	s.apply("/api/v1/namespaces/default/services/s",
		"{apiVersion: v1, kind: Service, metadata: {name: s}, spec: {clusterIP: None, selector: {role: front}}}")
	const names = "()[shop.example s s.default s.default.svc s.default.svc.cluster.local] "
	s.awaitSVIDs(web, "/app/shop"+names+account)
	s.awaitStatus("web", "is reserved by dnsNames.deny")
	for _, want := range []string{
		"(bank.example)", "loses the bundles of partner.example", "2 of 4 pods would change", "ClusterStaticEntry",
		"loses the common name bank.example", "for 1h, not 2h; raise jwt.maxTTL", "raise profile.maxTTL",
	} {
		s.awaitOutput(want, "spire", "pods")
	}

	t.Log("an imported bundle is not lost, and only Istio's proxies need it in ROOTCA")
	s.Write("partner.pem", pkitest.PEM(pkitest.New(t, "partner", nil)))
	s.Admin("trust", "import", "partner.example", s.Dir+"/partner.pem")
	const needsSetting = "needs federateROOTCA"
	out, _ := exec.Command(s.Binary, "spire", "pods", "-c", s.Dir+"/server.yaml").CombinedOutput()
	if text := string(out); strings.Contains(text, "loses the bundles") || strings.Contains(text, needsSetting) {
		t.Error(text)
	}
	s.awaitOutput("gains the bundles of partner.example", "spire", "pods")
	must(s.API.Client.CoreV1().Pods("default").Patch(t.Context(), web.Name, types.MergePatchType,
		[]byte(`{"metadata": {"annotations": {"sidecar.istio.io/status": "{}"}}}`), metav1.PatchOptions{}))
	s.awaitOutput(needsSetting, "spire", "pods")
	s.Admin("trust", "forget", "partner.example")

	t.Log("the IDs of admins and of machines' registrations are refused")
	annotate(web, "admin")
	s.awaitSVIDs(web, account)
	s.awaitOutput("loses spiffe://cluster.local/app/admin", "spire", "pods")
	s.awaitOutput("a problem: ClusterSPIFFEID web cannot give it spiffe://cluster.local/app/admin", "why", "default/web")
	annotate(web, "batch")
	s.awaitSVIDs(web, "/app/batch"+names+account)
	s.Admin("registration", "create", "--id", "/app/batch", "--group", "g", "--selector", "uid:1")
	s.awaitSVIDs(web, account)
	s.checkRegistered(agent, web, "/app/batch", csr.ReasonRegistration)
	s.spiffeID("root", "spire", "/root", "admin: true, podSelector: {matchLabels: {a: b}}")
	s.awaitStatus("root", "UnsupportedField")
	s.awaitOutput("admin is not supported", "status")

	t.Log("revoking the account revokes and blocks the pod's other ID")
	annotate(web, "last")
	leaf := s.awaitSVIDs(web, "/app/last"+names+account)[0].Certificates[0]
	if out := s.Admin("revoke", nodetest.IDOf(web).String()); !strings.Contains(out, fmt.Sprintf("%x", leaf.SerialNumber.Bytes())) {
		t.Errorf("the revocation lacks the certificate of /app/last:\n%s", out)
	}
	s.checkRegistered(agent, web, "/app/last", csr.ReasonRevoked)

	t.Log("a server without JWT-SVIDs says so")
	s.Server.Kill()
	s.Write("server.yaml", strings.Replace(string(must(os.ReadFile(s.Dir+"/server.yaml"))), "jwt: {maxTTL: 1h},", "", 1))
	s.StartServer()
	s.awaitOutput("gets no JWT-SVIDs", "spire", "pods")
}

// checkTokenLifetime checks the default JWT-SVID of the last caller.
func (s *nodeSite) checkTokenLifetime(want time.Duration) {
	s.Helper()
	token := must(workloadapi.FetchJWTSVID(s.Context(), jwtsvid.Params{Audience: "b"}, workloadapi.WithAddr("unix://"+s.Dir+"/s/a.sock")))
	if got := token.Claims["exp"].(float64) - token.Claims["iat"].(float64); got != want.Seconds() {
		s.Errorf("the token lasts %v s, want %s", got, want)
	}
}

// startEnvoy runs a pod's own Envoy, which names its secrets as it would for SPIRE. The result describes the
// certificate that it serves.
func (s *nodeSite) startEnvoy(p *corev1.Pod, id string) func() ([]byte, error) {
	const source = "sds_config: {api_config_source: {api_type: GRPC, grpc_services: [{envoy_grpc: {cluster_name: agent}}]}}"
	s.Write("envoy.yaml", fmt.Sprintf(`node: {id: own, cluster: own}
static_resources:
  clusters:
  - name: agent
    http2_protocol_options: {}
    load_assignment: {cluster_name: agent, endpoints: [{lb_endpoints: [{endpoint: {address: {pipe: {path: s/a.sock}}}}]}]}
  listeners:
  - address: {pipe: {path: envoy.sock}}
    filter_chains:
    - filters:
      - name: echo
        typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.network.echo.v3.Echo}
      transport_socket:
        name: tls
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
          common_tls_context:
            tls_certificate_sds_secret_configs: [{name: %q, %s}]
            validation_context_sds_secret_config: {name: "spiffe://cluster.local", %[2]s}
`, id, source))
	s.Caller.Store(string(p.UID))
	process.StartEnvoy(s, process.Tool(s, "envoy"), s.Dir+"/envoy.yaml")
	return func() ([]byte, error) {
		dialer := &net.Dialer{Timeout: 5 * time.Second}
		conn, err := tls.DialWithDialer(dialer, "unix", s.Dir+"/envoy.sock", &tls.Config{InsecureSkipVerify: true})
		if err != nil {
			return nil, err
		}
		defer conn.Close()
		leaf := conn.ConnectionState().PeerCertificates[0]
		return fmt.Append(nil, leaf.Subject, leaf.DNSNames), nil
	}
}

// checkDefaultSecret checks the SVID that SDS gives the last caller.
func (s *nodeSite) checkDefaultSecret(want *x509svid.SVID) {
	conn := must(grpc.NewClient("unix:"+s.Dir+"/s/a.sock", grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer conn.Close()
	request := &discoveryv3.DiscoveryRequest{ResourceNames: []string{sds.NameDefault}}
	resp := must(secretv3.NewSecretDiscoveryServiceClient(conn).FetchSecrets(s.Context(), request))
	got := must(resp.GetResources()[0].UnmarshalNew()).(*tlsv3.Secret).GetTlsCertificate()
	svid := must(x509svid.Parse(got.GetCertificateChain().GetInlineBytes(), got.GetPrivateKey().GetInlineBytes()))
	if svid.ID != want.ID {
		s.Errorf("SDS serves %s, not %s", svid.ID, want.ID)
	}
}

// checkRegistered expects the refusal of a request for a pod's registration.
func (s *nodeSite) checkRegistered(caller, pod *corev1.Pod, path, reason string) {
	s.Helper()
	id := must(trust.ParseID("spiffe://cluster.local" + path))
	_, _, err := client.New(client.Config{
		Servers: []string{s.Listen}, Domain: id.Domain(), Roots: client.RootsFile(s.Dir + "/roots.pem"),
		Token: func(ctx context.Context) (string, error) { return s.API.PodToken(ctx, caller) },
	}).IssueMember(s.Context(), client.MemberRequest{
		ID: id, PodUID: string(pod.UID), Key: pkitest.NewKey(), Registration: syncwire.PodRegistration,
	})
	if r, ok := errors.AsType[*client.Refused](err); !ok || r.Reason != reason {
		s.Errorf("%s for %s of %s: got %v, want %s", caller.Name, path, pod.Name, err, reason)
	}
}
