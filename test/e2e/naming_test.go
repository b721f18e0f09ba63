package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/test/process"
)

// network simulates the routing, DNS and ARP between a client and a server. An attacker who controls it can redirect
// connections.
type network struct {
	Addr string // HOST:PORT that clients know
	to   atomic.Pointer[string]
}

func newNetwork(t *testing.T) *network {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	n := &network{Addr: l.Addr().String()}
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go n.carry(c)
		}
	})
	t.Cleanup(func() { l.Close(); wg.Wait() })
	return n
}

func (n *network) lead(to *Envoy) { n.to.Store(&to.Listen) }

func (n *network) carry(c net.Conn) {
	defer c.Close()
	up, err := net.Dial("tcp", *n.to.Load())
	if err != nil {
		return
	}
	defer up.Close()
	go func() {
		io.Copy(up, c)
		up.(*net.TCPConn).CloseWrite()
	}()
	io.Copy(c, up)
}

// namingPermissions returns the RBAC rules in deploy/kubernetes/naming/rbac.yaml.
func namingPermissions(t *testing.T) []rbacv1.PolicyRule {
	t.Helper()
	text, _, _ := strings.Cut(readFile(t, filepath.Join(repoRoot(t), "deploy", "kubernetes", "naming", "rbac.yaml")), "\n---\n")
	var role rbacv1.ClusterRole
	if err := yaml.UnmarshalStrict([]byte(text), &role); err != nil {
		t.Fatal(err)
	}
	return role.Rules
}

// labelled creates a pod with a label, as RunPod does.
func (k *Kube) labelled(t *testing.T, namespace, account, name, app string) Pod {
	t.Helper()
	uid := k.ServiceAccount(t, namespace, account)
	pod, err := k.Client.CoreV1().Pods(namespace).Create(t.Context(), &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"app": app}},
		Spec:       corev1.PodSpec{ServiceAccountName: account, NodeName: "node-a", Containers: []corev1.Container{{Name: "app", Image: "example.invalid/app"}}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return Pod{Namespace: namespace, Name: name, ServiceAccount: account, Node: "node-a", UID: string(pod.UID), ServiceAccountUID: uid}
}

