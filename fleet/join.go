package fleet

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// This file has the parent's side of joining: an admin adds a cluster. Its server then authenticates; see joined.go.

// Limits of a join token's lifetime, and of the issuers that it allows.
const (
	minLifetime       = 10 * time.Second
	maxTokenLifetime  = 30 * 24 * time.Hour
	maxIssuerLifetime = 10 * 365 * 24 * time.Hour
)

// Add creates the join token of a cluster, and returns it with what the cluster needs to trust this CA. An earlier
// token of that name becomes invalid.
func (s *Commands) Add(
	ctx context.Context, actor string, q *adminv1.AddDownstreamRequest,
) (*adminv1.AddDownstreamResponse, error) {
	ttl := q.GetTokenLifetime().AsDuration()
	lifetime := q.GetIssuerLifetime().AsDuration()
	if err := cmp.Or(CheckName(q.GetName()), checkLifetime("the join token", ttl, maxTokenLifetime),
		checkLifetime("the issuers", lifetime, maxIssuerLifetime)); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	if err := s.checkAdmits(ctx); err != nil {
		return nil, err
	}
	a := s.authority
	token := joinTokenPrefix + rand.Text()
	sum := sha256.Sum256([]byte(token))
	now := time.Now().UTC()
	join := &document.DownstreamJoin{
		Token: sum[:], Created: now, Expires: now.Add(ttl).Truncate(time.Second), MaxLifetime: lifetime,
	}
	a.Refresh(ctx) // for the newest terms
	existing := a.Document().Of(s.domain).Downstream.Get(q.GetName(), document.JoinedAccount)
	if existing != nil && existing.Join != nil && q.GetKeepIssuerLifetime() {
		join.MaxLifetime = existing.Join.MaxLifetime
		join.Exact = existing.Join.Exact
	}
	var resp *adminv1.AddDownstreamResponse
	apply := func(next *document.Document) (err error) {
		if resp, err = joinTerms(next, s.domain); err != nil {
			return err
		}
		if err = permitJoin(next, s.domain, q.GetName(), join, q.GetReplace()); err != nil {
			return err
		}
		state := next.State(s.domain)
		x := state.Downstream.Get(q.GetName(), document.JoinedAccount)
		choose(&x.JWTKeys, q.ShareJwtKeys)
		resp.SharesJwtKeys = state.Hierarchy().SharesJWTKeys(x)
		return nil
	}
	detail := fmt.Sprintf("downstream add %s: join token until %s, issuers for %s", q.GetName(),
		text.Time(join.Expires), text.FlagValue(join.MaxLifetime))
	if q.GetReplace() {
		detail += ", replacing any server of that name"
	}
	if err := s.commit(ctx, actor, detail+choiceText("share-jwt-keys", q.ShareJwtKeys), apply); err != nil {
		return nil, err
	}
	resp.JoinToken = token
	resp.Expires = rpc.Timestamp(join.Expires)
	resp.IssuerLifetime = durationpb.New(join.MaxLifetime)
	resp.RefusesReplaced = true // for commands of 0.9.0
	return resp, nil
}

// checkLifetime checks that d is between minLifetime and most. of names what it is the lifetime of.
func checkLifetime(of string, d, most time.Duration) error {
	if d < minLifetime || d > most {
		return fmt.Errorf("the lifetime of %s must be between %s and %s, not %s",
			of, minLifetime, text.FlagValue(most), text.FlagValue(d))
	}
	return nil
}

// joinTerms returns what a new cluster starts with, or why this CA cannot take one now.
func joinTerms(d *document.Document, td trust.Domain) (*adminv1.AddDownstreamResponse, error) {
	root, err := d.Active(td, document.KindRoot)
	if err != nil {
		return nil, err
	}
	cert, err := root.X509()
	if err != nil {
		return nil, err
	}
	return &adminv1.AddDownstreamResponse{
		TrustDomain: root.DomainOf(d.CurrentDomain(td)).String(), Root: cert.Raw,
		Pin: trust.KeyFingerprint(d.Of(td).BundleKey.Public),
	}, nil
}

// permitJoin stores a join token in the record of the named cluster, which it creates if necessary. If it replaces a
// server, that server's issuers and CRLs stay in the record, because they are still valid.
func permitJoin(d *document.Document, td trust.Domain, name string, join *document.DownstreamJoin, replace bool) error {
	s := d.State(td)
	d.BeginFleet(s)
	for i := range s.Downstream {
		if x := &s.Downstream[i]; x.Cluster == name && x.Account != document.JoinedAccount {
			return fmt.Errorf("cluster %s already follows this CA with the service account %s; choose another name",
				name, x.Account)
		}
	}
	x := s.Downstream.Get(name, document.JoinedAccount)
	if x == nil {
		s.Downstream = append(s.Downstream, document.DownstreamServer{Cluster: name, Account: document.JoinedAccount})
		x = &s.Downstream[len(s.Downstream)-1]
	}
	if x.Join.Joined() && !replace {
		return fmt.Errorf("cluster %s has already joined; choose another name, or pass --replace to refuse its "+
			"present CA and admit a new one", name)
	}
	x.Join = join.After(x.Join)
	x.Forgotten = time.Time{}
	x.Inventory.Pin = ""
	return nil
}

// joinedID returns the SPIFFE ID under which a cluster that has joined with a token is known.
func joinedID(d *document.Document, td trust.Domain, cluster string) trust.ID {
	return trust.SystemID(d.CurrentDomain(td), "downstream/"+cluster)
}
