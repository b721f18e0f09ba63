package follow

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/bundle/federation"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// Authority is a replica's copy of the authority document; see replica.Replica.
type Authority interface {
	ReplicaName() string
	Domain() trust.Domain
	Document() *document.Document
	NextDocument() <-chan struct{}
	IsLeader() bool
	Change(context.Context, func(*document.Document) error) error
}

// Agents describes this server's agents; see hub.Hub.
type Agents interface {
	Counts() (agents, acknowledged int)
}

// Env holds the parts of the server that a Controller uses.
type Env struct {
	Authority  Authority
	Agents     Agents
	Log        *audit.Log
	ActorOf    access.ActorFunc
	RecordRead access.RecordReadFunc
	Logger     *slog.Logger
}

// Controller follows SPIRE's bundle.
type Controller struct {
	env     Env
	poller  atomic.Pointer[federation.Poller] // of the stored endpoint; nil if there is none
	refused atomic.Pointer[string]            // the last refusal of a polled bundle
}

const (
	// storeTime bounds the storing of a bundle.
	storeTime = 30 * time.Second
	// serverPath is the path of the SPIFFE ID of SPIRE's server.
	serverPath = "/spire/server"
)

// New returns a Controller.
func New(env Env) *Controller { return &Controller{env: env} }

// stateOf returns this CA's state in a document, or an empty one.
func (c *Controller) stateOf(doc *document.Document) *document.DomainState {
	return cmp.Or(doc.Of(c.env.Authority.Domain()), new(document.DomainState))
}

func (c *Controller) state() *document.DomainState { return c.stateOf(c.env.Authority.Document()) }

func (c *Controller) domain() trust.Domain {
	return c.env.Authority.Document().CurrentDomain(c.env.Authority.Domain())
}

// endpointOf returns SPIRE's stored bundle endpoint, or the zero value.
func endpointOf(s *document.DomainState) (e document.FollowedEndpoint) {
	if s.Followed != nil {
		e = s.Followed.Endpoint
	}
	return e
}

// Run polls the stored endpoint while this replica is the leader, until ctx is canceled.
func (c *Controller) Run(ctx context.Context) error {
	var polled document.FollowedEndpoint
	stop := func() {}
	defer func() { stop() }()
	return task.Loop{Changed: task.Signals{c.env.Authority.NextDocument}}.Run(ctx, task.Do(func() {
		if e := endpointOf(c.state()); e != polled {
			stop()
			polled = e
			stop = c.poll(ctx, e)
		}
	}))
}

// poll starts polling an endpoint, if there is one.
func (c *Controller) poll(ctx context.Context, e document.FollowedEndpoint) (stop func()) {
	c.poller.Store(nil)
	if e.URL == "" {
		return func() {}
	}
	client, err := c.client(e, func() *document.Followed { return c.state().Followed })
	if err != nil { // it was checked before it was stored
		c.env.Logger.Error("cannot poll SPIRE's bundle endpoint", "reason", err.Error())
		return func() {}
	}
	p := federation.NewPoller(federation.PollerConfig{
		Clients: []*federation.Client{client}, Replica: c.env.Authority, Store: polledEndpoint{c, e},
		Logger: c.env.Logger,
	})
	c.poller.Store(p)
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { p.Run(ctx) })
	return func() { cancel(); running.Wait() }
}

// polledEndpoint is the federation.Store for the bundles of one endpoint.
type polledEndpoint struct {
	controller *Controller
	endpoint   document.FollowedEndpoint
}

// RefreshHint always returns the shortest interval, because all workloads need a new root of SPIRE's, and not only
// those that talk to a federated partner.
func (polledEndpoint) RefreshHint(trust.Domain) (time.Duration, bool) {
	return federation.MinRefreshHint, true
}

// Take stores a polled bundle.
func (p polledEndpoint) Take(
	ctx context.Context, _ federation.Relationship, b *spiffebundle.Bundle, _ bool,
) (bool, error) {
	return p.controller.take(ctx, p.endpoint, b)
}

// take stores a polled bundle. A refusal is audited once while it repeats.
func (c *Controller) take(ctx context.Context, e document.FollowedEndpoint, b *spiffebundle.Bundle) (bool, error) {
	u := update{bundle: b, actor: audit.ServerActor(c.env.Authority.ReplicaName()), source: e.URL, polled: &e}
	changed, err := c.store(ctx, u)
	r, is := errors.AsType[*access.Rejection](err)
	if !is {
		c.refused.Store(nil)
	} else if was := c.refused.Swap(&r.Message); was == nil || *was != r.Message {
		c.audit(u.actor, r)
	}
	return changed, err
}

// Fetches returns the state of this server's fetches, if there is an endpoint.
func (c *Controller) Fetches() []federation.Status {
	if p := c.poller.Load(); p != nil {
		return p.Status()
	}
	return nil
}

