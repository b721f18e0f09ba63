package fleet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/trust"
)

// This file holds the parent's admin commands: `downstream list`, `forget` and `allow`. A downstream server that
// follows the parent has a record in the authority document. One that only gets issuers has no record, and is known by
// its entries in DownstreamIssuers.

// List describes the downstream servers, sorted by name. It does not block.
func (s *Service) List() []*adminv1.DownstreamCluster {
	doc := s.env.Authority.Document()
	now := time.Now()
	state := doc.Of(s.env.Domain)
	var all []*adminv1.DownstreamCluster
	for i := range state.Downstream {
		all = append(all, s.describe(doc, &state.Downstream[i]))
	}
	// Add the servers that have a valid issuer under a current root, even if they do not follow.
	for _, b := range state.DownstreamIssuers {
		if !now.Before(b.Until) || state.Authorities.Get(document.KindRoot, b.Root) == nil {
			continue
		}
		i := slices.IndexFunc(all, func(c *adminv1.DownstreamCluster) bool { return c.GetName() == b.To })
		if i < 0 {
			i = len(all)
			all = append(all, &adminv1.DownstreamCluster{Name: b.To, Identity: b.To})
		}
		all[i].CountsUntil = rpc.Timestamp(clock.Later(b.Until, all[i].GetCountsUntil().AsTime()))
	}
	slices.SortFunc(all, func(a, b *adminv1.DownstreamCluster) int {
		return strings.Compare(a.GetName(), b.GetName())
	})
	return all
}

// contact returns when a server last reported, and whether it has a stream to this replica.
func (s *Service) contact(x *document.DownstreamServer) (last time.Time, connected bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.peers[key{x.Cluster, x.Account}]; p != nil && x.Forgotten.IsZero() {
		return clock.Later(x.Contact, p.contact), p.streams > 0
	}
	return x.Contact, false
}

// describe returns what `downstream list` shows for a server that follows.
func (s *Service) describe(doc *document.Document, x *document.DownstreamServer) *adminv1.DownstreamCluster {
	state := doc.Of(s.env.Domain)
	last, connected := s.contact(x)
	lag := lagOf(state, x, time.Now())
	out := &adminv1.DownstreamCluster{
		Name: state.Downstream.Name(x), Follows: true, Connected: connected, LastContact: rpc.Timestamp(last),
		CountsUntil: rpc.Timestamp(x.Until), Forgotten: rpc.Timestamp(x.Forgotten), RefusedCrl: x.Refused,
		Current: x.Report != nil && x.Applied() >= state.Revision() && !hasOtherRoots(state, x.Report),
		Lag:     lag.Problem, LagCritical: lag.Critical, Unjoined: x.Join != nil && !x.Join.Joined(),
		SharesJwtKeys: state.Hierarchy().SharesJWTKeys(x), IssuerLifetime: issuerLifetime(x),
	}
	namespace, account, _ := strings.Cut(x.Account, "/")
	if id, err := trust.WorkloadID(doc.CurrentDomain(s.env.Domain), namespace, account); err == nil {
		out.Identity = id.String()
	} else if x.Join != nil {
		out.Identity = joinedID(doc, s.env.Domain, x.Cluster).String()
	}
	r := x.Report
	if r == nil {
		return out
	}
	out.Version = r.Version
	out.TrustDomain = r.Domain
	out.IssuerExpiry = rpc.Timestamp(r.IssuerExpiry)
	out.Roots = r.Roots
	out.SigningRoot = r.Signing
	out.AllFindings = uint32(r.AllFindings)
	if p := r.Progress; p != nil {
		out.Phase = string(p.Phase)
		out.Waiting = p.Waiting
	}
	for _, f := range r.Findings {
		out.Findings = append(out.Findings,
			&adminv1.DownstreamFinding{Id: f.ID, Critical: f.Critical, Subject: f.Subject, Problem: f.Problem})
	}
	return out
}

// adminService serves the Downstream admin API.
type adminService struct {
	adminv1.UnimplementedDownstreamServer
	*Service
	follower *Follower
}

// Admin returns the admin service, which also describes the connection of this CA's follower.
func (s *Service) Admin(f *Follower) adminv1.DownstreamServer {
	return adminService{Service: s, follower: f}
}

// ListDownstream lists the downstream servers, and describes this CA's connection to its own parent.
func (s adminService) ListDownstream(
	ctx context.Context, _ *adminv1.ListDownstreamRequest,
) (*adminv1.ListDownstreamResponse, error) {
	if err := access.RecordedRead(ctx, access.ActorOf, s.env.RecordRead, "downstream list"); err != nil {
		return nil, err
	}
	a := s.env.Authority
	doc := a.Document()
	clusters := s.List()
	for _, c := range clusters {
		c.DocumentVersion = doc.Version
	}
	return &adminv1.ListDownstreamResponse{
		Clusters: clusters, Replica: a.LogID(), Replicas: uint32(len(a.Document().Live())),
		Parent: s.follower.connection(), Defaults: defaultsOf(doc, doc.Of(s.env.Domain)),
	}, nil
}

// ForgetDownstream calls Forget in the name of the caller.
func (s adminService) ForgetDownstream(
	ctx context.Context, q *adminv1.ChangeDownstreamRequest,
) (*adminv1.DownstreamCluster, error) {
	return asCaller(ctx, s.Forget, q.GetName())
}

