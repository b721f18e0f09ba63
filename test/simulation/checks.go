package simulation

import (
	"crypto/x509"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// The bounds by which the checks may lag.
const (
	// deliveryLag is how long news from a CA may take to reach a workload.
	deliveryLag = 10 * time.Second
	// admissionLag is how long a workload may wait for an SVID, once it is entitled to one that it lacks.
	admissionLag = 100 * time.Second
	// statusLag is how long status may stay clean after a workload has begun to accept or reject wrongly.
	statusLag = time.Minute
)

// The checks that look at workloads, and the reasons that no error of package world names.
const (
	accepted = "accepted" // honest workloads accept each other
	rejected = "rejected" // what was revoked or tainted is not accepted again

	again   = "again"         // a workload had rejected it
	still   = "still"         // a workload has not rejected it yet
	issuing = "still issuing" // an excluded workload got a new SVID
)

// violation is something that a workload accepts or rejects wrongly.
type violation struct {
	check, reason    string
	verifier, prover *workload   // the prover is nil for a root or a key
	token            bool        // it is about a JWT-SVID
	withdrawal       *withdrawal // nil for the check accepted
}

func (v violation) kind() string {
	if v.withdrawal != nil {
		return fmt.Sprintf("%s: %s %s", v.check, v.withdrawal.what, v.reason)
	}
	return v.check + ": " + v.reason
}

func (v violation) String() string {
	svid := "X.509-SVID"
	if v.token {
		svid = "JWT-SVID"
	}
	switch {
	case v.withdrawal != nil:
		return fmt.Sprintf("%s %s accepts %s", v.verifier, v.reason, v.withdrawal)
	case v.reason == unshared:
		return fmt.Sprintf("%s has the JWT key of %s, whose cluster does not share it", v.verifier, v.prover)
	case v.verifier == v.prover:
		return fmt.Sprintf("the %s of %s: %s", svid, v.prover, v.reason)
	}
	return fmt.Sprintf("%s rejects the %s of %s: %s", v.verifier, svid, v.prover, v.reason)
}

func (v violation) is(reasons ...error) bool {
	return slices.ContainsFunc(reasons, func(err error) bool { return v.reason == err.Error() })
}

// lacksTrust reports whether the verifier lacks a root, a CRL or a JWT key.
func (v violation) lacksTrust() bool {
	return v.is(world.ErrUnknownRoot, world.ErrNoCRL, world.ErrUnknownKey)
}

// lag returns how long a violation may last without an exception. It is negative if only status has to know of it.
func (v violation) lag() time.Duration {
	switch {
	case v.is(world.ErrNoSVID, world.ErrRevoked):
		return admissionLag
	case v.is(world.ErrUnknownKey) && time.Since(v.verifier.admitted) < deliveryLag: // it opens its refused stream again
		return deliveryLag
	case v.lacksTrust() && v.verifier.reopensStream():
		return deliveryLag
	case v.reason == still && !v.withdrawal.confirmed:
		return -1
	case v.reason == still:
		return deliveryLag
	}
	return time.Second
}

// withdrawal is a certificate, a root or a JWT key that a command has revoked or tainted.
type withdrawal struct {
	what      string // "certificate", "root" or "key"
	id        string
	chain     []*x509.Certificate // of a certificate
	holder    *workload           // of a certificate
	site      *site               // where the command ran
	since     time.Time
	inSecret  bool // it is the certificate of a Secret, and holder is the pod of its site
	imported  bool // it is the peer's root, and an import has withdrawn it
	confirmed bool // the command exited with 0, and promises that workloads reject it now

	accepts map[*workload]bool // whether a workload did when it was last seen; absent if it has not been seen to
}

func (b *withdrawal) String() string {
	return fmt.Sprintf("%s %.8s, withdrawn at %s at %s", b.what, b.id, b.site.Name, b.since.UTC().Format(time.TimeOnly))
}

func (s *sim) recordWithdrawal(b withdrawal) {
	for _, old := range s.withdrawals {
		if old.id == b.id {
			if b.confirmed && !old.confirmed {
				old.confirmed = true
				old.site = b.site
				old.since = time.Now()
			}
			return
		}
	}
	b.since = time.Now()
	b.accepts = map[*workload]bool{}
	s.withdrawals = append(s.withdrawals, &b)
}

// withdrawalOf returns the withdrawal with an ID, or nil.
func (s *sim) withdrawalOf(id string) *withdrawal {
	if i := slices.IndexFunc(s.withdrawals, func(b *withdrawal) bool { return b.id == id }); i >= 0 {
		return s.withdrawals[i]
	}
	return nil
}

func (s *sim) isWithdrawn(id string) bool { return s.withdrawalOf(id) != nil }

// acceptedBy reports whether a workload accepts what is withdrawn, and whether it clearly rejects it.
func (b *withdrawal) acceptedBy(w *workload) (accepts, rejects bool) {
	switch b.what {
	case "certificate":
		err := w.X509().Accepts(b.chain)
		if w.federatedWith(b.holder) {
			err = w.X509().Trusts(b.chain)
		}
		if errors.Is(err, world.ErrUnknownRoot) { // if a restore brings the root back, the CRLs may follow it
			delete(b.accepts, w)
		}
		return err == nil, errors.Is(err, world.ErrRevoked)
	case "root":
		for _, roots := range w.X509().Roots {
			accepts = accepts || slices.ContainsFunc(roots, func(c *x509.Certificate) bool { return idOf(c) == b.id })
		}
	case "key":
		accepts = w.hasKey(b.id)
	}
	_, seen := b.accepts[w]
	return accepts, !accepts && seen
}

func (w *workload) hasKey(id string) bool {
	if keys := w.JWTKeys(); keys != nil {
		for _, set := range *keys {
			if len(set.Key(id)) > 0 {
				return true
			}
		}
	}
	return false
}

func (w *workload) federatedWith(other *workload) bool {
	return (w.site.Name == "peer") != (other.site.Name == "peer")
}

// violations returns what is wrong now.
func (s *sim) violations() iter.Seq[violation] {
	var all []violation
	var working []*workload
	for _, w := range s.workloads {
		if w.captured {
			continue
		} else if !w.honest() {
			all = append(all, w.issuedWhileExcluded()...)
		} else if err := s.lacksSVID(w); err != nil {
			all = append(all, violation{check: accepted, reason: err.Error(), verifier: w, prover: w})
		} else {
			working = append(working, w)
		}
	}
	for _, verifier := range working {
		for _, prover := range working {
			if !s.isWithdrawn(serialOf(prover.X509().Leaf())) { // if no CRL lists it, its agent cannot know
				all = append(all, s.between(verifier, prover)...)
			}
		}
		all = append(all, s.bansAcceptedBy(verifier)...)
	}
	return slices.Values(all)
}

// lacksSVID returns why a workload has no X.509-SVID that it could present.
func (s *sim) lacksSVID(w *workload) error {
	v := w.X509()
	switch {
	case v == nil:
		return world.ErrNoSVID
	case errors.Is(v.Accepts(v.Chain), world.ErrRevoked):
		return world.ErrRevoked
	case w.awaitsSVID(v):
		return world.ErrNoSVID
	case !world.Valid(v.Leaf()):
		return world.ErrExpired
	}
	return nil
}

// awaitsSVID reports whether a workload that was just admitted has only an SVID from before, which either no longer
// verifies or stems from an earlier process of its agent. An agent without an SVID cannot send it new roots.
func (w *workload) awaitsSVID(v *world.X509View) bool {
	return v.LeafSince.Before(w.admitted) && time.Since(w.admitted) < admissionLag &&
		(v.Received.Before(w.agentStarted) || v.Accepts(v.Chain) != nil)
}

// reopensStream reports whether a workload was just admitted, and has had no response since its stream was refused.
func (w *workload) reopensStream() bool {
	v := w.X509()
	return time.Since(w.admitted) < deliveryLag && (v == nil || v.Received.Before(w.admitted))
}

func (s *sim) between(verifier, prover *workload) (all []violation) {
	toPeer := prover.site.Name == "peer" && verifier != prover
	if toPeer && !verifier.site.peerImported {
		return nil
	}
	add := func(err error, token bool) {
		if err != nil {
			all = append(all, violation{
				check: accepted, reason: err.Error(), verifier: verifier, prover: prover, token: token,
			})
		}
	}
	if chain := prover.X509().Chain; verifier.federatedWith(prover) {
		add(verifier.X509().Trusts(chain), false)
	} else {
		add(verifier.X509().Accepts(chain), false)
	}
	if toPeer || s.replacing != nil {
		return all // an imported bundle does not follow the rotations of JWT keys
	}
	token := prover.token.Load()
	shares, known := s.sharesKeys(verifier, prover)
	if !known {
		return all
	} else if !shares {
		if token != nil && s.keepsUnshared(verifier, token.KeyID) {
			all = append(all, violation{check: rejected, reason: unshared, verifier: verifier, prover: prover, token: true})
		}
	} else if s.usable(prover, token) {
		if err := verifier.JWTKeys().Accepts(token); !slices.Contains(s.voidKeys, token.KeyID) {
			add(err, true)
		}
	} else if verifier == prover {
		add(world.ErrNoSVID, true)
	}
	return all
}

// usable reports whether a workload's token is neither expired nor tainted.
func (s *sim) usable(w *workload, token *world.JWT) bool {
	if token == nil || time.Now().After(token.Expiry.Time()) || s.isWithdrawn(token.KeyID) {
		return false
	}
	return !slices.Contains(s.voidKeys, token.KeyID) || w.JWTKeys().Accepts(token) == nil
}

func (s *sim) bansAcceptedBy(w *workload) (all []violation) {
	for _, b := range s.withdrawals {
		if b.chain != nil && time.Now().After(b.chain[0].NotAfter) {
			continue
		} else if b.inSecret && w.federatedWith(b.holder) { // a peer gets no CRLs
			continue
		}
		accepts, rejects := b.acceptedBy(w)
		acceptedLast, seen := b.accepts[w]
		switch {
		case rejects:
			b.accepts[w] = false
		case accepts && seen && !acceptedLast:
			all = append(all, violation{check: rejected, reason: again, verifier: w, prover: b.holder, withdrawal: b})
		case accepts:
			b.accepts[w] = true
			all = append(all, violation{check: rejected, reason: still, verifier: w, prover: b.holder, withdrawal: b})
		}
	}
	return all
}

// issuedWhileExcluded returns a violation if the workload has an SVID from after a command has confirmed its exclusion.
func (w *workload) issuedWhileExcluded() (all []violation) {
	v := w.X509()
	token := w.token.Load()
	for _, b := range w.exclusions {
		after := later(b.since, b.suspended).Add(deliveryLag)
		if b.confirmed && v != nil && v.LeafSince.After(after) {
			all = append(all, violation{check: rejected, reason: issuing, verifier: w, prover: w})
		}
		if b.confirmed && token != nil && token.IssuedAt.Time().After(after) {
			all = append(all, violation{check: rejected, reason: issuing, verifier: w, prover: w, token: true})
		}
	}
	return all
}

func serialOf(c *x509.Certificate) string { return fmt.Sprintf("%x", c.SerialNumber.Bytes()) }

// standing is a violation that has not ended.
type standing struct {
	since     time.Time
	unexcused time.Duration // since the last exception
	excuse    excuse        // the last one
	unseen    time.Time     // the last time at which status could not know of it
	stranded  time.Duration // for which it has awaited a handover
}

// observe applies the first two checks. It runs once a second.
func (s *sim) observe() {
	next := map[violation]*standing{}
	for v := range s.violations() {
		st := s.standing[v]
		if st == nil {
			st = &standing{since: time.Now(), unseen: time.Now()}
		}
		next[v] = st
		x := s.excuse(v)
		switch {
		case x.name != "":
			st.unexcused = 0
			st.excuse = x
		case v.lag() < 0: // a later command may confirm the withdrawal, and the lag counts from then
			st.unexcused = 0
		default:
			st.unexcused += time.Second
		}
		if x.hidden {
			st.unseen = time.Now()
		}
		if lag := v.lag(); lag >= 0 && st.unexcused > lag {
			s.fail(v.kind(), "%s, for %s", v, time.Since(st.since).Round(time.Second))
		}
	}
	for v, st := range s.standing {
		if d := time.Since(st.since); next[v] == nil && d > deliveryLag && !v.token {
			s.say("    ended after %s (%s): %s", d.Round(time.Second), st.excuse.name, v)
		}
	}
	s.standing = next
	s.observeLeases()
	s.observePrograms()
	s.observePollers()
	s.observeCross()
	s.observeHandovers()
	s.observeSecrets()
}