// service creates a Service that selects by the label.
func (k *Kube) service(t *testing.T, namespace, name, app string) {
	t.Helper()
	_, err := k.Client.CoreV1().Services(namespace).Create(t.Context(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.ServiceSpec{Selector: map[string]string{"app": app}, Ports: []corev1.ServicePort{{Port: 443}}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
}

// names returns the identities that may serve a service. Those in leave are only in their grace period.
func (s *Server) names(t *testing.T, service string) (stay, leave []string, err error) {
	t.Helper()
	out, says, err := Run(t, "", "naming", "show", service, "--why", "-o", "json", "-c", s.Config)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %s", err, says)
	}
	var answer struct {
		Identities []struct {
			ID      string     `json:"id"`
			Because []string   `json:"because"`
			Until   *time.Time `json:"until"`
		} `json:"identities"`
	}
	if err := json.Unmarshal([]byte(out), &answer); err != nil {
		t.Fatal(err)
	}
	for _, id := range answer.Identities {
		if len(id.Because) == 0 {
			t.Errorf("nothing is said of why %s may serve %s", id.ID, service)
		}
		if id.Until != nil {
			leave = append(leave, id.ID)
		} else {
			stay = append(stay, id.ID)
		}
	}
	return stay, leave, nil
}

func (s *Server) waitNames(t *testing.T, service string, stay, leave []string) {
	t.Helper()
	process.Within(t, 30*time.Second, fmt.Sprintf("%s may serve %s, and %s leaves", stay, service, leave), func() error {
		a, b, err := s.names(t, service)
		if err == nil && (!slices.Equal(a, stay) || !slices.Equal(b, leave)) {
			err = fmt.Errorf("it is %s and %s", a, b)
		}
		return err
	})
}

// serves checks that requests get to the server with that certificate.
func serves(t *testing.T, client *Envoy, pod Pod, what string) {
	t.Helper()
	process.Within(t, 30*time.Second, what, func() error {
		p, err := Request(client.Listen, true)
		if err != nil {
			return err
		}
		if len(p.Server.URIs) != 1 || p.Server.URIs[0].String() != pod.SPIFFEID(trustDomain) {
			return fmt.Errorf("%v answered", p.Server.URIs)
		}
		return nil
	})
}

// refuses checks that no request succeeds, because the server is not authorized for the service.
func refuses(t *testing.T, client *Envoy, stat, what string) {
	t.Helper()
	stat = "cluster.fresh.ssl." + stat
	before := client.Stats(t, "fail_verify")[stat]
	for range 5 {
		p, err := Request(client.Listen, true)
		if err == nil || !strings.Contains(err.Error(), "503") {
			t.Errorf("%s: got %+v, %v; want 503", what, p, err)
		}
	}
	if after := client.Stats(t, "fail_verify"); after[stat] < before+5 {
		t.Errorf("%s: %s is not counted: %v", what, stat, after)
	}
}

// The infra team runs the service datastore. The test team has an equally valid certificate, and redirects the network
// to its own server. Only the infra team's servers get requests, even while the service changes its account.
func TestSecureNaming(t *testing.T) {
	t.Parallel()
	Tool(t, "envoy")
	k := SharedKube(t)
	infraNS := k.Namespace(t, "infra")
	testNS := k.Namespace(t, "test")
	clientNS := k.Namespace(t, "client")
	datastore := infraNS + "/datastore"
	empty := infraNS + "/empty"
	k.service(t, infraNS, "datastore", "datastore")
	k.service(t, infraNS, "empty", "nobody")
	k.service(t, testNS, "datastore", "datastore") // the same name in another namespace grants nothing
	infra := k.labelled(t, infraNS, "infra-team", "datastore-1", "datastore")
	forged := k.labelled(t, testNS, "test-team", "datastore-1", "datastore")
	app := k.RunPod(t, clientNS, "app", "app-1", "node-a")

	server := NewServer(t, serverYAML{
		IssuanceLog: "log", Clusters: []clusterYAML{k.Cluster(k.ServerKubeconfig(t, namingPermissions(t)...))}, Naming: map[string]any{"clusters": []any{map[string]any{"name": "Kubernetes"}}},
	})
	server.Start(t)
	server.WaitReady(t)
	agentOf := func(pod Pod) *Agent {
		return StartAgent(t, server, AgentConfig{Pod: pod, Token: k.BoundToken(t, pod, time.Hour, audience), TTL: time.Hour})
	}
	appAgent := agentOf(app)
	echo := StartEcho(t)
	serve := func(name string, pod Pod) *Envoy {
		e := StartServerEnvoy(t, EnvoyConfig{Name: name, SDSSocket: agentOf(pod).Socket, PeerURI: app.SPIFFEID(trustDomain), Upstream: echo})
		e.WaitReady(t)
		return e
	}
	legitimate := serve("infra", infra)
	forger := serve("forged", forged)
	road := newNetwork(t)
	client := func(name, context string) *Envoy {
		e := StartClientEnvoy(t, EnvoyConfig{Name: name, SDSSocket: appAgent.Socket, RootName: context, Upstream: road.Addr})
		e.WaitReady(t)
		return e
	}
	road.lead(legitimate)
	named := client("named", "service:"+datastore)
	anyone := client("anyone", "ROOTCA")
	nobody := client("nobody", "service:"+empty)

	server.waitNames(t, datastore, []string{infra.SPIFFEID(trustDomain)}, nil)
	serves(t, named, infra, "the infra team's server serves datastore")
	road.lead(forger)
	serves(t, anyone, forged, "the test team's certificate is valid: who asks for no service in particular accepts it")
	refuses(t, named, "fail_verify_san", "the test team's server passes for datastore")
	road.lead(legitimate)
	serves(t, named, infra, "the infra team's server serves datastore again")
	refuses(t, nobody, "fail_verify_error", "a service that nobody may serve is served by the infra team's server")

	// The service changes its service account. The new one is authorized as soon as its pod is created, and the old one
	// for a grace period after its last pod is deleted.
	next := k.labelled(t, infraNS, "infra-team-2", "datastore-2", "datastore")
	server.waitNames(t, datastore, []string{infra.SPIFFEID(trustDomain), next.SPIFFEID(trustDomain)}, nil)
	successor := serve("infra-2", next)
	load := StartLoad(t, LoadConfig{Addr: named.Listen, Rate: 50})
	Eventually(t, waitTimeout, "requests are served", func() error {
		if r := load.Report(); r.OK < 20 {
			return errors.New(r.String())
		}
		return nil
	})
	road.lead(successor)
	serves(t, named, next, "the new account serves while the old one does")
	k.DeletePod(t, infra)
	server.waitNames(t, datastore, []string{next.SPIFFEID(trustDomain)}, []string{infra.SPIFFEID(trustDomain)})
	road.lead(legitimate)
	serves(t, named, infra, "the old account's server, which nothing names any more, serves in its grace")
	road.lead(successor)
	load.Stop()
	noneLost(t, load, "while the service changed its account")

	// A revoked identity gets no grace period. Check the list of identities, because the CRL alone would already make
	// requests fail.
	MustRun(t, "revoke", infra.SPIFFEID(trustDomain), "-c", server.Config)
	server.waitNames(t, datastore, []string{next.SPIFFEID(trustDomain)}, nil)

	// With the server down, agents use the last update they received.
	server.Kill()
	road.lead(forger)
	refuses(t, named, "fail_verify_san", "the test team's server passes for datastore while no server answers")
	road.lead(successor)
	serves(t, named, next, "the service's server serves while no server answers")
}
