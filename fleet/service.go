package fleet

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/jwtkeys"
	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/trust"
)

// This file is the parent's side of the stream. Follow sends the signed state (see state.go) whenever it changes, and
// receive verifies the cluster's reports and leaves them for Run to store (see records.go).

// Rotation is the part of a server's rotation controller that the parent's and the downstream side both use.
type Rotation interface {
	// CheckSignsIssuers returns an error unless this CA can sign the issuers of a further cluster. With ask, it may
	// send a request to its parent CA.
	CheckSignsIssuers(ctx context.Context, ask bool) error
	// ReportForParent returns the part of a report that follows from the document and the gates.
	ReportForParent() document.Report
}

// Env holds the parts of a server that both sides need.
type Env struct {
	Domain        trust.Domain
	Authority     *authority.Manager
	StatusRecords *statusrecord.Store
	Distribution  distribute.Hierarchy
	JWT           *jwtkeys.Controller
	Machines      *MachineIDs
	Log           *audit.Log
	RecordRead    access.RecordReadFunc
	Logger        *slog.Logger
	// Global names this CA's clusters that exchange global Services.
	Global   []string
	Advice   advice.Setup
	Rotation Rotation
}

const (
	// tick is how often both sides look for changes that send no signal, such as a new CRL.
	tick = time.Second
	// maxUnconfirmed is how long a replica keeps its streams while the store does not confirm its document.
	maxUnconfirmed = 30 * time.Second
	// maxStreams limits the streams of one downstream server to one replica. Only its leader needs one.
	maxStreams = 4
	// maxReport limits a report in JSON.
	maxReport = 64 << 10
)

// Service is the parent's side: it serves the streams, stores the reports, and answers admins.
type Service struct {
	env  Env
	wake chan struct{} // wakes Run

	compared comparison // of the clusters' machine IDs

	building notify.Mutex
	signed   *signedState // the state that was last built; guarded by building

	mu    sync.Mutex
	peers map[key]*peer // guarded by mu, with their fields
}

// key identifies a downstream server.
type key struct{ cluster, account string }

// peer is what this replica has received from a downstream server.
type peer struct {
	streams int     // how many are open
	links   []*link // of the streams that have reported, the earliest first
	// These limit the rates of requests without and with CRLs. A report causes a write in the parent, and a new CRL
	// causes one in every cluster.
	reports, crls *rate.Limiter

	contact  time.Time // when the last request arrived
	received *received // not yet compared with the document; nil if there is nothing
}

// received is a verified request.
type received struct {
	identity  string // the caller's SPIFFE ID
	report    document.Report
	crls      []document.IssuerCRL
	jwtKeys   []document.ReportedJWTKey
	refused   string // why one of its CRLs is unusable
	inventory document.Inventory
	// discarded has the issuers whose CRLs this stream has stopped sending. A running CA drops only those that it no
	// longer needs, such as a prepared issuer.
	discarded []string
	twins     bool // another CA reports under the same name, and crls has those of both
}

// NewService returns a service. It does nothing until a downstream server connects.
func NewService(e Env) *Service {
	return &Service{env: e, wake: make(chan struct{}, 1), peers: map[key]*peer{}}
}

// Follow serves the stream of an authorized caller. It sends the parent's state whenever that changes, until the stream
// fails or the caller is no longer served.
func (s *Service) Follow(ctx context.Context, c csr.Caller, stream grpc.ServerStream) error {
	if err := checkProtocol(ctx); err != nil {
		return err
	}
	k := key{c.Cluster, c.Namespace + "/" + c.ServiceAccount}
	p, err := s.join(k)
	if err != nil {
		return err
	}
	defer s.leave(p)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() { cancel(s.receive(ctx, p, c.ID.String(), stream)) }()
	ticker := time.Tick(tick)
	var sent *signedState
	var base *responses // the last message, which is the base of the next delta
	for {
		document := s.env.Authority.NextDocument()
		statuses := s.env.StatusRecords.Changed()
		if err := s.checkServes(k, c.CredentialID); err != nil {
			return err
		}
		next, err := s.current(time.Now())
		if err != nil {
			return status.Errorf(codes.Unavailable, "the parent cannot sign its state: %v", err)
		}
		if sent == nil || sent.content != next.content {
			message, err := next.responses.after(base)
			if err == nil {
				err = stream.SendMsg(message)
			}
			if err != nil {
				return err
			}
			sent = next
			base = next.responses
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-document:
		case <-statuses:
		case <-ticker:
		}
	}
}

