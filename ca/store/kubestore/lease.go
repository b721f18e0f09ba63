package kubestore

import (
	"context"
	"math"
	"strings"
	"time"

	coordination "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/ca/store"
)

// maxLeaseDuration is the longest lease duration that is honored, whatever the Lease says.
const maxLeaseDuration = time.Minute

// record is the part of a Lease that its holder writes. Other changes, such as to labels, are not renewals.
type record struct {
	holder            string
	seconds, changes  int32 // leaseDurationSeconds and leaseTransitions
	acquired, renewed time.Time
}

// observed is a record and when this process first saw it, by the monotonic clock. As in client-go, expiry counts from
// the last observed change, so clocks of different machines are never compared.
type observed struct {
	record record
	since  time.Time
}

// leasePatch sets the known fields of one version of a Lease.
type leasePatch struct {
	Metadata version   `json:"metadata"`
	Spec     leaseSpec `json:"spec"`
}

type leaseSpec struct {
	HolderIdentity       string            `json:"holderIdentity"`
	LeaseDurationSeconds int32             `json:"leaseDurationSeconds"`
	LeaseTransitions     int32             `json:"leaseTransitions"`
	AcquireTime          *metav1.MicroTime `json:"acquireTime"`
	RenewTime            *metav1.MicroTime `json:"renewTime"`
}

// Acquire implements store.Lease. A process that sees a lease for the first time waits for its full duration, because
// it cannot know how much has elapsed.
func (s *Store) Acquire(ctx context.Context, holder string, lifetime time.Duration) (held bool, by string, err error) {
	err = s.do(ctx, "acquiring the lease in", s.leaseObject(), func(ctx context.Context) error {
		if err := store.CheckLease(holder, lifetime); err != nil {
			return err
		}
		// A conflict may come from another replica, from a label change, or from client-go resending this request, in
		// which case the lease already names this holder.
		return retryConflicts(ctx, func() (err error) {
			by, err = s.acquire(ctx, holder, lifetime)
			return err
		})
	})
	if err != nil {
		return false, "", err
	}
	return by == holder, by, nil
}

// acquire acquires the lease if it is free and returns the resulting holder.
func (s *Store) acquire(ctx context.Context, holder string, lifetime time.Duration) (by string, err error) {
	lease, err := s.lease(ctx)
	if err != nil {
		return "", err
	}
	have := recordOf(lease)
	if have.holder != holder && have.holder != "" && !s.over(have) {
		return have.holder, nil
	}
	now := metav1.NowMicro()
	next := leaseSpec{holder, int32((lifetime + time.Second - 1) / time.Second), have.changes, &now, &now}
	if have.holder != holder {
		next.LeaseTransitions = min(max(have.changes, 0), math.MaxInt32-1) + 1 // add 1, without overflow
	} else if !have.acquired.IsZero() {
		next.AcquireTime = &metav1.MicroTime{Time: have.acquired}
	}
	return holder, s.patch(ctx, s.leaseObject(), leasePatch{version{lease.ResourceVersion}, next})
}

// GiveUp implements store.Lease.
func (s *Store) GiveUp(ctx context.Context, holder string) error {
	return s.do(ctx, "releasing the lease in", s.leaseObject(), func(ctx context.Context) error {
		return retryConflicts(ctx, func() error { return s.giveUp(ctx, holder) })
	})
}

// giveUp clears the Lease's holder, if that is holder.
func (s *Store) giveUp(ctx context.Context, holder string) error {
	lease, err := s.lease(ctx)
	if err != nil {
		return err
	}
	have := recordOf(lease)
	if have.holder != holder || holder == "" {
		return nil
	}
	now := metav1.NowMicro()
	released := leaseSpec{"", 1, have.changes, &now, &now}
	return s.patch(ctx, s.leaseObject(), leasePatch{version{lease.ResourceVersion}, released})
}

func (s *Store) lease(ctx context.Context) (*coordination.Lease, error) {
	lease := &coordination.Lease{}
	return lease, s.get(ctx, s.leaseObject(), lease)
}

// over reports whether a record has been observed unchanged for its full duration.
func (s *Store) over(r record) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if r != s.seen.record {
		s.seen = observed{r, now}
	}
	return now.Sub(s.seen.since) > r.duration()
}

func (r record) duration() time.Duration {
	return min(max(time.Duration(r.seconds)*time.Second, time.Second), maxLeaseDuration)
}

// recordOf extracts the record from a Lease. The holder's name is untrusted, so it is cut to a name's length.
func recordOf(lease *coordination.Lease) (r record) {
	spec := lease.Spec
	if spec.HolderIdentity != nil {
		r.holder = strings.ToValidUTF8((*spec.HolderIdentity)[:min(len(*spec.HolderIdentity), store.MaxName)], "?")
	}
	if spec.LeaseDurationSeconds != nil {
		r.seconds = *spec.LeaseDurationSeconds
	}
	if spec.LeaseTransitions != nil {
		r.changes = *spec.LeaseTransitions
	}
	if spec.AcquireTime != nil {
		r.acquired = spec.AcquireTime.UTC()
	}
	if spec.RenewTime != nil {
		r.renewed = spec.RenewTime.UTC()
	}
	return r
}
