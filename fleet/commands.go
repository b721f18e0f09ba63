package fleet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// Commands changes the parent's records in the name of an admin, and audits each change. This file has `downstream
// forget` and `allow`, join.go has `add`, and terms.go has `set` and `defaults`.
type Commands struct {
	domain    trust.Domain
	authority *authority.Manager
	clusters  *Clusters
	rotation  Rotation
	advice    advice.Setup
	log       *audit.Log
}

// Forget makes rotations stop waiting for a downstream server. A server that follows is also refused from then on. Its
// last CRLs are kept, so that its revocations stay in effect. Forget returns the server as it was before.
func (s *Commands) Forget(ctx context.Context, actor, name string) (*adminv1.DownstreamCluster, error) {
	now := time.Now().UTC()
	var ifStolen advice.Remedy
	forget := func(state *document.DomainState, x *document.DownstreamServer) error {
		if x == nil {
			state.DownstreamIssuers = slices.DeleteFunc(state.DownstreamIssuers,
				func(b document.DownstreamIssuers) bool { return b.To == name })
		} else if x.Forgotten.IsZero() {
			x.Forgotten = now
		}
		ifStolen = advice.CA{Setup: s.advice, State: state}.ShutOut(x)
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
func (s *Commands) Allow(ctx context.Context, actor, name string) (*adminv1.DownstreamCluster, error) {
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

// checkAdmits refuses a command that would admit a cluster for which this CA could not sign an issuer.
func (s *Commands) checkAdmits(ctx context.Context) error {
	s.authority.Refresh(ctx) // validate against the newest document
	if err := s.rotation.CheckSignsIssuers(ctx, true); err != nil {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	return nil
}

// change commits a command on the named server, and returns the server as it was before. do makes the change. It gets a
// nil record for a server that does not follow.
func (s *Commands) change(
	ctx context.Context, actor, command, name string, do func(*document.DomainState, *document.DownstreamServer) error,
) (*adminv1.DownstreamCluster, error) {
	before := &adminv1.DownstreamCluster{Name: name, Identity: name}
	err := s.commit(ctx, actor, "downstream "+command+" "+name, func(next *document.Document) error {
		state := next.State(s.domain)
		x, err := find(state, name)
		if err != nil {
			return err
		} else if x != nil {
			before = s.clusters.describe(next, x)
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
func (s *Commands) commit(ctx context.Context, actor, detail string, apply func(*document.Document) error) error {
	a := s.authority
	a.Refresh(ctx) // validate against the newest document
	if err := apply(a.Document().Clone()); err != nil {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	if err := access.Record(ctx, s.log, actor, detail); err != nil {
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