// checkServes returns an error if a downstream server is refused, or should move to another replica.
func (s *Service) checkServes(k key, credential string) error {
	a := s.env.Authority
	if err := checkAllowed(a.Document().Of(s.env.Domain), k, credential); err != nil {
		return status.Error(codes.PermissionDenied, err.Detail)
	}
	if confirmed, why := a.Fresh(); a.Err() != nil || (why != nil && time.Since(confirmed) > maxUnconfirmed) {
		return status.Error(codes.Unavailable, "this replica of the parent may have an outdated authority document")
	}
	return nil
}

// join counts a new stream of a downstream server, and returns its peer. It fails if the server has too many.
func (s *Service) join(k key) (*peer, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.peers[k]
	if p == nil { // peers are never removed; the config and the admins bound their number
		p = &peer{reports: rate.NewLimiter(2, 20), crls: rate.NewLimiter(rate.Every(5*time.Second), 20)}
		s.peers[k] = p
	}
	if p.streams >= maxStreams {
		return nil, status.Errorf(codes.ResourceExhausted, "cluster %s already has %d streams", k.cluster, p.streams)
	}
	p.streams++
	return p, nil
}

// leave undoes join.
func (s *Service) leave(p *peer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p.streams--
}

// receive verifies the requests of a stream, and hands them to Run.
func (s *Service) receive(ctx context.Context, p *peer, identity string, stream grpc.ServerStream) error {
	var lists siblings.Lists
	var generation uint64 // of the bundle that lists were last verified against; 0 to verify them again
	last := received{identity: identity}
	l := new(link)
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		p.closed(l, time.Now())
		notify.Wake(s.wake)
	}()
	for {
		var q adminv1.FollowRequest
		if err := stream.RecvMsg(&q); errors.Is(err, io.EOF) {
			return status.Error(codes.Canceled, "the downstream server has closed the stream")
		} else if err != nil {
			return err
		}
		var report document.Report
		if len(q.GetReport()) > maxReport || json.Unmarshal(q.GetReport(), &report) != nil {
			return status.Errorf(codes.InvalidArgument, "the report must be a JSON object of at most %d bytes", maxReport)
		}
		limiter := p.reports
		if len(q.GetCrls()) > 0 { // a request has CRLs only if they have changed
			limiter = p.crls
			lists = siblings.Lists{CRLs: q.GetCrls(), Issuers: q.GetIssuers()}
			generation = 0
		}
		if err := limiter.Wait(ctx); err != nil {
			return err
		}
		bundle, err := s.env.Authority.Document().Bundle(s.env.Domain)
		if err != nil {
			return status.Error(codes.Unavailable, err.Error())
		}
		last.jwtKeys = report.JWTKeys
		report.JWTKeys = nil
		last.report = report.Bounded()
		last.inventory = parseInventory(q.GetInventory(), last.inventory)
		if generation != bundle.Generation() || last.refused != "" {
			generation = bundle.Generation()
			before := last.crls
			last.crls, last.refused = verify(lists, bundle, time.Now())
			if last.refused == "" {
				last.discarded = recordDiscarded(last.discarded, before, last.crls)
			}
		}
		s.mu.Lock()
		p.heard(l, last, time.Now())
		s.mu.Unlock()
		notify.Wake(s.wake)
	}
}
