package bounds

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	istio "istio.io/api/security/v1alpha1"

	_ "github.com/chancery-project/chancery/cmd/chancery/extensions" // for the descriptors of every service
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	deltaADS     = "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources"
	deltaSecrets = "/envoy.service.secret.v3.SecretDiscoveryService/DeltaSecrets"
	enroll       = "/chancery.v1.Enrollment/Enroll"
	// accessLogs reads a message of any size entry by entry, so only the limit on memory applies to it.
	accessLogs = "/envoy.service.accesslog.v3.AccessLogService/StreamAccessLogs"
)

// rpc is a method that a caller can reach.
type rpc struct {
	caller
	method string
	input  protoreflect.MessageDescriptor
	limit  int  // of its requests; zero if it answers this caller without reading one
	open   bool // it answers without reading, and without an error
}

func TestWorstRequests(t *testing.T) {
	d := newDeployment(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*timeout)
	defer cancel()
	rpcs := d.discover(ctx)
	phase := func(name string, run func()) {
		start := time.Now()
		d.whileServing(ctx, run)
		t.Logf("%s: %v; server %d MiB, agent %d MiB", name, time.Since(start).Round(time.Millisecond),
			d.peakMiB(d.server), d.peakMiB(d.agent))
	}
	phase("discovery", func() {})
	rounds := 1
	if process.Full() {
		rounds = 5
	}
	for range rounds {
		phase("worst messages", func() {
			var both sync.WaitGroup
			both.Go(func() { d.sendWorstMessages(ctx, rpcs) })
			both.Go(func() { d.sendWorstBodies(ctx) })
			both.Wait()
		})
	}
	phase("stalled calls", func() { d.stallCalls(ctx, rpcs) })
	// These are Go's soft limits in containers of 256Mi and 128Mi.
	for p, limit := range map[*process.Process]int{d.server: 192, d.agent: 96, d.machine: 96, d.csi: 96} {
		if peak := d.peakMiB(p); peak >= limit {
			t.Errorf("the %s took %d MiB; the limit is %d", p.Name, peak, limit)
		}
		if n := len(p.Log()); n > 256<<10 {
			t.Errorf("the %s logged %d bytes", p.Name, n)
		}
	}
}

var (
	unknownMethod = regexp.MustCompile(`^unknown (service|method) `)
	tooLarge      = regexp.MustCompile(`larger than max \(\d+ vs\. (\d+)\)`)
)

// discover tries every method that is linked into the program on every listener, and learns its limit from the refusal
// of a message that is announced and never sent.
func (d *deployment) discover(ctx context.Context) (all []rpc) {
	var methods []protoreflect.MethodDescriptor
	for file := range protoregistry.GlobalFiles.RangeFiles {
		for i := range file.Services().Len() {
			for list, j := file.Services().Get(i).Methods(), 0; j < list.Len(); j++ {
				methods = append(methods, list.Get(j))
			}
		}
	}
	callers := d.callers()
	found := make([][]rpc, len(callers))
	var probes sync.WaitGroup
	for i, c := range callers {
		probes.Go(func() {
			client := c.connect()
			defer client.CloseIdleConnections()
			for _, m := range methods {
				r := rpc{caller: c, method: fmt.Sprintf("/%s/%s", m.Parent().FullName(), m.Name()), input: m.Input()}
				st, err := client.send(ctx, r.method, request{body: prefix(1 << 30), refused: true})
				if err != nil {
					d.t.Errorf("%s: %s: %v", c.name, r.method, err)
					return
				}
				if limit := tooLarge.FindStringSubmatch(st.Message()); limit != nil {
					r.limit = must(strconv.Atoi(limit[1]))
				}
				r.open = st.Code() == codes.OK
				if !unknownMethod.MatchString(st.Message()) {
					found[i] = append(found[i], r)
				}
			}
			if len(found[i]) < 3 {
				d.t.Errorf("%s: found only %d methods", c.name, len(found[i]))
			}
		})
	}
	probes.Wait()
	all = slices.Concat(found...)
	large := 0
	for _, r := range all {
		most := 2 << 20
		switch {
		case r.unauthenticated && (r.method == enroll || strings.HasSuffix(r.method, ".Authorization/Check")):
			most = 1 << 20 // the credential is in the request, or the answer depends on it
		case r.unauthenticated:
			most = 64 << 10
		case r.method == deltaADS:
			if most = 8 << 20; r.limit == most {
				large++
			}
		}
		if r.limit > most {
			d.t.Errorf("%s: %s reads %d bytes; the limit is %d", r.name, r.method, r.limit, most)
		}
	}
	if large != 2 {
		d.t.Errorf("%d ADS methods take 8 MiB; want the server's and the agent's", large)
	}
	d.t.Logf("%d pairs of a caller and a method", len(all))
	return all
}

