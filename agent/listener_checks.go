package agent

import (
	"bytes"
	"cmp"
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/tlsprobe"
)

// This file makes the connections of one round of probes; listener.go schedules the rounds. A round presents up to four
// kinds of client certificate: the current SVID, the control (an untrusted certificate, which must be refused), the
// previous SVID under a removed root, and the trial certificate (one from the issuer that a rotation will activate). A
// string named how describes a refusal, and is empty for an acceptance.

// round is one series of connections to a listener. It changes a copy of the results, so that a report never shows a
// half-finished round.
type round struct {
	*listener
	seen
	id    *trust.Identity
	first tlsprobe.Result // of the first connection, which presents the current SVID
}

// control is a listener's answer to an untrusted certificate.
type control struct {
	roots   *trust.Bundle // the workload's roots at the time; nil if the control must be repeated
	refusal string        // empty if the listener accepted it
	at      time.Time
	count   int // controls so far, for the backoff
}

// withoutCross cuts a chain off before its cross-certificate, if it has one. The rest verifies only for a peer that has
// the chain's own root.
func withoutCross(chain []*x509.Certificate, b *trust.Bundle) []*x509.Certificate {
	for i := 1; i < len(chain); i++ {
		if pki.Crosses(chain[i:i+1], b.All()) && !b.HasRoot(chain[i]) {
			return chain[:i]
		}
	}
	return chain
}

// rootID returns the key ID of the SVID's own root.
func rootID(id *trust.Identity) []byte { return pki.NearestRoot(id.Chain, id.Bundle.All()) }

// rootsAbove identifies the root of an SVID, and the one that has cross-signed it.
func rootsAbove(id *trust.Identity) []byte {
	top := id.Chain[len(id.Chain)-1].AuthorityKeyId
	if len(withoutCross(id.Chain, id.Bundle)) < len(id.Chain) {
		return slices.Concat(rootID(id), top)
	}
	return top
}

// try makes one connection with a client certificate, and counts its result for the lockout.
func (r *round) try(ctx context.Context, chain []*x509.Certificate, key crypto.Signer) tlsprobe.Result {
	e := tlsprobe.Endpoint{Protocol: r.protocol, Address: r.address, OnHost: r.onHost}
	if r.proxied {
		e.ThroughProxy = r.id.TLSCertificate()
	}
	result := e.Try(ctx, chain, key)
	r.lockout.Record(result)
	return result
}

// run makes the connections of the round. answered is set if a server has said whether there is a trial certificate.
func (r *round) run(ctx context.Context, answered bool) {
	r.first = r.try(ctx, r.id.Chain, r.id.Key)
	r.probed = r.id.Bundle.Generation()
	r.checkServed()
	r.checkCurrent()
	r.failures++
	if r.first.Accepted() {
		r.failures = 0
		why, err := r.checkControl(ctx)
		if err == nil {
			err = r.checkRoots(ctx)
		}
		if err != nil {
			why = err.Error()
		}
		r.unproven.set(why)
	}
	switch {
	case !answered: // it is unknown whether a successor is waiting
	case r.trial.chain != nil:
		r.checkTrial(ctx)
	// There is no trial certificate to repeat the test with. lacksNewRoot therefore stays set while the bundle has
	// several roots, until the workload has moved to the new root. Then needsCross takes over.
	case r.first.Accepted():
		moved := r.previous != nil && pki.HasID(r.id.Bundle.All(), rootID(r.previous))
		r.lacksNewRoot = r.lacksNewRoot && !moved && len(r.id.Bundle.All()) > 1
	}
}

// checkCurrent judges the answer to the current SVID.
func (r *round) checkCurrent() {
	how := r.first.Refusal()
	err := r.first.Err
	// A closed connection is a refusal only if the listener refuses the control in the same way.
	if how == tlsprobe.Closed && r.control.refusal != how {
		how = ""
		err = errors.New("it closes the connection after the handshake; its backend may be down, " +
			"or it may not admit its own identity")
	}
	if how != "" {
		how += r.missingCRL(r.id.Chain)
	}
	r.current.set(how)
	// A listener that asks for no client certificate is untestable, and must not be reported as down.
	if errors.Is(err, tlsprobe.ErrNotAsked) {
		r.worked = false
	}
	switch {
	case err != nil && r.worked:
		r.down.set(err.Error())
		r.control.roots = nil // it may come back with another configuration
		return
	case err != nil:
		r.unproven.set(err.Error())
	case how != "":
		r.unproven.set("it refuses the current SVID: " + how)
	default:
		r.worked = true
	}
	r.down.set("")
}

// checkServed verifies the listener's own certificate. A listener that has worked and now sends none may be restarting,
// so it is assumed to serve what it did before.
func (r *round) checkServed() {
	chain := r.first.Served
	if len(chain) == 0 {
		if !r.worked {
			r.served = nil
		}
		r.chain.set("")
		return
	}
	r.served = nil
	id, err := trust.LeafID(chain[0])
	switch {
	case err != nil:
		r.chain.set("serves a certificate that is not an SVID")
		return
	case id.Path() == r.id.ID.Path():
		r.served = chain[0]
	case !slices.Contains(strings.Fields(r.otherPaths), id.Path()):
		r.chain.set("serves another identity, " + id.String())
		return
	}
	how := ""
	if _, _, err := trust.Verify(chain, trust.Only(r.id.Bundle), time.Now()); err != nil {
		how = "serves a chain that does not verify: "
		if len(chain) == 1 && len(r.id.Chain) > 1 {
			how += "it sends only the leaf, without the issuer: "
		}
		how += cmp.Or(errors.Unwrap(err), err).Error()
	}
	r.chain.set(how)
	r.verified = r.verified || how == ""
}

