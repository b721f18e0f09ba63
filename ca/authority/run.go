package authority

import (
	"context"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/trust/pki"
)

// Run watches the document and the plugged-in files until ctx is canceled. While this server is the leader, it renews
// the issuer at half of its lifetime and activates new issuers from the files.
func (a *Manager) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { a.reconcileLoop(ctx) })
	wg.Go(func() { a.SecretRenewer.run(ctx) })
	if a.config.Plugged != nil {
		wg.Go(func() { a.Files.poll(ctx) })
	}
	return a.Replica.Run(ctx)
}

// reconcileEvery is the longest time between reconciles. It is shortened for short-lived issuers.
const reconcileEvery = time.Minute

func (a *Manager) reconcileLoop(ctx context.Context) {
	a.Activator.running = time.Now()
	loop := task.Loop{Wake: a.wake, Changed: task.Signals{a.Election.Elected}}
	loop.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		a.Reconcile(ctx)
		i := a.Signing.InUse()
		if i == nil {
			return reconcileEvery, nil
		}
		return min(reconcileEvery, max(pki.Lifetime(i.Certificate())/20, time.Second)), nil
	})
}

// Reconcile runs one pass of the leader's work. Other replicas only keep the keys that a rotation needs. Run calls it
// periodically.
func (a *Manager) Reconcile(ctx context.Context) {
	defer a.SavedKeys.save()
	if err := a.KeptKeys.keep(ctx); err != nil && ctx.Err() == nil {
		a.config.Logger.Error("cannot store a key that the rotation needs; retrying", "reason", err.Error())
	}
	if a.IsLeader() {
		a.DropDead(ctx, a.Clock().Earliest(time.Now()))
		a.Renewer.reconcile(ctx, time.Now())
		a.secondRenewer.reconcile(ctx, time.Now())
		a.results.record(a.Requests.dropNeedless(ctx), a.Signing.InUse(), time.Now())
	}
	a.deleter.retry(ctx)
}

// checkCanLead returns an error if this server could not manage the issuer as leader: it cannot open the active issuer,
// or the last attempt failed, for example because the root key does not open. Plugged-in files may lack the active
// issuer's key and still supply the next one.
func (a *Manager) checkCanLead() error {
	active, err := a.Document().Active(a.config.Domain, document.KindIssuer)
	// While a rotation replaces a plugged-in issuer, possibly no replica has that issuer's key, and one must still
	// lead.
	replacing := err == nil && !active.HasKey() && pendingRoot(a.Document().OrEmpty(a.config.Domain)) != nil
	if a.Signing.InUse() == nil && !replacing && !a.mayReplaceIssuer() {
		_, err := a.Signing.Issuer()
		return err
	}
	if err := a.Signing.SecondIssuerErr(); err != nil {
		return err
	}
	if failed := a.results.failed.Load(); failed != nil {
		return *failed
	}
	return a.Successors.failure()
}

// mayReplaceIssuer reports whether a server that has no issuer could supply the next one: its plugged-in files have
// one, or the active issuer is invalid, so that no replica could use it.
func (a *Manager) mayReplaceIssuer() bool {
	if a.Files.InUse() {
		return a.Files.newest.Load() != nil
	}
	return issuerInvalid(a.Document(), a.config.Domain, time.Now())
}