func (d *deployment) sendWorstMessages(ctx context.Context, rpcs []rpc) {
	byCaller := map[string][]rpc{}
	for _, r := range rpcs {
		byCaller[r.name] = append(byCaller[r.name], r)
	}
	var callers sync.WaitGroup
	for _, rpcs := range byCaller {
		callers.Go(func() {
			var methods errgroup.Group
			methods.SetLimit(16) // a listener keeps only so many connections without a credential
			for _, r := range rpcs {
				methods.Go(func() error { d.sendWorst(ctx, r); return nil })
			}
			_ = methods.Wait()
		})
	}
	callers.Wait()
}

func (d *deployment) sendWorst(ctx context.Context, r rpc) {
	client := r.connect()
	defer client.CloseIdleConnections()
	limit := r.limit
	if limit == 0 {
		limit = 128 << 10 // more than a window
	}
	var calls sync.WaitGroup
	for _, m := range worstMessages(r.input, limit) {
		if r.admin && !m.refused {
			continue
		}
		calls.Go(func() {
			switch st, err := client.send(ctx, r.method, m); {
			case err != nil:
				d.t.Errorf("%s: %s: %s: %v", r.name, r.method, m.name, err)
			case st.Code() == codes.OK && m.refused && !r.open && r.method != accessLogs:
				d.t.Errorf("%s: %s: %s was accepted", r.name, r.method, m.name)
			case st.Code() != codes.OK && (st.Message() == "" || len(st.Message()) > 8<<10):
				d.t.Errorf("%s: %s: %s: %v with %d bytes of text: %.200s", r.name, r.method, m.name, st.Code(),
					len(st.Message()), st.Message())
			}
		})
	}
	calls.Wait()
}

// routes lists the HTTP routes of each listener in the address files. A listener that is missing here fails the test.
var routes = map[string][]string{
	"listen": nil, "admin": nil, "linkerd": nil, // gRPC
	"metrics":          {"http:/metrics", "http:/healthz", "http:/readyz", "http:/debug/pprof/"},
	"agent metrics":    {"http:/metrics", "http:/healthz", "http:/readyz", "http:/proxies", "http:/debug/pprof/"},
	"bundleEndpoint":   {"https:/", "https:/.well-known/openid-configuration", "https:/keys"},
	"jwtDiscovery":     {"http:/.well-known/openid-configuration", "http:/keys"},
	"injectionWebhook": {"https:/inject", "https:/"},
	"policyWebhook":    {"https:/validate", "https:/"},
}

func (d *deployment) sendWorstBodies(ctx context.Context) {
	pods := worstReviews("", "Pod", "containers")
	reviews := map[string][]request{
		"/inject":   slices.Repeat(pods, 2),
		"/validate": slices.Repeat(worstReviews("security.istio.io", "AuthorizationPolicy", "rules"), 2),
	}
	var posts sync.WaitGroup
	for name, address := range d.addresses {
		list, known := routes[name]
		if !known {
			d.t.Errorf("the routes of listener %q are not listed", name)
		}
		for _, route := range list {
			scheme, path, _ := strings.Cut(route, ":")
			bodies := reviews[path]
			if bodies == nil {
				bodies = pods[:1]
			}
			for _, b := range bodies {
				posts.Go(func() {
					code, text, err := caller{address: address}.post(ctx, scheme+"://localhost"+path, b.body)
					if err != nil || text == "" || code >= 500 || (b.refused && code < 400) {
						d.t.Errorf("%s %s: %s: %d %q, %v", name, path, b.name, code, text, err)
					}
				})
			}
		}
	}
	posts.Wait()
}