// checkControl returns why the listener's acceptance proves nothing, or "". A refused control is repeated only with
// other roots or after an outage, because programs log it as a failed login.
func (r *round) checkControl(ctx context.Context) (why string, _ error) {
	mayBeCorrected := r.control.refusal == "" && time.Since(r.control.at) >= acceptedControls.Delay(r.control.count)
	if !r.id.Bundle.SameRoots(r.control.roots) || mayBeCorrected {
		untrusted, err := tlsprobe.Untrusted(r.id.Leaf())
		if err != nil {
			return "the agent cannot make an untrusted certificate: " + err.Error(), nil
		}
		how, err := r.refusalOf(ctx, untrusted, r.id.Key)
		if err != nil {
			return "", err
		}
		r.control = control{r.id.Bundle, how, time.Now(), r.control.count + 1}
	}
	if r.control.refusal == "" {
		return "it also accepts an untrusted certificate, so a handshake shows nothing about its roots", nil
	}
	return "", nil
}

// refusalOf returns how the listener refuses a certificate, or "" if it answers as it does for the current SVID.
func (r *round) refusalOf(ctx context.Context, chain []*x509.Certificate, key crypto.Signer) (string, error) {
	result := r.try(ctx, chain, key)
	how := result.RefusalBeside(r.first)
	switch {
	case how == r.first.Refusal(): // the same answer as for the current SVID
		return "", result.Err
	case how == tlsprobe.Closed && !r.first.Accepted(): // it may have passed verification
		return "", nil
	// A closed connection may be an outage, which a new connection with the current SVID shows.
	case how == tlsprobe.Closed && !r.try(ctx, r.id.Chain, r.id.Key).Accepted():
		return "", errors.New("it stopped answering during the probe")
	}
	return how, result.Err
}

// checkRoots tests whether the listener has the root of the current SVID, and has dropped a removed one.
func (r *round) checkRoots(ctx context.Context) (err error) {
	how := ""
	if bare := withoutCross(r.id.Chain, r.id.Bundle); len(bare) < len(r.id.Chain) {
		if how, err = r.refusalOf(ctx, bare, r.id.Key); err != nil {
			return err
		}
	}
	r.needsCross.set(how)
	old := r.previous
	switch {
	case old == nil || r.control.refusal == "": // no previous root, or the listener accepts anything
	case pki.HasID(r.id.Bundle.All(), rootID(old)): // the previous root is still trusted
		r.removedRoot.set("")
	case time.Until(old.NotAfter()) < failingAfter: // it would be refused for its expiry
		r.previous = nil
	case how == "":
		if how, err = r.refusalOf(ctx, withoutCross(old.Chain, old.Bundle), old.Key); err != nil {
			return err
		}
		if how != "" {
			r.previous = nil
			r.removedRoot.set("")
		} else if _, err := old.WithBundle(r.id.Bundle, time.Now()); err != nil { // its issuer may have a new root
			r.removedRoot.set("accepts an SVID under a removed root")
			r.testableUntil = old.NotAfter()
		}
	}
	return nil
}

// checkTrial presents the trial certificate, and sets tested, which decides whether the rotation waits for the
// listener.
func (r *round) checkTrial(ctx context.Context) {
	newRoot := !bytes.Equal(pki.NearestRoot(r.trial.chain, r.id.Bundle.All()), rootID(r.id))
	if r.first.Err == nil && r.presentTrial(ctx, newRoot) != nil {
		return
	}
	// Issuers rotate unattended, so a stopped program delays them only for restartTime. A new root waits for it.
	restarts := r.down.how != "" && (newRoot || !r.down.lasts(restartTime))
	untestable := r.failures >= unprovenTries && !restarts
	if r.newChain.how != "" {
		r.tested = 0
	} else if r.first.Accepted() || untestable {
		r.tested = r.trial.generation
	}
}

// presentTrial presents the new chain as peers will, and also without the cross-certificate of a new root.
func (r *round) presentTrial(ctx context.Context, newRoot bool) error {
	t := r.trial
	withCross, err := r.refusalOf(ctx, t.chain, t.key)
	without := withCross
	if bare := withoutCross(t.chain, r.id.Bundle); err == nil && newRoot && len(bare) < len(t.chain) {
		without, err = r.refusalOf(ctx, bare, t.key)
	}
	how := cmp.Or(without, withCross)
	// A listener that now refuses the current SVID too gives the same answer to both. That does not show that it
	// accepts the new chain, so the earlier result stays.
	refusesAll := how == "" && r.worked && r.current.how != ""
	if err != nil || refusesAll {
		return err
	}
	// In a migration, a refusal unlike that of the control is attributed to the new SPIFFE ID, not to a missing root.
	forItsName := migrating(r.id) && without != r.control.refusal
	// A listener that works although crl.pem lacks a CA of the current chain does not check that file.
	cause := ""
	if how != "" && r.missingCRL(r.id.Chain) == "" {
		cause = r.missingCRL(t.chain)
	}
	r.lacksNewRoot = newRoot && without != "" && !forItsName && cause == ""
	switch {
	case t.signs && withCross == "":
		r.moved.set("")
	case t.signs:
		r.moved.set(withCross + cause)
	case how != "":
		r.newChain.set(syncwire.RefusesNewChain + how + cause)
	default:
		r.newChain.set("")
	}
	return nil
}

// migrating reports whether the CA has roots in two trust domains.
func migrating(id *trust.Identity) bool { return len(id.Bundle.All()) > len(id.Bundle.Roots()) }
