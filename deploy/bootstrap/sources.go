package bootstrap

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/document"
)

// maxLease is the longest time for which a leader takes the lease.
const maxLease = time.Minute

// checkSources refuses the key sources of a new config if with them the running servers could not sign after their
// restart. Without a running server it refuses nothing, so that any repair can be installed.
func checkSources(ctx context.Context, c Config, doc *document.Document) error {
	if c.Sources == nil {
		return nil
	}
	td, _ := doc.LineageKey(c.Domain)
	lacking := c.Sources.CheckKeys(doc, td, time.Now())
	if lacking == nil {
		return nil
	}
	k, err := connect(c.State)
	if err != nil {
		return err
	}
	if running, err := k.hasLeader(ctx); err != nil || !running {
		return err
	}
	return fmt.Errorf("the new values would stop the servers: %w (docs/operate/rotation.md#change-the-source)", lacking)
}

// expiredRoots returns an error if all of a CA's roots have expired, and the new sources cannot change that.
func expiredRoots(c Config, doc *document.Document) error {
	bundle, err := doc.Bundle(c.Domain)
	if err != nil || (c.Sources != nil && c.Sources.MayBringRoot(time.Now())) {
		return nil
	}
	return advice.ExpiredRoots(bundle.Roots(), time.Now())
}

// hasLeader reports whether a server has recently renewed the lease.
func (k *cluster) hasLeader(ctx context.Context) (bool, error) {
	data, err := k.core.Get().SetHeader("Accept", "application/json").
		AbsPath("/apis/coordination.k8s.io/v1/namespaces", k.config.Namespace, "leases", k.config.Name).DoRaw(ctx)
	var lease coordinationv1.Lease
	if err == nil {
		err = json.Unmarshal(data, &lease)
	}
	if err != nil && !apierrors.IsNotFound(err) {
		return false, fmt.Errorf("reading Lease %s/%s: %w", k.config.Namespace, k.config.Name, err)
	}
	holder := lease.Spec.HolderIdentity
	renewed := lease.Spec.RenewTime
	return holder != nil && *holder != "" && renewed != nil && time.Since(renewed.Time) < maxLease, nil
}