// stallCalls opens calls that stop before the end of their largest message, or subscribe and stay, until each kind has
// been refused. Others must be served while the rest are open.
func (d *deployment) stallCalls(ctx context.Context, rpcs []rpc) {
	stalling, stop := context.WithCancel(ctx)
	var calls, refusals sync.WaitGroup
	defer calls.Wait()
	defer stop()
	flood := func(c caller, method string, n int, body []byte, wantRefusal bool) {
		client := c.connect()
		refused := func() {}
		if wantRefusal {
			refusals.Add(1)
			refused = sync.OnceFunc(refusals.Done)
			context.AfterFunc(ctx, func() { refused() })
		}
		context.AfterFunc(stalling, client.CloseIdleConnections)
		for range n {
			calls.Go(func() {
				if st, err := client.call(stalling, method, stall(stalling, body), true); err != nil ||
					st.Code() == codes.ResourceExhausted {
					refused()
				}
			})
		}
	}
	zeros := make([]byte, 8<<20)
	for _, r := range rpcs {
		if r.limit > 64<<10 && !r.admin && r.certificate == nil {
			flood(r.caller, r.method, 100, append(prefix(r.limit), zeros[:r.limit-1]...), r.method == enroll)
		}
	}
	var names []string
	for i := range 200 {
		names = append(names, fmt.Sprintf("%04000d", i))
	}
	subscribe := framed(must(proto.Marshal(&discoveryv3.DeltaDiscoveryRequest{ResourceNamesSubscribe: names})))
	flood(d.workload(), deltaSecrets, 200, subscribe, true)
	if testenv.IsRoot() {
		flood(caller{address: d.Path("agent.sock"), uid: unlistedUID}, "/grpc.health.v1.Health/Watch", 3000, framed(nil)[:1], true)
	}
	refusals.Wait()
	if err := d.served(ctx); err != nil {
		d.t.Errorf("beside stalled calls: %v", err)
	}
}

// whileServing checks that well-behaved clients are served for as long as run takes.
func (d *deployment) whileServing(ctx context.Context, run func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		run()
	}()
	for {
		if err := d.served(ctx); err != nil {
			d.t.Error(err)
			<-done
		}
		select {
		case <-done:
			return
		case <-time.After(10 * process.PollEvery):
		}
	}
}

// served gets a certificate, an SVID and a patched pod, as another host and another user than the other callers.
func (d *deployment) served(ctx context.Context) error {
	csr := must(x509.CreateCertificateRequest(rand.Reader, new(x509.CertificateRequest),
		pkitest.NewKey()))
	sign := &istio.IstioCertificateRequest{Csr: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr}))}
	server := caller{address: d.addresses["listen"], token: d.token, from: "127.0.0.1"}
	for _, c := range []struct {
		caller
		method string
		body   []byte
	}{
		{server, istio.IstioCertificateService_CreateCertificate_FullMethodName, must(proto.Marshal(sign))},
		{server, "/grpc.health.v1.Health/Check", nil},
		{caller{address: d.Path("agent.sock")}, "/SpiffeWorkloadAPI/FetchX509SVID", nil},
	} {
		client := c.connect()
		st, err := client.send(ctx, c.method, request{body: framed(c.body)})
		if client.CloseIdleConnections(); err != nil || st.Code() != codes.OK {
			return fmt.Errorf("a well-behaved call of %s: %v, %v", c.method, st, err)
		}
	}
	code, text, err := caller{address: d.addresses["injectionWebhook"], from: "127.0.0.1"}.post(ctx,
		"https://localhost/inject", review("", "Pod", `{"containers":[{"name":"app","image":"app"}]}`))
	if code != http.StatusOK || !strings.Contains(text, `"patch"`) {
		return fmt.Errorf("a well-behaved review: %d %s, %v", code, text, err)
	}
	return nil
}
