package jwtsvid

import (
	"context"
	"time"

	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

// checkRevoked rejects a token of a revoked identity, and one from before its identity was restored.
func checkRevoked(list *closures.List, subject trust.ID, issued time.Time) *invalid {
	switch {
	case list.Blocks(subject):
		return rejected("revoked", "%s is revoked", subject)
	case list.PrecedesRestore(subject, issued):
		return rejected("revoked", "the token is from before %s was restored; its workload must fetch a new one", subject)
	}
	return nil
}

// awaitRevocations waits briefly for the first revocations, which may follow the first JWT bundles.
func awaitRevocations(ctx context.Context, t *closures.Tracker) *closures.List {
	list, changed := t.Current()
	if list.Known() {
		return list
	}
	ctx, cancel := context.WithTimeout(ctx, firstWait)
	defer cancel()
	clock.Await(ctx, changed)
	list, _ = t.Current()
	return list
}
