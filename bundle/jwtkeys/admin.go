package jwtkeys

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/clock"
)

const (
	listCommand = "chancery jwt keys"
	// stalledAfter is how long a key may wait for a replica before the status reports it.
	stalledAfter = 2 * time.Minute
	// taintWait is how long TaintJWTKey waits for the taint to take effect.
	taintWait = 10 * time.Second
)

// service implements chancery.v1.JWTKeys.
type service struct {
	adminv1.UnimplementedJWTKeysServer
	*Controller
}

// Admin returns the admin service.
func (c *Controller) Admin() adminv1.JWTKeysServer { return service{Controller: c} }

// ListJWTKeys describes the keys. On request, it first waits for a taint to take effect, or adds the discovery
// documents.
func (s service) ListJWTKeys(ctx context.Context, q *adminv1.ListJWTKeysRequest) (*adminv1.JWTKeyList, error) {
	if err := access.RecordedRead(ctx, s.env.ActorOf, s.env.RecordRead, "status"); err != nil {
		return nil, err
	}
	if id := q.GetAwaitTaint(); id != "" {
		return s.awaitTaint(ctx, id, s.env.Authority.Document().Version), nil
	}
	list := s.Status()
	if q.GetDiscovery() {
		documents, err := s.Discovery.documents()
		if err != nil {
			return nil, status.Error(codes.FailedPrecondition, err.Error())
		}
		list.Discovery = documents
	}
	return list, nil
}

// RotateJWTKey prepares a new key, unless one is prepared already. The leader activates it later.
func (s service) RotateJWTKey(ctx context.Context, _ *adminv1.RotateJWTKeyRequest) (*adminv1.JWTKeyList, error) {
	actor, err := s.env.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	if s.settings == nil {
		return nil, status.Error(codes.FailedPrecondition, csr.ErrJWTDisabled.Error())
	}
	fresh, err := s.keys.generate()
	if err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	detail := "jwt rotate: create key " + fresh.ID + " unless one is prepared"
	if err := access.Record(ctx, s.env.Log, actor, detail); err != nil {
		return nil, err
	}
	var id string
	if err := s.env.Authority.Change(ctx, func(next *document.Document) error {
		state := stateOf(s.env.Authority, next)
		if k := state.JWTKeys.In(document.JWTPrepared); k != nil {
			id = k.ID
			return replica.ErrUnchanged
		}
		if n := len(state.JWTKeys.Published()); n >= maxKeys {
			return fmt.Errorf("%d JWT keys are published, which is the limit; wait until a retiring one is removed", n)
		}
		id = fresh.ID
		state.AddJWTKey(fresh)
		return nil
	}); err != nil {
		return nil, access.ChangeError(err, listCommand)
	}
	list := s.Status()
	list.Next = id
	return list, nil
}

// TaintJWTKey withdraws a key at once, and waits until that has taken effect.
func (s service) TaintJWTKey(ctx context.Context, q *adminv1.TaintJWTKeyRequest) (*adminv1.JWTKeyList, error) {
	if err := access.Audited(ctx, s.env.ActorOf, s.env.Log, fmt.Sprintf("jwt taint %.64q", q.GetId())); err != nil {
		return nil, err
	}
	if err := s.env.Authority.Change(ctx, func(next *document.Document) error {
		return taintKey(stateOf(s.env.Authority, next), q.GetId())
	}); err != nil {
		return nil, access.ChangeError(err, listCommand)
	}
	return s.awaitTaint(ctx, q.GetId(), s.env.Authority.Document().Version), nil
}

// taintKey taints a key of this CA, or of one of its clusters.
func taintKey(s *document.DomainState, id string) error {
	switch x := ownerOf(s, id); {
	case s.TaintJWTKey(id, time.Now()): // a key of this CA, which is now tainted
	case s.JWTKeys.Get(id) != nil, x != nil && x.JWT.Key(id).Tainted: // already tainted
		return replica.ErrUnchanged
	case x != nil:
		x.JWT.Key(id).Tainted = true
	case fromParent(s, id) != nil:
		return fmt.Errorf("JWT key %s belongs to another CA of the fleet; taint it there, or at the parent", id)
	default:
		return fmt.Errorf("there is no JWT key %.64q; `%s` lists them", id, listCommand)
	}
	return nil
}

// awaitTaint waits until a document version has reached the replicas and this server's agents, the fleet knows of the
// taint, and a key signs again. After taintWait, it reports what is missing.
func (c *Controller) awaitTaint(ctx context.Context, id string, version uint64) *adminv1.JWTKeyList {
	ctx, cancel := context.WithTimeout(ctx, taintWait)
	defer cancel()
	for {
		sent := c.publisher.published.Load().version >= version
		list := c.Status()
		records := c.env.Replicas.Others()
		for _, l := range c.env.Authority.Document().Live() {
			has := sent
			if l.Replica != c.env.Authority.ReplicaName() {
				has = slices.ContainsFunc(records, func(n statusrecord.Record) bool {
					return n.Replica == l.Replica && n.Acknowledged >= version
				})
			}
			if !has {
				list.ReplicasBehind = append(list.ReplicasBehind, l.Replica)
			}
		}
		list.FleetBehind = unawareOfTaint(currentState(c.env.Authority), id, time.Now())
		confirmed := list.AgentsBehind == 0 && len(list.ReplicasBehind) == 0 && len(list.FleetBehind) == 0
		if ctx.Err() != nil || (list.Error == "" && confirmed) {
			return list
		}
		clock.Sleep(ctx, pollUrgent)
	}
}