// AllowDownstream calls Allow in the name of the caller.
func (s adminService) AllowDownstream(
	ctx context.Context, q *adminv1.ChangeDownstreamRequest,
) (*adminv1.DownstreamCluster, error) {
	return asCaller(ctx, s.Allow, q.GetName())
}

// Forget makes rotations stop waiting for a downstream server. A server that follows is also refused from then on. Its
// last CRLs are kept, so that its revocations stay in effect. Forget returns the server as it was before.
func (s *Service) Forget(ctx context.Context, actor, name string) (*adminv1.DownstreamCluster, error) {
	now := time.Now().UTC()
	var ifStolen advice.Remedy
	forget := func(state *document.DomainState, x *document.DownstreamServer) error {
		if x == nil {
			state.DownstreamIssuers = slices.DeleteFunc(state.DownstreamIssuers,
				func(b document.DownstreamIssuers) bool { return b.To == name })
		} else if x.Forgotten.IsZero() {
			x.Forgotten = now
		}
		ifStolen = advice.CA{Setup: s.env.Advice, State: state}.ShutOut(x)
		return nil
	}
	before, err := s.change(ctx, actor, "forget", name, forget)
	if err != nil {
		return nil, err
	}
	before.IfStolen = ifStolen.String()
	return before, nil
}

// Allow undoes Forget, so that the server can connect again. It deletes the server's record, except for the parts that
// must outlive it. It refuses a server whose credential is from before a compromise.
func (s *Service) Allow(ctx context.Context, actor, name string) (*adminv1.DownstreamCluster, error) {
	if err := s.checkAdmits(ctx); err != nil {
		return nil, err
	}
	return s.change(ctx, actor, "allow", name, func(state *document.DomainState, x *document.DownstreamServer) error {
		if x == nil || x.Forgotten.IsZero() {
			return fmt.Errorf("downstream server %s is not forgotten", name)
		}
		if ca := (advice.CA{State: state}); ca.MayBeStolen(x) {
			return fmt.Errorf("a copy of cluster %s could return with it. %s", name, ca.Readmit(x))
		}
		k := key{x.Cluster, x.Account}
		switch {
		case x.Join.Joined(): // its joined key is its only way to authenticate
			// Its CRLs are kept, so that its revocations stay in effect and its issuers are known.
			*x = document.DownstreamServer{
				Cluster: k.cluster, Account: k.account, Join: x.Join, CRLs: x.CRLs, Changed: x.Changed,
				JWTKeys: x.JWTKeys,
			}
		case x.Join == nil && x.JWTKeys == document.Separate: // it must not return as one that shares its keys
			*x = document.DownstreamServer{
				Cluster: k.cluster, Account: k.account, JWTKeys: x.JWTKeys, Contact: x.Contact,
			}
		default:
			removeRecord(state, k)
		}
		return nil
	})
}

// change commits a command on the named server, and returns the server as it was before. do makes the change. It gets a
// nil record for a server that does not follow.
func (s *Service) change(
	ctx context.Context, actor, command, name string, do func(*document.DomainState, *document.DownstreamServer) error,
) (*adminv1.DownstreamCluster, error) {
	before := &adminv1.DownstreamCluster{Name: name, Identity: name}
	err := s.commit(ctx, actor, "downstream "+command+" "+name, func(next *document.Document) error {
		state := next.State(s.env.Domain)
		x, err := find(state, name)
		if err != nil {
			return err
		} else if x != nil {
			before = s.describe(next, x)
		}
		return do(state, x)
	})
	if err != nil {
		return nil, err
	}
	return before, nil
}

// commit applies a change to a copy of the document, so that a change that fails is not audited. It then writes the
// audit record, and stores the change.
func (s *Service) commit(ctx context.Context, actor, detail string, apply func(*document.Document) error) error {
	a := s.env.Authority
	a.Refresh(ctx) // validate against the newest document
	if err := apply(a.Document().Clone()); err != nil {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	if err := access.Record(ctx, s.env.Log, actor, detail); err != nil {
		return err
	}
	if err := a.Change(ctx, apply); err != nil {
		return access.ChangeError(err, "chancery downstream list")
	}
	return nil
}

// find returns the record with a name, or nil if the name is that of a server that does not follow.
func find(s *document.DomainState, name string) (*document.DownstreamServer, error) {
	for i := range s.Downstream {
		if x := &s.Downstream[i]; name == s.Downstream.Name(x) || name == x.Cluster+"/"+x.Account {
			return x, nil
		}
	}
	switch {
	case slices.ContainsFunc(s.DownstreamIssuers, func(b document.DownstreamIssuers) bool { return b.To == name }):
		return nil, nil
	case name == "":
		return nil, errors.New("the name of the downstream server is empty")
	}
	return nil, fmt.Errorf("no downstream server is named %.200q; `chancery downstream list` shows the names", name)
}

// asCaller makes a change in the name of the admin who called.
func asCaller[Q, R any](ctx context.Context, change func(context.Context, string, Q) (*R, error), q Q) (*R, error) {
	actor, err := access.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	return change(ctx, actor, q)
}
