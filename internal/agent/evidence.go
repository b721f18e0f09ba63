package agent

import (
	"bytes"
	"crypto/x509"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/rotate"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/trust"
)

const (
	// unfitSpread is within which time another SVID is asked for, where new roots do not vouch for the one in use: a whole fleet
	// may be told at once.
	unfitSpread = 5 * time.Second
	// unfitTime is how long such roots wait for another SVID.
	unfitTime = time.Minute
)

// repeatSpread widens the window for an early renewal when the previous one returned an SVID from the same issuer.
var repeatSpread = backoff.Backoff{Initial: 10 * time.Second, Max: 10 * time.Minute}

// apply takes over roots and CRLs. Roots that do not vouch for the SVID in use come with the next one, which is asked for at once;
// if there is none within a minute, they count nevertheless, where the authority itself has signed them: whoever has them takes
// our SVID no more, and a root that may be in the wrong hands must not stay (decision D6 over invariant 7).
func (k *Keeper) apply(b *trust.Bundle) error {
	err := k.Adopt(b)
	_, unfit := errors.AsType[*rotate.Unfit](err)
	id, _ := k.Current()
	k.mu.Lock()
	defer k.mu.Unlock()
	if !unfit || id == nil {
		k.since = time.Time{}
		return err
	}
	if k.since.IsZero() || k.unfit != b.Generation() {
		k.unfit, k.since = b.Generation(), time.Now()
	}
	k.urge(id.Leaf(), unfitSpread)
	if time.Since(k.since) < unfitTime || !k.pinned() {
		return err
	}
	k.logger.Error(
		"serving new roots although the current SVID does not verify against them: the bundle key signed them "+
			"and no replacement SVID is available",
		"spiffe_id", id.ID.String(), "generation", b.Generation(), "reason", err.Error())
	return k.Enforce(b)
}

// urge has an SVID replaced before its time, once. If what it was replaced by is of the same issuer and is to be replaced again, the
// server that signs does not know what the one knows that asks: then there is ever more time, lest a fleet asks round and round. mu is held.
func (k *Keeper) urge(leaf *x509.Certificate, within time.Duration) {
	if k.urged == leaf {
		return
	}
	if k.urged != nil && bytes.Equal(k.urged.AuthorityKeyId, leaf.AuthorityKeyId) {
		within = max(within, repeatSpread.Delay(k.repeats))
		k.repeats++
	} else {
		k.repeats = 0
	}
	k.urged = leaf
	k.Renew(within)
}

// reissue replaces the SVID within a time if one of these issuers has signed it.
func (k *Keeper) reissue(issuers [][]byte, within time.Duration) {
	id, _ := k.Current()
	if id == nil || !slices.ContainsFunc(issuers, func(i []byte) bool { return bytes.Equal(i, id.Leaf().AuthorityKeyId) }) {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.urged != id.Leaf() {
		k.logger.Info("server requested early renewal of the SVID",
			"spiffe_id", id.ID.String(), "issuer", id.Leaf().AuthorityKeyId, "within", within.String())
	}
	k.urge(id.Leaf(), within)
}

// evidence is what the server is told of the agent's consumers, and of the agent itself (decision D1).
func (k *Keeper) evidence() (*chanceryv1.ConsumersState, <-chan struct{}) {
	changed := k.table.Changed() // before the look, so that nothing falls between
	id, _ := k.Current()
	var own uint64
	if id != nil {
		own = id.Bundle.Generation()
	}
	s := consumersState(k.table, own)
	addHeld(s, id, "")
	return s, changed
}

// consumersState reports a table's consumers. own is the lowest bundle generation that the agent itself serves.
func consumersState(table *consumers.Table, own uint64) *chanceryv1.ConsumersState {
	known := table.State(own)
	s := &chanceryv1.ConsumersState{Agent: known.Agent[:], Generation: own, Consumers: uint32(known.Consumers)}
	if known.Consumers > 0 {
		s.Generation, s.Until = min(own, known.Generation), timestamppb.New(known.Until)
	}
	for _, h := range known.Held {
		s.Held = append(s.Held, &chanceryv1.HeldIssuer{
			Issuer: h.Issuer, Until: timestamppb.New(h.Until), Consumers: uint32(h.Consumers), Pod: h.Pod,
		})
	}
	for _, l := range known.Lagging {
		s.Lagging = append(s.Lagging, &chanceryv1.LaggingConsumer{Name: l.Name, Generation: l.Generation, Why: l.Why})
	}
	return s
}

// addHeld adds an SVID that the agent holds and could hand out at any time. id may be nil.
func addHeld(s *chanceryv1.ConsumersState, id *trust.Identity, pod string) {
	if id == nil || !time.Now().Before(id.NotAfter()) {
		return
	}
	issuer, expiry := id.Leaf().AuthorityKeyId, timestamppb.New(id.NotAfter())
	if id.NotAfter().After(s.GetUntil().AsTime()) {
		s.Until = expiry
	}
	at := slices.IndexFunc(s.Held, func(h *chanceryv1.HeldIssuer) bool { return bytes.Equal(h.GetIssuer(), issuer) })
	if at < 0 {
		s.Held = append(s.Held, &chanceryv1.HeldIssuer{Issuer: issuer, Until: expiry, Pod: pod})
		s.Held = s.Held[max(0, len(s.Held)-maxHeld):]
	} else if id.NotAfter().After(s.Held[at].GetUntil().AsTime()) {
		s.Held[at].Until = expiry
	}
}

// maxHeld is the bound of ConsumersState.held.
const maxHeld = 32