// client returns a client for an endpoint. With https_spiffe, the record that known returns verifies it.
func (c *Controller) client(e document.FollowedEndpoint, known func() *document.Followed) (*federation.Client, error) {
	td := c.domain()
	config := federation.ClientConfig{
		Relationship: federation.Relationship{Domain: td, URL: e.URL, Profile: federation.Profile(e.Profile)},
		Bundle: func(trust.Domain) (*trust.Bundle, error) {
			if f := known(); f != nil {
				return verifier(c.state(), f, td)
			}
			return nil, errors.New("no bundle verifies the endpoint yet; also name a file with SPIRE's bundle")
		},
	}
	if e.ID != "" {
		id, err := trust.ParseID(e.ID)
		if err != nil || id.Domain() != td {
			return nil, access.Reject(ReasonEndpoint, "the endpoint's ID %.300q is not a SPIFFE ID in %s", e.ID, td)
		}
		config.Relationship.EndpointID = id
	}
	if e.Roots != "" {
		roots, err := trust.ParseCertificates([]byte(e.Roots))
		if err != nil {
			return nil, access.Reject(ReasonEndpoint, "the endpoint's roots: %v", err)
		}
		pool := pki.Pool(roots)
		config.Roots = func() (*x509.CertPool, error) { return pool, nil }
	}
	client, err := federation.NewClient(config)
	if err != nil {
		return nil, access.Reject(ReasonEndpoint, "%v", err)
	}
	return client, nil
}

// update is a bundle to be stored.
type update struct {
	bundle        *spiffebundle.Bundle
	actor, source string // who is audited, and where the bundle came from: an actor or a URL
	// force accepts an older bundle, or roots that name another trust domain. updateOnly refuses to start following.
	force, updateOnly bool
	endpoint          *document.FollowedEndpoint // replaces the stored one, if set
	polled            *document.FollowedEndpoint // must still be the stored one, if set
}

// apply stores an update in the next document. It returns replica.ErrUnchanged if that changes nothing.
func (c *Controller) apply(next *document.Document, u update) error {
	s := c.stateOf(next)
	previous := s.Followed
	switch {
	case u.polled != nil && endpointOf(s) != *u.polled:
		return replica.ErrUnchanged
	case previous == nil && u.updateOnly:
		return errNotFollowing
	case (s.Rotation != nil && s.Rotation.Migration != nil) ||
		next.CurrentDomain(c.env.Authority.Domain()) != u.bundle.Domain:
		return access.Reject(ReasonMigrating, "a migration to another trust domain is in progress; finish it first")
	}
	now := time.Now()
	f, err := accept(s, u.bundle, u.force, now)
	if err != nil {
		return err
	}
	f.Since = now.UTC().Truncate(time.Second)
	f.Actor = u.source
	f.Endpoint = endpointOf(s)
	if u.endpoint != nil {
		f.Endpoint = *u.endpoint
	}
	generation := s.Generation
	next.Follow(c.env.Authority.Domain(), f)
	sameBundle := previous != nil && s.Generation == generation && f.Sequence == previous.Sequence
	if sameBundle && f.Endpoint == previous.Endpoint && maps.EqualFunc(f.Ours, previous.Ours, time.Time.Equal) {
		return replica.ErrUnchanged
	}
	if _, err := next.Bundle(u.bundle.Domain); err != nil {
		return access.Reject(ReasonTooLarge, "%v", err)
	}
	return nil
}

var errNotFollowing = access.Reject(ReasonNotFollowing,
	"SPIRE's bundle is not followed; start with `chancery spire follow FILE`")

// store audits and then stores a bundle, and reports whether that changed anything.
func (c *Controller) store(ctx context.Context, u update) (changed bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, storeTime)
	defer cancel()
	audited := ""
	err = c.env.Authority.Change(ctx, func(next *document.Document) error {
		changed = false
		if err := c.apply(next, u); err != nil {
			return err
		}
		if detail := describe(c.stateOf(next).Followed, u); detail != audited { // a conflict repeats the change
			if err := access.Record(ctx, c.env.Log, u.actor, detail); err != nil {
				return err
			}
			audited = detail
		}
		changed = true
		return nil
	})
	if err != nil || !changed {
		return false, err
	}
	c.env.Logger.Info("SPIRE's bundle updated", "sequence", u.bundle.Sequence, "from", u.source)
	return true, nil
}

// describe returns the audit record's text for an update.
func describe(f *document.Followed, u update) string {
	detail := fmt.Sprintf("spire follow: sequence %d, roots %s, JWT keys %.80q, from %s",
		f.Sequence, rootIDs(f), keyIDs(f), u.source)
	if u.endpoint != nil {
		detail += ", endpoint " + cmp.Or(u.endpoint.URL, "none")
	}
	if u.force {
		detail += ", forced"
	}
	return detail
}

// audit records a rejection. Its message can quote a fetched bundle, so it is shortened.
func (c *Controller) audit(actor string, r *access.Rejection) {
	short := *r
	short.Message = text.Shorten(r.Message, 1000)
	short.Record(c.env.Log, actor, "spire follow")
}

// drop audits and then removes the followed bundle.
func (c *Controller) drop(ctx context.Context, actor, note string) (changed bool, err error) {
	if err := access.Record(ctx, c.env.Log, actor, "spire drop: "+text.Shorten(note, 1000)); err != nil {
		return false, err
	}
	err = c.env.Authority.Change(ctx, func(next *document.Document) error {
		changed = c.stateOf(next).Followed != nil
		if !changed {
			return replica.ErrUnchanged
		}
		next.Follow(c.env.Authority.Domain(), nil)
		return nil
	})
	return changed, err
}
