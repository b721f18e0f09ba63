package fleet

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// This file has the parent's side of joining: an admin adds a cluster, and its server authenticates.

// Limits of a join token's lifetime, and of the issuers that it allows.
const (
	minLifetime       = 10 * time.Second
	maxTokenLifetime  = 30 * 24 * time.Hour
	maxIssuerLifetime = 10 * 365 * 24 * time.Hour
)

// keyCredential starts the CredentialID of a joined server. Its CA pin follows.
const keyCredential = "key="

// AddDownstream calls Add in the name of the caller.
func (s adminService) AddDownstream(
	ctx context.Context, q *adminv1.AddDownstreamRequest,
) (*adminv1.AddDownstreamResponse, error) {
	return asCaller(ctx, s.Add, q)
}

// Add creates the join token of a cluster, and returns it with what the cluster needs to trust this CA. An earlier
// token of that name becomes invalid.
func (s *Service) Add(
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
	a := s.env.Authority
	token := joinTokenPrefix + rand.Text()
	sum := sha256.Sum256([]byte(token))
	now := time.Now().UTC()
	join := &document.DownstreamJoin{
		Token: sum[:], Created: now, Expires: now.Add(ttl).Truncate(time.Second), MaxLifetime: lifetime,
	}
	a.Refresh(ctx) // for the newest terms
	existing := a.Document().Of(s.env.Domain).Downstream.Get(q.GetName(), document.JoinedAccount)
	if existing != nil && existing.Join != nil && q.GetKeepIssuerLifetime() {
		join.MaxLifetime = existing.Join.MaxLifetime
		join.Exact = existing.Join.Exact
	}
	var resp *adminv1.AddDownstreamResponse
	apply := func(next *document.Document) (err error) {
		if resp, err = joinTerms(next, s.env.Domain); err != nil {
			return err
		}
		if err = permitJoin(next, s.env.Domain, q.GetName(), join, q.GetReplace()); err != nil {
			return err
		}
		state := next.State(s.env.Domain)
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

func unauthenticated(reason, format string, args ...any) error {
	return &csr.Denial{Code: codes.Unauthenticated, Reason: reason, Detail: fmt.Sprintf(format, args...)}
}

// Authenticate identifies a cluster by its signed token; see join_token.go. The first call with a valid join token
// stores the caller's key. It implements csr.JoinedServers.
func (s *Service) Authenticate(ctx context.Context, token string) (csr.Caller, error) {
	c, err := parseSigned(token)
	if err != nil {
		return csr.Caller{}, unauthenticated(csr.ReasonTokenMalformed, "%v", err)
	}
	doc := s.env.Authority.Document()
	now := time.Now()
	joined, err := checkClaims(doc.Of(s.env.Domain), c, now)
	if err == nil && !joined {
		err = s.useJoinToken(ctx, c, now)
	}
	if err != nil {
		return csr.Caller{}, err
	}
	return csr.Caller{
		ID: joinedID(doc, s.env.Domain, c.Cluster), Cluster: c.Cluster,
		CredentialID: keyCredential + trust.KeyFingerprint(c.Key),
	}, nil
}

// checkClaims accepts the key with which the cluster has joined, and then returns true. It accepts another key only
// with a valid, unused join token, and then returns false.
func checkClaims(s *document.DomainState, c claims, now time.Time) (joined bool, _ error) {
	x := s.Downstream.Get(c.Cluster, document.JoinedAccount)
	sum := sha256.Sum256([]byte(c.Join))
	switch {
	case s.BundleKey == nil || !namesParent(s, c.Parent):
		return false, unauthenticated(csr.ReasonTokenMalformed, "the token of cluster %s is for another parent", c.Cluster)
	case c.Time < now.Add(-maxSkew).Unix() || c.Time > now.Add(maxSkew).Unix():
		return false, unauthenticated(csr.ReasonTokenExpired, "the clock of cluster %s is more than %s off",
			c.Cluster, text.FlagValue(maxSkew))
	case x == nil || x.Join == nil:
		return false, unauthenticated(csr.ReasonJoinToken,
			"cluster %s was not added; run `chancery downstream add %[1]s --server HOST:PORT`", c.Cluster)
	case x.Join.Pin == trust.KeyFingerprint(c.Key):
		return true, nil
	case subtle.ConstantTimeCompare(sum[:], x.Join.Token) != 1:
		return false, unauthenticated(csr.ReasonJoinToken,
			"cluster %s has not joined with this key, and sent no join token or a replaced one", c.Cluster)
	case x.Join.Joined():
		return false, unauthenticated(csr.ReasonTokenReplayed, "the CA with key %s has used the join token of cluster "+
			"%s; if that was an earlier installation, add the cluster again with --replace", x.Join.Pin, c.Cluster)
	case !now.Before(x.Join.Expires):
		return false, unauthenticated(csr.ReasonTokenExpired, "the join token of cluster %s expired at %s; add "+
			"the cluster again", c.Cluster, text.Time(x.Join.Expires))
	case !x.Forgotten.IsZero():
		return false, unauthenticated(csr.ReasonJoinToken, "cluster %s was forgotten before it joined", c.Cluster)
	// A copy of the cluster may have that key too.
	case x.Join.Refuses(trust.KeyFingerprint(c.Key)) || s.Fleet.Refuses(trust.KeyFingerprint(c.Key)):
		return false, unauthenticated(csr.ReasonKeyReplaced, "an admin has replaced this key of cluster %s; its "+
			"servers make another", c.Cluster)
	}
	return false, nil
}

// namesParent reports whether pin is that of this CA's bundle key, or of one of its predecessors. A key that the
// recovery key has overruled does not count, because a token for it may have been given to a thief.
func namesParent(s *document.DomainState, pin string) bool {
	return pin == s.BundleKey.Pin() || slices.Contains(s.History().Predecessors(s.BundleKey.Public), pin)
}

// useJoinToken binds a cluster's record to the caller's key. The document's compare-and-swap admits only one key.
func (s *Service) useJoinToken(ctx context.Context, c claims, now time.Time) error {
	pin := trust.KeyFingerprint(c.Key)
	err := s.env.Log.Append(audit.Record{
		Event: audit.Admin, Actor: "cluster " + c.Cluster, Detail: "joining with its join token, as the CA with key " + pin,
	})
	if err == nil {
		err = s.env.Authority.Change(ctx, func(next *document.Document) error {
			state := next.State(s.env.Domain)
			if joined, err := checkClaims(state, c, now); err != nil || joined {
				return cmp.Or(err, replica.ErrUnchanged)
			}
			x := state.Downstream.Get(c.Cluster, document.JoinedAccount)
			join := *x.Join
			join.Pin = pin
			x.Join = &join
			return nil
		})
	}
	if denial, is := errors.AsType[*csr.Denial](err); is {
		return denial
	} else if err != nil {
		return &csr.Denial{Code: codes.Unavailable, Reason: csr.ReasonNotReady, RetryAfter: time.Second,
			Detail: fmt.Sprintf("cannot record that cluster %s has joined: %v", c.Cluster, err)}
	}
	return nil
}

// MaxLifetime returns the longest lifetime of the issuers of a cluster that an admin has added, or 0 for any other. It
// implements csr.JoinedServers.
func (s *Service) MaxLifetime(cluster string) time.Duration {
	x := s.env.Authority.Document().Of(s.env.Domain).Downstream.Get(cluster, document.JoinedAccount)
	if x == nil || x.Join == nil {
		return 0
	}
	return x.Join.MaxLifetime
}

// checkKey refuses a joined server that an admin has replaced since it authenticated.
func checkKey(s *document.DomainState, k key, credential string) *csr.Denial {
	x := s.Downstream.Get(k.cluster, k.account)
	hasCurrentKey := x != nil && x.Join.Joined() && credential == keyCredential+x.Join.Pin
	if k.account != document.JoinedAccount || hasCurrentKey {
		return nil
	}
	return &csr.Denial{Code: codes.PermissionDenied, Reason: csr.ReasonIdentity, Detail: fmt.Sprintf(
		"an admin of the parent has replaced cluster %s; install its new join token", k.cluster)}
}
