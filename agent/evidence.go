package agent

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/rotate"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// This file is an identity's part in CA rotations. It adopts new roots, renews the SVID early, and reports the evidence
// that a rotation's gates wait for: which roots and issuers the agent and its consumers hold. Roots are unfit if the
// current SVID does not verify against them.

const (
	// unfitSpread is the window for renewing an SVID that does not verify against new roots. The renewal is spread out
	// because all agents may get those roots at once.
	unfitSpread = 5 * time.Second
	// unfitTime is how long unfit roots wait for that renewal before they are enforced anyway.
	unfitTime = time.Minute
)

// repeatSpread widens the window for an early renewal when the previous one returned an SVID from the same issuer.
var repeatSpread = backoff.Backoff{Initial: 10 * time.Second, Max: 10 * time.Minute}

// Apply adopts new roots and CRLs. If the current SVID does not verify against them, it requests a new SVID, and they
// take effect with it. If none arrives within unfitTime, roots signed by the pinned bundle key are enforced anyway:
// peers that have them already reject this SVID, and a possibly compromised root must not stay trusted. They
// are enforced at once if the SVID no longer works anyway.
func (k *IdentityManager) Apply(b *trust.Bundle) error {
	if k.config.Table != nil {
		served, _ := k.Current()
		k.config.Table.SetBundle(b, served)
	}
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
		k.unfit = b.Generation()
		k.since = time.Now()
	}
	k.renewEarly(id, unfitSpread)
	pinned := k.pinned != nil && k.pinned.Pinned()
	canWait := time.Since(k.since) < unfitTime && k.works(id)
	if !pinned || canWait {
		return err
	}
	k.logger.Error(
		"serving new roots although the current SVID does not verify against them: the bundle key signed them "+
			"and no replacement SVID is available",
		"spiffe_id", id.ID.String(), "generation", b.Generation(), "reason", err.Error())
	return k.Enforce(b)
}

// works reports whether an SVID is not revoked, and verifies against the roots that are served with it.
func (k *IdentityManager) works(id *trust.Identity) bool {
	_, err := id.WithBundle(id.Bundle, time.Now())
	return err == nil && !k.revoked()
}

// renewEarly schedules one early renewal of an SVID. If the previous early renewal returned an SVID with the same
// chain, the signing server is behind the one that requests renewal. The window then grows, so that agents do not
// renew in a loop. mu is held.
func (k *IdentityManager) renewEarly(id *trust.Identity, within time.Duration) {
	if k.renewing == id.Leaf() {
		return
	}
	if bytes.Equal(k.renewingChain, chainID(id)) {
		within = max(within, repeatSpread.Delay(k.repeats))
		k.repeats++
	} else {
		k.repeats = 0
	}
	k.renewing = id.Leaf()
	k.renewingChain = chainID(id)
	k.Replace(within)
}

// chainID identifies an SVID's chain by its issuer's key and its length.
func chainID(id *trust.Identity) []byte {
	return pki.ChainID(id.Leaf().AuthorityKeyId, len(id.Chain)-1)
}

