package authority

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/parent"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/trust/pki"
)

// Requests creates and stores the certificate signing requests for issuers under external roots.
//
// An external root is one whose key this CA does not have. Only Init or a rotation adds such a root, and its issuers
// arrive through Requests and Importer. Parent CAs and `authority import` share this path. An import accepts only the
// requested key under the known roots, so it never changes trust.
type Requests struct {
	config    Config
	replica   *replica.Replica
	sources   *Sources
	generator *Generator
}

// Request returns a certificate signing request for the next issuer, as Requests.ForAdmin does, without a running
// server. No server may have the store open.
func Request(ctx context.Context, c Config, actor, root string, fresh bool) ([]byte, error) {
	c.Idle = true
	a, err := load(ctx, c)
	if err != nil {
		return nil, err
	}
	return a.Requests.ForAdmin(ctx, actor, root, fresh)
}

// ForAdmin returns a DER certificate signing request for the next issuer, whose key it generates. A pending request is
// returned again unless fresh is set, which discards its key. Each root of a rotation has its own pending request. id
// is the ID of the root, or a prefix of it. If id is empty, it takes the root whose issuer is needed sooner.
func (rq *Requests) ForAdmin(ctx context.Context, actor, id string, fresh bool) ([]byte, error) {
	roots, err := rq.sources.importingRoots()
	if err != nil {
		return nil, err
	}
	roots = slices.DeleteFunc(roots, func(r ExternalRoot) bool { return !strings.HasPrefix(pki.ID(r.Certificate), id) })
	if id != "" && len(roots) != 1 {
		return nil, fmt.Errorf("root %.80q takes no imported issuer; `chancery authority show` lists the roots", id)
	}
	q := request{root: slices.MinFunc(roots, byRenewal), actor: actor, byAdmin: true, fresh: fresh}
	return rq.request(ctx, rq.replica.Change, q)
}

// byRenewal orders roots by the middle of their issuer's lifetime. A root without an issuer is first.
func byRenewal(x, y ExternalRoot) int {
	middle := func(a *document.Authority) time.Time {
		if a == nil {
			return time.Time{}
		}
		begin, lifetime, _ := a.Lifetime()
		return begin.Add(lifetime / 2)
	}
	return middle(x.Issuer).Compare(middle(y.Issuer))
}

// ForParent is like ForAdmin, but only the leader may call it. It replaces a pending request whose key cannot
// be opened, as after a change of the key store.
func (rq *Requests) ForParent(ctx context.Context, actor string, root ExternalRoot) ([]byte, error) {
	if _, err := rq.sources.importingRoots(); err != nil {
		return nil, err
	}
	c := rq.config
	q := request{root: root, actor: actor}
	if open := *requestSlot(rq.replica.Document().OrEmpty(c.Domain), root); open != nil {
		_, err := open.Open(ctx, c.Domain, c.Sealer, c.Keys)
		q.fresh = err != nil
	}
	return rq.request(ctx, rq.replica.ChangeAsLeader, q)
}

// request asks for an issuer under a root.
type request struct {
	root  ExternalRoot
	actor string
	// byAdmin is set if an admin asks, and not the renewal by a parent CA. fresh discards the pending request.
	byAdmin, fresh bool
}

// requestSlot returns where a state has the pending request for a root.
func requestSlot(state *document.DomainState, root ExternalRoot) **document.RequestedIssuer {
	if root.Successor {
		return &state.RequestedNext
	}
	return &state.Requested
}

// request returns the CSR of the pending request for q.root. It first stores a new request if there is none to reuse.
func (rq *Requests) request(ctx context.Context, change changer, q request) ([]byte, error) {
	c := rq.config
	doc := rq.replica.Document()
	var key document.Key
	var err error
	open := *requestSlot(doc.OrEmpty(c.Domain), q.root)
	// An admin does not get the request that the leader has made for a rotation's new root, because the old parent CA
	// may already have certified its key.
	sentToParent := open != nil && open == doc.OrEmpty(c.Domain).RequestedNext && q.byAdmin && !open.ByAdmin
	if open != nil && !q.fresh && !sentToParent {
		key, err = open.Open(ctx, c.Domain, c.Sealer, c.Keys)
	} else {
		key, err = rq.newRequest(ctx, change, q, open)
	}
	if err != nil {
		return nil, fmt.Errorf("requesting issuer: %w", err)
	}
	if doc.OrEmpty(c.Domain).Hierarchy().NeedsIntermediate(time.Now()) {
		return parent.RequestIntermediate(q.root.Domain, key.Signer)
	}
	return parent.Request(q.root.Domain, key.Signer)
}

