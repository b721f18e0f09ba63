package sds

import (
	"bytes"
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Two rules govern sending an SVID. It is recorded in the consumer table first, so that rotations know who may still
// present it. And a proxy gets an SVID under a new root only after it has acknowledged that root.

const (
	// retryAfter is how soon a stream retries an SVID that was withheld.
	retryAfter = time.Second
	// rootACKTimeout is how long a proxy may take to acknowledge new roots before a warning is logged. It also
	// limits the wait for a proxy whose SVID came on an earlier stream.
	rootACKTimeout = 5 * time.Second
)

// withholder applies these rules to SDS streams.
type withholder struct {
	// siblings returns the SDS streams of a stream's process, itself included.
	siblings func(*subscription) []*subscription
}

// wantedSVID is an identity that a stream subscribes to.
type wantedSVID struct {
	name, version string
	id            *trust.Identity
	sentVersion   string              // the version that the client has; empty if none
	sentChain     []*x509.Certificate // the chain of that version, if known
}

// wantedSVIDs returns the identities that a stream should have.
func (sub *subscription) wantedSVIDs(v *View) []wantedSVID {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	var out []wantedSVID
	add := func(name string) {
		a := v.Answer(sub.shared.files, name)
		if a.Identity == nil {
			return
		}
		d := wantedSVID{name: name, version: a.Version, id: a.Identity}
		if e := sub.Names[name]; e != nil && e.Sent != nil {
			d.sentVersion = e.Sent.Version
			d.sentChain = e.chain
		}
		out = append(out, d)
	}
	for name := range sub.Names {
		add(name)
	}
	if sub.Wildcard() {
		names := []string{NameDefault}
		for _, id := range v.Identities {
			names = append(names, id.ID.String())
		}
		for _, name := range names {
			if sub.Names[name] == nil {
				add(name)
			}
		}
	}
	return out
}

// recordOrWithhold decides which SVIDs a stream may be sent now: the proxy must have acknowledged their roots, and the
// consumer table must have recorded them. The others are withheld, and a retry is scheduled.
func (w withholder) recordOrWithhold(sub *subscription, v *View) {
	withheld := map[string]bool{}
	retryIn := time.Duration(0)
	var entries []consumers.SVID
	var fresh []string // names with a new version
	for _, d := range sub.wantedSVIDs(v) {
		if d.sentVersion != "" && d.sentVersion != d.version && w.waitsForRoot(sub, v, d) {
			withheld[d.name] = true
			retryIn = retryAfter
			continue
		}
		if d.sentVersion != d.version {
			fresh = append(fresh, d.name)
		}
		entries = append(entries, svidOf(d.name, d.version, d.id))
	}
	if sub.consumer != nil && len(entries) > 0 {
		if err := sub.consumer.Hand(context.Background(), entries); err != nil {
			retryIn = retryAfter
			for _, name := range fresh {
				withheld[name] = true
				sub.shared.metrics.kept.WithLabelValues("disk").Inc()
			}
			sub.shared.logger.Debug("SVID not served; the proxy keeps its current one",
				"node", sub.nodeID(), "uid", sub.peer.UID, "reason", err.Error())
		}
	}
	sub.mu.Lock()
	sub.withheld = withheld
	sub.mu.Unlock()
	sub.scheduleRetry(retryIn)
}

// scheduleRetry wakes the stream after a delay. Zero cancels the retry.
func (sub *subscription) scheduleRetry(after time.Duration) {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	if sub.retry != nil {
		sub.retry.Stop()
		sub.retry = nil
	}
	if after > 0 && sub.pump != nil {
		sub.retry = time.AfterFunc(after, sub.pump.Wake)
	}
}

// svidOf describes an SVID for the consumer table.
func svidOf(name, version string, id *trust.Identity) consumers.SVID {
	return consumers.SVID{
		Name: name, Version: version, Issuer: id.Leaf().AuthorityKeyId, Serial: id.Serial(), NotAfter: id.NotAfter(),
		Path: id.ID.Path(), Lifetime: ca.LeafLifetime(id.Leaf().NotBefore, id.Leaf().NotAfter),
	}
}

// rootUnacknowledged returns the key ID of a new SVID's root if some stream of the proxy has not acknowledged that
// root. An ordinary renewal keeps the root, and never waits.
func (w withholder) rootUnacknowledged(sub *subscription, v *View, d wantedSVID) (root []byte, unacknowledged bool) {
	var roots []*x509.Certificate
	if own := v.Own(); own != nil {
		roots = own.All()
	}
	root = pki.NearestRoot(d.id.Chain, roots)
	sameRoot := len(d.sentChain) > 0 && bytes.Equal(pki.NearestRoot(d.sentChain, roots), root)
	if sameRoot || !HasRoot(v.Own(), root) {
		return nil, false
	}
	return root, slices.ContainsFunc(w.siblings(sub), func(other *subscription) bool { return other.lacksRoot(v, root) })
}

// canWait reports whether the proxy may keep the SVID that it has. It may for as long as that works, because a working
// identity must not be replaced by one that the proxy's own roots do not verify. Once it is about to expire, is
// revoked, or has lost its root, peers accept only the new one. An SVID from an earlier stream cannot be checked, so
// it gets rootACKTimeout.
func (d wantedSVID) canWait(v *View, waited time.Duration) bool {
	if d.sentChain == nil {
		return waited < rootACKTimeout
	}
	return StillWorks(d.sentChain, v.Own(), time.Now())
}

// waitsForRoot reports whether a new SVID must still wait for the ACK of its root. It also starts and ends the name's
// rootWait, and warns of a wait that is long or is given up.
func (w withholder) waitsForRoot(sub *subscription, v *View, d wantedSVID) bool {
	root, unacknowledged := w.rootUnacknowledged(sub, v, d) // locks the proxy's streams, so it precedes the lock
	sub.mu.Lock()
	defer sub.mu.Unlock()
	e := sub.Names[d.name]
	if e == nil { // not subscribed to by name, so there is nowhere to record a wait
		return false
	}
	if !unacknowledged {
		e.wait = rootWait{}
		return false
	}
	if e.wait.since.IsZero() { // the wait starts
		e.wait.since = time.Now()
		sub.shared.metrics.kept.WithLabelValues("order").Inc()
	}
	warn := func(message string) {
		sub.logger().Warn(message, "node", sub.Node, "uid", sub.peer.UID,
			"resource", text.Clip(d.name, maxLoggedName), "root", fmt.Sprintf("%x", root))
	}
	waited := time.Since(e.wait.since)
	if !d.canWait(v, waited) {
		warn("sending a new SVID although the proxy has not acknowledged its root: the current SVID is no longer " +
			"usable, or cannot be checked")
		e.wait = rootWait{}
		return false
	}
	if waited >= rootACKTimeout && !e.wait.warned {
		warn("proxy has not acknowledged the new roots; it keeps its current SVID while that remains usable")
		e.wait.warned = true
	}
	return true
}

// rootWait is the wait of a withheld SVID. It is zero if none is withheld.
type rootWait struct {
	since  time.Time
	warned bool
}

// lacksRoot reports whether the stream's acknowledged version of a local validation context lacks a root. A
// context with no acknowledged version does not count.
func (sub *subscription) lacksRoot(v *View, root []byte) bool {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	for name, e := range sub.Names {
		acknowledged := e.Sent != nil && e.acknowledged.version != ""
		if acknowledged && v.TrustsOwn(name) && !HasRoot(e.acknowledged.roots, root) {
			return true
		}
	}
	return false
}

func (sub *subscription) isWithholding() bool {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	return len(sub.withheld) > 0
}
