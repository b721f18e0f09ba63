package secrets

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/trust"
)

// Each renewal costs cert-manager a key and several writes, and may make programs reload or restart. So they are paced.
const (
	plannedRate = 20  // renewals each second
	urgentRate  = 100 // after a theft or a revocation, and in an urgent rotation
	// maxOpen limits the renewals in progress, so that cert-manager's other work does not wait behind a long queue. One
	// counts for at most openTime, so that stalled ones do not stop the others.
	maxOpen  = 100
	openTime = 20 * time.Second
)

// The intervals between passes, while renewals are due and otherwise. A signal starts a pass sooner.
const busyEvery, idleEvery = 250 * time.Millisecond, 5 * time.Second

// Cluster is the cluster that has the Certificates. *certmanager.Watch implements it.
type Cluster interface {
	Snapshot() *certmanager.Snapshot
	// Changed returns a channel that is closed when the snapshot changes.
	Changed() <-chan struct{}
	// Renew triggers an issuance, unless the Certificate has changed since its snapshot.
	Renew(ctx context.Context, c *certmanager.Certificate, reason, message string) error
}

// Replica is this server's copy of the authority document.
type Replica interface {
	Document() *document.Document
	NextDocument() <-chan struct{}
	IsLeader() bool
	ReplicaName() string
}

// Config configures a Controller.
type Config struct {
	Domain      trust.Domain
	Replica     Replica
	Cluster     Cluster
	Revocations revocation.Source
	Log         *audit.Log
	Logger      *slog.Logger
}

// Controller triggers the renewals of Secrets while this replica is the leader.
type Controller struct {
	Evidence *Evidence

	config   Config
	progress *progress
	failure  task.Failure

	// These fields are used only by Run's goroutine.
	planned, urgent *rate.Limiter
	leading         bool
	auditor         leftAuditor
}

// New returns a controller.
func New(c Config) *Controller {
	p := newProgress(time.Now())
	return &Controller{
		Evidence: &Evidence{cluster: c.Cluster, revocations: c.Revocations, progress: p}, config: c, progress: p,
		planned: rate.NewLimiter(plannedRate, plannedRate), urgent: rate.NewLimiter(urgentRate, urgentRate),
		failure: task.Failure{
			Logger: c.Logger, Message: "cannot trigger the renewal of a Secret; retrying",
			Recovered: "the renewals of Secrets can be triggered again",
		},
		auditor: leftAuditor{config: c},
	}
}

// Run follows the Secrets until ctx is canceled.
func (k *Controller) Run(ctx context.Context) error {
	changed := task.Signals{k.config.Cluster.Changed, k.config.Replica.NextDocument}
	loop := task.Loop{Changed: changed, Spacing: busyEvery}
	return loop.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		if k.reconcile(ctx, time.Now()) {
			return busyEvery, nil
		}
		return idleEvery, nil
	})
}

// reconcile triggers as many renewals as the pace allows, and reports whether more are waiting for their turn.
func (k *Controller) reconcile(ctx context.Context, now time.Time) (more bool) {
	doc := k.config.Replica.Document()
	state := doc.OrEmpty(k.config.Domain)
	snapshot := k.config.Cluster.Snapshot()
	leads := k.config.Replica.IsLeader()
	if leads && !k.leading { // the renewals may have had no leader for a while
		k.progress.restart(now)
	}
	k.leading = leads
	if snapshot.Err != nil {
		return false
	}
	t := NewTarget(state, k.config.Revocations.Revoked(), now)
	k.progress.observe(t, snapshot.Certificates)
	if !leads || doc.Format < document.FormatSecrets {
		k.failure.Record(ctx, task.ErrIdle)
		return false
	}
	k.auditor.record(state.Rotation, func() []string { return k.Evidence.leftBehind(t, snapshot) })
	queue, open := k.queue(t, snapshot.Certificates)
	if len(queue) == 0 && !k.progress.failing() {
		k.failure.Record(ctx, task.ErrIdle)
	}
	for _, x := range queue {
		pace := k.planned
		if r := state.Rotation; x.urgent || (r != nil && (r.Reason.Urgent() || r.Back)) {
			pace = k.urgent
		}
		// A slow API server must not let the target grow old.
		if open >= maxOpen || time.Since(now) > time.Second || !pace.Allow() {
			return true
		}
		open++
		message := "Chancery renews it, because " + string(x.need.reason)
		err := k.config.Cluster.Renew(ctx, x.Certificate, "Chancery", message)
		k.progress.triggered(x.UID, x.need, err, time.Now())
		if err != nil {
			err = fmt.Errorf("certificate %s: %w", x.Key(), err)
		}
		k.failure.Record(ctx, err)
	}
	return false
}

// due is a Certificate whose renewal may be triggered now.
type due struct {
	*certmanager.Certificate
	need   need
	urgent bool
	turn   int // its place in the queue
}

// queue returns the Certificates to trigger, and the number of renewals in progress. Urgent ones come first, and
// namespaces take turns.
func (k *Controller) queue(t *Target, all []*certmanager.Certificate) (queue []due, open int) {
	turns := map[string]int{}
	r := t.state.Rotation
	for _, c := range all {
		reason, urgent := t.Due(c)
		if reason == "" {
			continue
		}
		x, _ := k.progress.of(c.UID, r)
		n := need{reason, t.state.Generation, phaseOf(r)}
		failed := c.Refusal != nil && c.Refusal.Final && t.now.Sub(c.Refusal.Since).Abs() < stallTime
		if !x.began.IsZero() && t.now.Sub(x.began) < openTime && !failed {
			open++
		}
		if c.Issuing || (x.need == n && (failed || t.now.Before(x.retry))) {
			continue
		}
		if !urgent {
			if at, allowed := c.NextRenewal(t.now); !allowed || at.After(t.now) {
				continue
			}
		}
		turn := turns[c.Namespace]
		if !urgent {
			turn += len(all)
		}
		queue = append(queue, due{c, n, urgent, turn})
		turns[c.Namespace]++
	}
	slices.SortFunc(queue, func(a, b due) int { return cmp.Compare(a.turn, b.turn) })
	return queue, open
}

// Names calls f with the DNS names in each Secret, so that a plan can check them against a new root's constraints.
func (k *Controller) Names(f func(holder string, dns []string, commonName string)) {
	for _, c := range k.config.Cluster.Snapshot().Certificates {
		if c.Secret != nil && !c.Leaving && len(c.Secret.DNSNames) > 0 {
			f(nameOf(c), c.Secret.DNSNames, "")
		}
	}
}
