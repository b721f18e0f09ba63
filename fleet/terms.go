package fleet

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
)

// This file changes the terms of one cluster, and the defaults of the fleet. The terms are the lifetime of the
// cluster's issuers, and whether it shares its JWT keys.

// Set changes the terms of a cluster, and returns the cluster with the new terms. The cluster keeps its credential and
// its issuers.
func (s *Commands) Set(
	ctx context.Context, actor string, q *adminv1.SetDownstreamRequest,
) (after *adminv1.DownstreamCluster, _ error) {
	lifetime := q.GetIssuerLifetime().AsDuration()
	detail := choiceText("share-jwt-keys", q.ShareJwtKeys)
	if q.GetIssuerLifetime() != nil {
		if err := checkLifetime("the issuers", lifetime, maxIssuerLifetime); err != nil {
			return nil, status.Error(codes.InvalidArgument, err.Error())
		}
		detail += " --issuer-lifetime=" + text.FlagValue(lifetime)
	}
	if detail == "" {
		return nil, status.Error(codes.InvalidArgument, "nothing to change: pass --issuer-lifetime or --share-jwt-keys")
	}
	err := s.commit(ctx, actor, "downstream set "+q.GetName()+detail, func(next *document.Document) error {
		x, err := find(next.State(s.domain), q.GetName())
		switch {
		case err != nil:
			return err
		case x == nil:
			return fmt.Errorf("%s does not follow this CA; its entry in `issuers` has its terms", q.GetName())
		case lifetime != 0:
			if err := setLifetime(x, lifetime); err != nil {
				return err
			}
		}
		choose(&x.JWTKeys, q.ShareJwtKeys)
		after = s.clusters.describe(next, x)
		return nil
	})
	return after, err
}

// setLifetime fixes the lifetime of the issuers of a cluster that has joined with a token.
func setLifetime(x *document.DownstreamServer, lifetime time.Duration) error {
	if x.Join == nil {
		return fmt.Errorf("cluster %s authenticates with a service account; change maxLifetime of its entry in "+
			"`issuers`, and its own parent.lifetime", x.Cluster)
	}
	x.Join = new(*x.Join)
	x.Join.MaxLifetime = lifetime
	x.Join.Exact = true
	return nil
}

// IssuerLifetime returns the lifetime of a caller's next issuer. A lifetime that an admin has set overrules the one
// that the caller asked for.
func IssuerLifetime(s *document.DomainState, who audit.Requester, asked time.Duration) time.Duration {
	k := keyOf(who)
	if x := s.Downstream.Get(k.cluster, k.account); x != nil && x.Join != nil && x.Join.Exact {
		return x.Join.MaxLifetime
	}
	return asked
}

// SetDefaults changes what the fleet shares, and returns the result.
func (s *Commands) SetDefaults(
	ctx context.Context, actor string, q *adminv1.SetFleetDefaultsRequest,
) (after *adminv1.FleetDefaults, _ error) {
	detail := choiceText("share-jwt-keys", q.ShareJwtKeys) + choiceText("inherit-federation", q.InheritFederation)
	if detail == "" {
		return nil, status.Error(codes.InvalidArgument, "nothing to change: pass --share-jwt-keys or --inherit-federation")
	}
	err := s.commit(ctx, actor, "downstream defaults"+detail, func(next *document.Document) error {
		state := next.State(s.domain)
		if state.Parent != nil {
			return errors.New("this CA follows a parent; run the command there")
		}
		choose(&state.Fleet.JWTKeys, q.ShareJwtKeys)
		choose(&state.Fleet.Federation, q.InheritFederation)
		after = defaultsOf(next, state)
		return nil
	})
	return after, err
}

// defaultsOf describes the fleet's defaults. Before the first cluster is added, it describes those that the fleet will
// begin with.
func defaultsOf(d *document.Document, s *document.DomainState) *adminv1.FleetDefaults {
	begun := *s
	d.BeginFleet(&begun)
	out := &adminv1.FleetDefaults{
		ShareJwtKeys:      begun.Fleet.JWTKeys == document.Shared,
		InheritFederation: begun.Fleet.Federation == document.Shared,
		Unapplied:         unappliedOf(s),
	}
	for i := range s.Downstream {
		if x := &s.Downstream[i]; s.Hierarchy().SharesJWTKeys(x) {
			out.Sharing = append(out.Sharing, s.Downstream.Name(x))
		}
	}
	return out
}

// unappliedOf says which clusters may share their JWT keys, but have none in the fleet yet.
func unappliedOf(s *document.DomainState) map[string]string {
	all := map[string]string{}
	for i := range s.Downstream {
		x := &s.Downstream[i]
		switch name := s.Downstream.Name(x); {
		case !s.Hierarchy().SharesJWTKeys(x) || len(x.JWT.Published()) > 0:
		case x.Report == nil:
			all[name] = "may share its JWT keys, but has not reported yet"
		default:
			all[name] = "may share its JWT keys, but the fleet has none of them yet. They arrive within a minute, if " +
				"it issues JWT-SVIDs and has run `chancery state upgrade`"
		}
	}
	return all
}

// choose stores an admin's choice to share or not. share is nil if the admin has made none.
func choose(stored *document.Sharing, share *bool) {
	switch {
	case share == nil:
	case *share:
		*stored = document.Shared
	default:
		*stored = document.Separate
	}
}

// choiceText returns a choice as a flag for the audit log, such as " --share-jwt-keys=true", or "" if there is none.
func choiceText(flag string, share *bool) string {
	if share == nil {
		return ""
	}
	return fmt.Sprintf(" --%s=%t", flag, *share)
}

// issuerLifetime returns the longest lifetime of a server's issuers. It is nil for a server whose terms are in the
// config.
func issuerLifetime(x *document.DownstreamServer) *durationpb.Duration {
	if x.Join == nil {
		return nil
	}
	return durationpb.New(x.Join.MaxLifetime)
}