// newRequest generates the key and stores the request, replacing open, the pending request that the caller has seen. It
// fails if another has been stored since.
func (rq *Requests) newRequest(
	ctx context.Context, change changer, q request, open *document.RequestedIssuer,
) (document.Key, error) {
	c := rq.config
	key, err := GenerateAuthorities(ctx, c.Keys, rq.keyType())
	if err != nil {
		return document.Key{}, err
	}
	id, err := keys.IDOf(key.Signer.Public())
	if err != nil {
		return document.Key{}, err
	}
	if err := c.Log.Announce(ctx, audit.Record{Actor: q.actor,
		Detail: "authority csr: issuer with key " + id}); err != nil {
		return document.Key{}, err
	}
	made, err := document.NewRequestedIssuer(c.Domain, id, key, c.Sealer)
	if err != nil {
		return document.Key{}, err
	}
	return key, change(ctx, func(next *document.Document) error {
		slot := requestSlot(next.OrEmpty(c.Domain), q.root)
		forNextRoot := slot == &next.OrEmpty(c.Domain).RequestedNext
		// The leader may have just asked the old parent. An admin's request replaces that one anyway.
		byLeader := forNextRoot && *slot != nil && !(*slot).ByAdmin
		if overrules := q.byAdmin && byLeader; !overrules && !sameRequest(*slot, open) {
			return errors.New("another issuer was requested or imported concurrently; try again")
		}
		*slot = new(*made)
		(*slot).ByAdmin = q.byAdmin && forNextRoot
		return nil
	})
}

// keyType returns the key type for an issuer request. The request serves the root whose issuer is needed sooner.
func (rq *Requests) keyType() ca.KeyType {
	svids := ""
	if roots := rq.sources.ExternalRoots(); len(roots) > 0 {
		state := rq.replica.Document().OrEmpty(rq.config.Domain)
		soonest := pki.ID(slices.MinFunc(roots, byRenewal).Certificate)
		svids = state.Authorities.SVIDKeyType(state.Authorities.Get(document.KindRoot, soonest))
	}
	return rq.generator.NextIssuerType("", ca.KeyType(svids))
}

// dropNeedless removes the requests that a rotation has left behind, with their keys. If the active root is
// external, one request stays: the one for the new root if the rotation reached it, and otherwise preferably the one
// for the old root.
func (rq *Requests) dropNeedless(ctx context.Context) error {
	hasRootKey := func(doc *document.Document) bool {
		root, err := doc.Active(rq.config.Domain, document.KindRoot)
		return err == nil && root.HasKey()
	}
	needless := func(doc *document.Document) bool {
		s := doc.OrEmpty(rq.config.Domain)
		if s.Rotation != nil {
			return false
		}
		return s.RequestedNext != nil || (s.Requested != nil && hasRootKey(doc))
	}
	if !needless(rq.replica.Document()) {
		return nil
	}
	return rq.replica.ChangeAsLeader(ctx, func(next *document.Document) error {
		if !needless(next) {
			return replica.ErrUnchanged
		}
		s := next.State(rq.config.Domain)
		if hasRootKey(next) {
			s.DropRequests(nil)
		} else if s.Requested != nil && !leftItsRoot(s) {
			s.RequestedNext = nil
		}
		s.MergeRequests()
		return nil
	})
}

// leftItsRoot reports whether the last rotation has reached its successor.
func leftItsRoot(s *document.DomainState) bool {
	return len(s.Past) > 0 && s.Past[0].Outcome == document.OutcomeDone
}

func sameRequest(a, b *document.RequestedIssuer) bool {
	return (a == nil) == (b == nil) && (a == nil || a.ID == b.ID)
}
