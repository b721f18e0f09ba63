package ads

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/text"
)

// The agent cannot read a gateway's certificates. The process that checks them, the checker, reports its result as a
// rejection on an ADS stream of its own, which stays open for as long as the result holds.

const (
	// complaintHeader is the gRPC metadata that marks a checker's stream.
	complaintHeader = "chancery-certificate"
	// The agent passes on at most maxComplaints lines, and shortens each problem to maxComplaint.
	maxComplaints, maxComplaint = 5, 200
	// checkerGrace lets a checker start after its proxy, or reconnect.
	checkerGrace = 15 * time.Second
	unchecked    = "nothing checks its certificates; restart the pod, or on a host run `chancery proxy certificates`"
)

// Complain reports a problem with a gateway's certificates, or "" for none, until ctx is canceled or the stream fails.
func Complain(ctx context.Context, agent grpc.ClientConnInterface, problem string) error {
	ctx = metadata.AppendToOutgoingContext(ctx, complaintHeader, "1")
	stream, err := discoveryv3.NewAggregatedDiscoveryServiceClient(agent).DeltaAggregatedResources(ctx)
	if err != nil {
		return err
	}
	// Recv returns the cause of a failure.
	_ = stream.Send(&discoveryv3.DeltaDiscoveryRequest{ErrorDetail: &statuspb.Status{Message: problem}})
	_, err = stream.Recv()
	return err
}

// receiveComplaint serves a checker's stream. It keeps the complaint until the stream closes.
func (s *Server) receiveComplaint(conn deltaConn, w *Workload) error {
	r, err := conn.Recv()
	if err != nil {
		return err
	}
	defer s.complaints.add(w, &complaint{problem: text.Shorten(r.GetErrorDetail().GetMessage(), maxComplaint)})()
	<-conn.Context().Done()
	return nil
}

// complaint is what one stream says about a gateway's certificates.
type complaint struct {
	namespace, workload, problem string
	// ofProxy marks the complaint that each proxy with certificates has: that nothing checks them. It is reported only
	// once the workload has had no checker for checkerGrace.
	ofProxy    bool
	aloneSince time.Time // when Complaints first found the workload without a checker
}

// complaints holds the complaints of all open streams.
type complaints struct {
	mu  sync.Mutex
	all []*complaint
}

// add records a workload's complaint until remove is called.
func (x *complaints) add(w *Workload, c *complaint) (remove func()) {
	client, _ := w.Client()
	c.namespace = client.Namespace
	c.workload = w.fullName()
	x.mu.Lock()
	defer x.mu.Unlock()
	x.all = append(x.all, c)
	return func() {
		x.mu.Lock()
		defer x.mu.Unlock()
		x.all = slices.DeleteFunc(x.all, func(other *complaint) bool { return other == c })
	}
}

// Complaints returns lines for SyncRequest.not_enforcing. It returns at most one certificate problem for each
// namespace, so that one namespace cannot crowd out the others.
func (s *Server) Complaints() []string {
	lines := map[string]string{}
	for _, p := range s.Proxies() {
		if p.Unsupported != "" { // only one such proxy is reported
			lines[""] = syncwire.NoticeFallback + syncwire.NoticeUnsupported + p.Workload + ": " + p.Unsupported
		}
	}
	s.complaints.mu.Lock()
	defer s.complaints.mu.Unlock()
	hasChecker := map[string]bool{}
	for _, c := range s.complaints.all {
		hasChecker[c.workload] = hasChecker[c.workload] || !c.ofProxy
	}
	for _, c := range s.complaints.all {
		c.aloneSince = cmp.Or(c.aloneSince, time.Now())
		checkedOrInGrace := hasChecker[c.workload] || time.Since(c.aloneSince) < checkerGrace
		if hasChecker[c.workload] {
			c.aloneSince = time.Time{}
		}
		if c.problem != "" && !(c.ofProxy && checkedOrInGrace) {
			line := syncwire.NoticeFallback + syncwire.NoticeCertificate + c.workload + ": " + c.problem
			lines[c.namespace] = max(lines[c.namespace], line)
		}
	}
	return slices.Sorted(maps.Values(lines))[:min(len(lines), maxComplaints)]
}