// toReissue returns the SVID if the server wants it replaced and its renewal is not scheduled yet, or else nil. issuers
// holds key IDs or chain IDs. only is nil, unless the rotation moves only some identities.
func (k *IdentityManager) toReissue(issuers [][]byte, only *document.Portion) *trust.Identity {
	id, _ := k.Current()
	if id == nil || (only != nil && !only.Takes(id.ID)) {
		return nil
	}
	signed := func(issuer []byte) bool {
		return bytes.Equal(issuer, id.Leaf().AuthorityKeyId) || bytes.Equal(issuer, chainID(id))
	}
	if !slices.ContainsFunc(issuers, signed) {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.renewing == id.Leaf() {
		return nil
	}
	return id
}

// Reissue renews the SVID within the given time if one of these issuers signed it. only may be nil.
func (k *IdentityManager) Reissue(issuers [][]byte, within time.Duration, only *document.Portion) {
	id := k.toReissue(issuers, only)
	if id == nil {
		return
	}
	k.logger.Info("server requested early renewal of the SVID",
		"spiffe_id", id.ID.String(), "issuer", hex.EncodeToString(id.Leaf().AuthorityKeyId), "within", within.String())
	k.mu.Lock()
	defer k.mu.Unlock()
	k.renewEarly(id, within)
}

// Consumers returns the report to the server on the agent and its consumers, which rotation gates rely on.
func (k *IdentityManager) Consumers() (*chanceryv1.ConsumersState, <-chan struct{}) {
	if k.config.Table == nil {
		return nil, nil
	}
	changed := k.config.Table.Changed() // before reading, so that no change is missed
	id, _ := k.Current()
	var own uint64
	if id != nil {
		own = id.Bundle.Generation()
	}
	s := consumersState(k.config.Table, own)
	addHeld(s, id, k.RenewsAt(), "")
	return s, changed
}

// consumersState reports a table's consumers. own is the lowest bundle generation that the agent itself serves.
func consumersState(table *consumers.Table, own uint64) *chanceryv1.ConsumersState {
	standIn, unrecorded := table.Unrecorded()
	known := table.State(own)
	s := &chanceryv1.ConsumersState{Agent: known.Agent[:], Generation: own, Consumers: uint32(known.Consumers)}
	s.StandIn = standIn
	s.Unrecorded = unrecorded
	s.OwnGeneration = &own
	s.Verifier = verifiers.Self().ID()
	if known.Consumers > 0 {
		s.Generation = min(own, known.Generation)
		s.Until = timestamppb.New(known.Until)
	}
	for _, h := range known.Held {
		s.Held = append(s.Held, &chanceryv1.HeldIssuer{
			Issuer: h.Issuer, Until: timestamppb.New(h.Until), Consumers: uint32(h.Consumers), Pod: h.Pod,
		})
	}
	for _, d := range known.Details {
		c := &chanceryv1.ReportedConsumer{
			Name: d.Name, Pod: d.Pod, Generation: d.Generation, Issuers: d.Issuers, Connected: d.Connected, Why: d.Why,
			Verifier: d.Verifier, Assurance: d.Assurance, Id: d.ID, Workload: d.Workload, Exited: d.Exited,
			Recent: d.Recent, OneDomain: d.OneDomain, Narrowed: d.Narrowed, WritesFiles: new(d.Files),
		}
		if !d.Connected {
			c.Until = timestamppb.New(d.Until)
		}
		s.Details = append(s.Details, c)
	}
	s.Omitted = uint32(known.Omitted)
	return s
}

// addHeld adds to a report an SVID that the agent holds and could hand out at any time. It extends the entry of the
// SVID's issuer in s.Held by the SVID's expiry and planned renewal. It does nothing if id is nil, expired or revoked.
func addHeld(s *chanceryv1.ConsumersState, id *trust.Identity, renewal time.Time, pod string) {
	if id == nil || !time.Now().Before(id.NotAfter()) || id.Bundle.FileCRLs().Check(id.Leaf()) != nil {
		return
	}
	issuer := id.Leaf().AuthorityKeyId
	expiry := timestamppb.New(id.NotAfter())
	if id.NotAfter().After(s.GetUntil().AsTime()) {
		s.Until = expiry
	}
	at := slices.IndexFunc(s.Held, func(h *chanceryv1.HeldIssuer) bool { return bytes.Equal(h.GetIssuer(), issuer) })
	if at < 0 {
		s.Held = append(s.Held, &chanceryv1.HeldIssuer{Issuer: issuer, Until: expiry, Pod: pod})
		s.Held = s.Held[max(0, len(s.Held)-maxHeld):]
		at = len(s.Held) - 1
	} else if id.NotAfter().After(s.Held[at].GetUntil().AsTime()) {
		s.Held[at].Until = expiry
	}
	next := timestamppb.New(cmp.Or(renewal, id.ReceivedAt))
	own := cmp.Or(s.Held[at].Own, &chanceryv1.OwnSVIDs{FirstRenewal: next})
	if next.AsTime().Before(own.FirstRenewal.AsTime()) {
		own.FirstRenewal = next
	}
	if next.AsTime().After(own.LastRenewal.AsTime()) {
		own.LastRenewal = next
		own.Lifetime = durationpb.New(id.NotAfter().Sub(id.ReceivedAt))
	}
	s.Held[at].Own = own
}

// maxHeld is the most issuers that ConsumersState.held may list.
const maxHeld = 32
