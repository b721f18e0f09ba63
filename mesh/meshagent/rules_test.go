package meshagent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"testing"

	authv3 "github.com/envoyproxy/go-control-plane/envoy/service/auth/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	extensionv3 "github.com/envoyproxy/go-control-plane/envoy/service/extension/v3"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds/socket"
)

var rulesWeb = policy.Workload{Namespace: "foo", ServiceAccount: "web", Name: "web-1", Labels: map[string]string{"app": "web"}}

// take delivers a policy set to the table, with one deny policy per name.
func take(t *testing.T, r *Rules, generation uint64, names ...string) {
	t.Helper()
	w := rulesWeb
	w.Name = ""
	s := &policy.Set{Generation: generation, Workload: w, Mesh: policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"td"}, Paths: policy.PathBase}, Peer: policy.PeerModes{Mode: policy.Strict}}
	for _, n := range names {
		s.Authorizations = append(s.Authorizations, &policy.Authorization{Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "foo", Name: n}, Action: policy.Deny, Target: policy.Target{Namespace: "foo"}})
	}
	data, err := s.Encode()
	if err != nil {
		t.Fatal(err)
	}
	asked, _ := r.Table.Subscriptions()
	r.Table.Take([]*chanceryv1.PolicySet{{Key: asked[0].GetKey(), Generation: generation, Set: data}})
}

// shown is the value of a metric of one workload.
func shown(t *testing.T, r *Rules, name string) float64 {
	t.Helper()
	reg := prometheus.NewRegistry()
	reg.MustRegister(RuleCollectors(func() []*Rules { return []*Rules{r} })...)
	all, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range all {
		if f.GetName() == "chancery_agent_policy_"+name {
			return f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	t.Fatalf("there is no metric %s", name)
	return 0
}

// The status text and metrics show the current policy set and any rejected one. The previous set stays in effect after
// a rejection, even across an agent restart.
func TestWhatIsShown(t *testing.T) {
	file := filepath.Join(t.TempDir(), "policies")
	r := NewRules(file, rulesWeb, slog.New(slog.DiscardHandler))
	has := func(when string, texts ...string) {
		t.Helper()
		for _, text := range texts {
			if !strings.Contains(r.String(), text) {
				t.Errorf("%s it shows\n%s\nwant %q in it", when, r, text)
			}
		}
	}
	has("at first", "workload foo/web-1, account web, 1 label\n", "all traffic is denied", "consumers 0")
	if err := r.Ready(); err == nil || shown(t, r, "unknown") != 1 {
		t.Errorf("while nothing is known it is ready: %v", err)
	}
	take(t, r, 7, "admin")
	has("then", "generation 7", "mTLS STRICT", "DENY AuthorizationPolicy foo/admin")
	if err := r.Ready(); err != nil || shown(t, r, "unknown")+shown(t, r, "unconfirmed")+shown(t, r, "refused") != 0 {
		t.Errorf("then it is %v, with %v", err, r)
	}
	asked, _ := r.Table.Subscriptions()
	r.Table.Take([]*chanceryv1.PolicySet{{Key: asked[0].GetKey(), Generation: 8, Set: []byte("{}")}})
	has("after what cannot be read", "generation 7", "refused, generation 8")
	if shown(t, r, "refused") != 1 || r.Ready() != nil {
		t.Error("what is refused is not counted, or makes it unready")
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // Run writes the cache file before it returns
	if err := r.Table.Run(ctx); err != nil {
		t.Fatal(err)
	}
	r = NewRules(file, rulesWeb, slog.New(slog.DiscardHandler))
	has("in its next life", "cached policies", "DENY AuthorizationPolicy foo/admin")
	if shown(t, r, "unconfirmed") != 1 || r.Ready() != nil {
		t.Error("what was kept is not told from what a server has said")
	}
}

// fixedRules gives every peer the same policies, or the same error.
type fixedRules struct {
	rules  *Rules
	refuse *error
}

func (f fixedRules) rulesOf(socket.Peer) (*Rules, error) { return f.rules, *f.refuse }

// An unauthorized peer gets neither filters nor an allow decision. An authorized peer gets those of its workload.
func TestServices(t *testing.T) {
	r := NewRules("", rulesWeb, slog.New(slog.DiscardHandler))
	take(t, r, 1, "admin")
	var refuse error
	services, err := ruleServices(fixedRules{r, &refuse}, RulesConfig{Logger: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry()})
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer(grpc.Creds(socket.Credentials{}))
	for _, s := range services {
		s.Register(g)
	}
	ended := make(chan error, 1)
	go func() { ended <- g.Serve(l) }()
	conn, err := grpc.NewClient("unix://"+path, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		conn.Close()
		g.Stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()
	filters := extensionv3.NewExtensionConfigDiscoveryServiceClient(conn)
	checks := authv3.NewAuthorizationClient(conn)
	ask := &discoveryv3.DiscoveryRequest{ResourceNames: []string{"chancery.http.deny"}}
	if got, err := filters.FetchExtensionConfigs(t.Context(), ask); err != nil || len(got.GetResources()) != 1 {
		t.Errorf("filters are %v, %v", got, err)
	}
	if _, err := checks.Check(t.Context(), &authv3.CheckRequest{}); err != nil {
		t.Errorf("a check gives %v", err)
	}
	refuse = errors.New("not let in")
	if _, err := filters.FetchExtensionConfigs(t.Context(), ask); status.Code(err) != codes.PermissionDenied {
		t.Errorf("who is not let in gets %v", err)
	}
	if got, err := checks.Check(t.Context(), &authv3.CheckRequest{}); err == nil && got.GetStatus().GetCode() == int32(codes.OK) {
		t.Errorf("who is not let in is told %v", fmt.Sprint(got))
	}
}
