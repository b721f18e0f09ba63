package simulation

import (
	"crypto/x509"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// This file checks each eviction against the model's true state.

const (
	// sightLag is how long the servers may act on a state that a step has changed.
	sightLag = world.WatchLag + 2*time.Second
	// A pod counts as having what was delivered if it was created creationMargin later, or if its container started
	// startMargin later. Each is the manual's time, with some seconds for rounding.
	creationMargin, startMargin = 13 * time.Second, 43 * time.Second
	// skewMargin is how long after its start a container counts as having loaded, because clocks differ.
	skewMargin = 8 * time.Second
	// theftPatience is how long a restart counts against the cluster's bound after a theft.
	theftPatience = time.Minute
)

// restarting is an eviction whose owner is not whole again yet.
type restarting struct {
	*world.Eviction
	since  time.Time // when the owner lost a ready pod; before the eviction if that has replaced a replacement
	judged bool      // checkFailedRestarts has seen it exceed the timeout
}

// checkEvictions checks the evictions of the last second, before the model's next step. Caller is in Pods.Do.
func (s *sim) checkEvictions(c *site) {
	k := c.pods
	k.open = slices.DeleteFunc(k.open, func(r *restarting) bool { return r.Owner.Serving(nil) >= r.Owner.Replicas })
	for _, e := range k.Evictions[k.checked:] {
		o := e.Owner
		why := strings.TrimPrefix(e.Event, "Chancery evicted this pod ")
		s.say("    %s evicts %s %s", e.By.Host.Name, e.Pod.Name, why)
		fail := func(kind, problem string) {
			s.fail("restarts: "+kind, "%s evicted pod %s/%s, %s", e.By.Host.Name, o.Namespace, e.Pod.Name, problem)
		}
		seen := time.Since(k.touched[o]) > sightLag
		switch {
		case !e.Audited || e.Event == "":
			fail("unrecorded", "without an audit record or without an Event")
		case seen && !k.mayEvict(o):
			fail("unasked", "which has not asked for that, or may not be evicted")
		case seen && o.Serving(e.Pod) < o.Replicas-1:
			fail("two down", "while another pod of its owner was down")
		case s.isPausedFor(c, e):
			fail("paused", "for a rotation that is paused")
		case s.restartsBeside(c, e) >= maxRestarts:
			fail("bound", "while the cluster had all the restarts that it allows")
		case !s.mayNeedRestart(c, e):
			fail("needless", "whose replacement gets nothing that it lacked")
		}
		next := &restarting{Eviction: e, since: e.Time}
		if i := slices.IndexFunc(k.open, func(r *restarting) bool { return r.Owner == o }); i >= 0 {
			next.since = k.open[i].since
			k.open = slices.Delete(k.open, i, i+1)
		}
		k.open = append(k.open, next)
		k.checked++
	}
}

// isPausedFor reports whether an eviction is for a rotation that the operator has seen paused, and has left so.
func (s *sim) isPausedFor(c *site, e *world.Eviction) bool {
	r := c.rotation.Rotation
	return r != nil && r.Paused != nil && strings.Contains(e.Event, r.ID) && e.Time.Sub(*r.Paused) > sightLag &&
		c.pods.steered.Before(*r.Paused) && c.pods.blind.Before(*r.Paused) && c.parent == nil
}

// restartsBeside counts the restarts of other owners that an eviction had to allow for. One that has failed does not
// count, nor one that the server cannot have seen.
func (s *sim) restartsBeside(c *site, e *world.Eviction) (n int) {
	patience := restartTimeout
	if slices.ContainsFunc(s.withdrawals, func(b *withdrawal) bool { return b.what == "root" }) {
		patience = theftPatience
	}
	for _, r := range c.pods.open {
		known := r.By == e.By || (e.Time.Sub(r.Time) > sightLag && r.Time.Sub(c.pods.blind) > sightLag)
		changed := c.pods.touched[r.Owner].After(r.Time.Add(-sightLag))
		if r.Owner != e.Owner && known && !changed && e.Time.Sub(r.since) < patience-time.Second && !s.mistimedCA(c) {
			n++
		}
	}
	return n
}

// mayNeedRestart reports whether a pod lacks something that its source has, as far as the server can tell.
func (s *sim) mayNeedRestart(c *site, e *world.Eviction) bool {
	k, p, name := c.pods, e.Pod, e.Owner.Secret
	if p.Loaded == nil || p.Started.IsZero() { // it has yet to load, and is down already
		return true
	}
	from := later(p.Created.Add(-creationMargin), p.Started.Add(-startMargin))
	if name == volume { // the delivery is recorded when the last replica has the roots
		from = p.Started.Add(-creationMargin - deliveryLag)
	}
	since := k.sources.between(name, from, e.Time)
	switch {
	case s.mistimedCA(c) || s.imported.After(from): // a restored rotation delivers its roots again
		return true
	case name == volume && k.blind.After(lastChange(k.sources.versions[volume])) && k.blind.After(from):
		return true
	case name == volume && len(since) > 0 && since[0].since.After(from): // the earlier roots are not recorded
		return true
	case name == volume && k.exempt[p] && len(since) > 1: // only its start is evidence, though it has missed a removal
		return true
	case name != volume && k.sources.unknown[name].After(from):
		return true
	case name != volume && len(since) > 1 && e.By.Since.After(since[1].since.Add(-sightLag)):
		return true // the server never saw the version that the pod has
	}
	return slices.ContainsFunc(k.sources.between(name, from, p.Started.Add(skewMargin)), func(v version) bool {
		return s.isWorse(c, v.Secret, since[len(since)-1].Secret)
	}) || (len(since) > 0 && s.isWorse(c, p.Loaded, since[len(since)-1].Secret))
}

func lastChange(all []version) time.Time { return all[len(all)-1].since }

// isWorse reports whether what a pod has loaded differs from its source in a way that matters.
func (s *sim) isWorse(c *site, loaded, source *world.Secret) bool {
	if differs := !slices.Equal(rootsOf(loaded), rootsOf(source)); differs || loaded.Chain == nil || loaded == source {
		return differs
	}
	rootOf := func(x *world.Secret) *x509.Certificate {
		view := world.X509View{Roots: map[string][]*x509.Certificate{x.Chain[0].URIs[0].Host: source.Roots}}
		return view.RootOf(x.Chain)
	}
	leaf := loaded.Chain[0]
	expires := time.Until(leaf.NotAfter) < leaf.NotAfter.Sub(leaf.NotBefore)/6+time.Second
	return rootOf(loaded) != rootOf(source) || expires || !world.Valid(leaf) || s.mayBeRevoked(c, loaded.Chain)
}

// mayBeRevoked reports whether a revocation may select a certificate. The operator records only those in Secrets.
func (s *sim) mayBeRevoked(c *site, chain []*x509.Certificate) bool {
	return s.isWithdrawn(serialOf(chain[0])) || s.revokedBroadly.After(chain[0].NotBefore) ||
		s.rejectedAsRevoked(c, chain)
}
