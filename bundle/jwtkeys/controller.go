package jwtkeys

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// Authority is a replica's copy of the authority document; see replica.Replica.
type Authority interface {
	ReplicaName() string
	Domain() trust.Domain
	Document() *document.Document
	NextDocument() <-chan struct{}
	Err() error
	IsLeader() bool
	Change(context.Context, func(*document.Document) error) error
	ChangeAsLeader(context.Context, func(*document.Document) error) error
}

// Agents delivers JWT bundles; see hub.Hub.
type Agents interface {
	PublishJWT(hub.JWTUpdate) error
	JWTBehind(version uint64) int
}

// Replicas holds the status records of the replicas; see statusrecord.Store.
type Replicas interface {
	Others() []statusrecord.Record
}

// BundleKey signs the JWT keys for agents.
type BundleKey interface {
	BundleSigner() (*trust.BundleSigner, error)
}

// Env holds the parts of the server that a Controller uses.
type Env struct {
	Authority  Authority
	Agents     Agents
	Replicas   Replicas
	Sealer     *keys.Sealer
	Clock      *clock.Monitor // may be nil
	BundleKey  BundleKey
	Readers    time.Duration // how long readers of the bundle endpoint need to get a new key
	Follows    bool          // the config pins a parent
	Cluster    string        // this cluster's name at the parent; empty if it is the only one
	Log        *audit.Log
	ActorOf    access.ActorFunc
	RecordRead access.RecordReadFunc
	Logger     *slog.Logger
	Metrics    prometheus.Registerer // nil for none
}

// Controller manages the JWT keys. It also runs on a server that does not sign tokens, which still delivers the keys
// of other replicas and of federated trust domains.
type Controller struct {
	Signer    *Signer
	Discovery *Discovery

	settings  *Settings // nil if not enabled
	env       Env
	keys      *keyMaker
	publisher *publisher
	confirmer *confirmer
	leader    *leader
	failure   *task.Failure // the error of the last pass
}

const (
	// pollEvery is the interval at which deadlines and leadership are checked. pollUrgent applies while no key
	// signs, or agents are to acknowledge one.
	pollEvery  = time.Second
	pollUrgent = 100 * time.Millisecond
	// storeTime bounds one pass.
	storeTime = 30 * time.Second
)

// Open returns a Controller. s is nil on a server that signs no tokens.
func Open(s *Settings, env Env) *Controller {
	c := &Controller{settings: s, env: env}
	c.keys = &keyMaker{settings: s, authority: env.Authority, sealer: env.Sealer}
	c.Signer = &Signer{settings: s, authority: env.Authority, keys: c.keys}
	c.Discovery = &Discovery{settings: s, authority: env.Authority, logger: env.Logger}
	c.publisher = &publisher{authority: env.Authority, agents: env.Agents, bundleKey: env.BundleKey, logger: env.Logger}
	c.publisher.published.Store(new(published))
	c.confirmer = &confirmer{
		authority: env.Authority, agents: env.Agents, clock: env.Clock, keys: c.keys, publisher: c.publisher,
		cacheTime: cacheTime(s, env.Readers),
	}
	if s != nil {
		c.confirmer.longestTTL = s.LongestTTL()
	}
	c.leader = &leader{
		settings: s, authority: env.Authority, keys: c.keys, clock: env.Clock, follows: env.Follows, cluster: env.Cluster,
		log: env.Log, logger: env.Logger,
	}
	c.failure = &task.Failure{Logger: env.Logger, Message: "cannot update the JWT keys; retrying", EachReason: true}
	if env.Metrics != nil {
		env.Metrics.MustRegister(metrics{c})
	}
	return c
}

// stateOf returns a document's state for the CA, never nil.
func stateOf(a Authority, doc *document.Document) *document.DomainState {
	return doc.OrEmpty(a.Domain())
}

// currentState returns the CA's state in the newest document, never nil.
func currentState(a Authority) *document.DomainState { return stateOf(a, a.Document()) }

// Run manages the keys and serves discovery until ctx is canceled.
func (c *Controller) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return c.Discovery.serve(ctx) })
	loop := task.Loop{
		Changed: task.Signals{c.env.Authority.NextDocument}, Failure: c.failure,
		Retry: backoff.Backoff{Initial: pollEvery, Max: 30 * time.Second}, // each attempt is audited
	}
	g.Go(func() error { return loop.RunTimed(ctx, c.step) })
	return g.Wait()
}

// step runs one pass, and returns the time until the next.
func (c *Controller) step(ctx context.Context) (time.Duration, error) {
	err := c.reconcile(ctx)
	s := currentState(c.env.Authority)
	prepared := s.JWTKeys.In(document.JWTPrepared)
	unconfirmedHere := prepared != nil && !slices.Contains(prepared.Replicas, c.env.Authority.ReplicaName())
	lacksActiveKey := c.settings != nil && s.JWTKeys.In(document.JWTActive) == nil
	if unconfirmedHere || lacksActiveKey {
		return pollUrgent, err
	}
	return pollEvery, err
}

// reconcile sends the keys to the agents, confirms them, and makes the change that is due if this replica is the
// leader.
func (c *Controller) reconcile(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, storeTime)
	defer cancel()
	doc := c.env.Authority.Document()
	err := c.publisher.publish(doc)
	if err == nil {
		err = c.confirmer.confirm(ctx, doc)
	} else if c.settings == nil && len(stateOf(c.env.Authority, doc).JWTKeys) == 0 {
		err = nil // there is no bundle key, which is reported elsewhere
	}
	if leadErr := c.leader.lead(ctx); !errors.Is(leadErr, replica.ErrNotLeader) {
		err = errors.Join(err, leadErr)
	}
	return err
}
