package certmanager

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/csr/signer"
	"github.com/chancery-project/chancery/kube/certmanager"
)

// retriesPerStep paces the retries.
const retriesPerStep = 20

// configReasons are the refusals that another config may lift.
var configReasons = []string{signer.ReasonNames, signer.ReasonKeyType, ReasonQuota}

// retrier gives each Certificate that was refused before this server started one more attempt. A new grant or quota
// needs a restart, and thus takes effect at once, instead of after cert-manager's backoff of up to 32 hours.
type retrier struct {
	watch   *certmanager.Watch
	started time.Time
	tried   map[string]bool // by UID
	done    bool
}

// step triggers the next few retries. The leader calls it.
func (r *retrier) step(ctx context.Context) error {
	if r.done {
		return nil
	}
	snapshot := r.watch.Snapshot()
	left := retriesPerStep
	for _, c := range snapshot.Certificates {
		if !r.isDue(c) {
			continue
		}
		if left == 0 {
			return nil
		}
		left--
		r.tried[c.UID] = true
		err := r.watch.Renew(ctx, c, "Chancery", "Chancery retries it, because its config may have changed")
		if err != nil {
			return err
		}
	}
	r.done = snapshot.Err == nil
	return nil
}

func (r *retrier) isDue(c *certmanager.Certificate) bool {
	f := c.Refusal
	failedEarlier := f != nil && f.Final && !f.Since.IsZero() && f.Since.Before(r.started)
	if !failedEarlier || c.Issuing || c.Leaving || r.tried[c.UID] {
		return false
	}
	says := func(reason string) bool { return strings.Contains(f.Message, reason+": ") }
	return slices.ContainsFunc(configReasons, says)
}
