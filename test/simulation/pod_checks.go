package simulation

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// This file checks the pods that ask for restarts, and the rotations that wait for them.

// upkeepTime is enough to restart all pods of a healthy cluster.
const upkeepTime = 3 * time.Minute

// noteForPods records the steps that limit what the checks can expect.
func (s *sim) noteForPods(step Step) {
	if step[0] == "revoke-all" || (step[0] == "revoke-secret" && slices.Contains(step, "identity")) {
		s.revokedBroadly = time.Now().Add(time.Minute) // the command may take that long
	}
	steers := slices.Contains([]string{"resume", "override", "abort", "rollback", "compromise"}, step[0])
	for _, c := range s.family() {
		if c.pods != nil && steers {
			c.pods.steered = time.Now()
		}
	}
}

// observePods checks the evictions, runs the controllers, and checks the pods. It runs once a second.
func (s *sim) observePods() {
	for _, c := range s.family() {
		k := c.pods
		if k == nil {
			continue
		}
		if s.disturbed(c) || k.Unreachable.Get() != world.Working ||
			(c.certManager != nil && c.certManager.Unreachable.Get() != world.Working) {
			k.blind = time.Now()
		}
		k.Do(func() { s.checkEvictions(c) })
		s.followSources(c)
		k.Step(k.sources.load)
		mayBreak := s.secretsMayBreak()
		k.each(func(o *world.Owner, p *world.Pod) {
			if !k.mayEvict(o) || o.Blocked || o.Broken || o.Late || o.Slow {
				k.hindered[o] = time.Now()
			}
			if p.Loaded != nil && (mayBreak || !k.asks(o) || s.isLeftBehind(c, o)) {
				k.exempt[p] = true
			}
			s.checkExpiry(c, o, p)
		})
	}
}

// isLeftBehind reports whether an owner's Secret is one that rotations do not wait for, or have not.
func (s *sim) isLeftBehind(c *site, o *world.Owner) bool {
	x := c.pods.sources.current(o.Secret)
	if o.Secret == volume || x == nil {
		return false
	}
	name := "Secret " + o.Namespace + "/" + o.Secret + " of " + c.Name
	return !world.Valid(x.Chain[0]) || s.leftAsRevoked(x) || s.brokenEarlier(distrust{verifier: name})
}

// podParties returns a site's pods that must accept their peers. One with a volume has the SVID of a workload.
func (s *sim) podParties(c *site) (all []secretParty) {
	if c.pods == nil {
		return nil
	}
	seen := map[*world.Secret]bool{}
	c.pods.each(func(o *world.Owner, p *world.Pod) {
		x := p.Loaded
		if !p.Serves() || c.pods.exempt[p] || seen[x] || (x.Chain != nil && !world.Valid(x.Chain[0])) {
			return
		}
		seen[x] = true
		party := secretParty{name: "pod " + o.Namespace + "/" + p.Name + " of " + c.Name, verify: x.Trusts, site: c}
		if x.Chain != nil && !s.isWithdrawn(serialOf(x.Chain[0])) {
			party.chain = x.Chain
		}
		all = append(all, party)
	})
	return all
}

// checkExpiry fails if a pod serves an expired certificate, although it could have been restarted with a better one.
func (s *sim) checkExpiry(c *site, o *world.Owner, p *world.Pod) {
	if !p.Serves() || p.Loaded.Chain == nil || time.Now().Before(p.Loaded.Chain[0].NotAfter) {
		return
	}
	k, leaf := c.pods, p.Loaded.Chain[0]
	from := time.Now().Add(-upkeepTime)
	if leaf.NotAfter.Sub(leaf.NotBefore)/6 < upkeepTime && leaf.NotAfter.After(from) { // it had too little time
		return
	}
	unusable := func(v version) bool { return !world.Valid(v.Chain[0]) || s.mayBeRevoked(c, v.Chain) }
	if k.hindered[o].Before(from) && k.blind.Before(from) && k.sources.unknown[o.Secret].Before(from) &&
		!slices.ContainsFunc(k.sources.between(o.Secret, from, time.Now()), unusable) {
		s.fail("restarts: expired", "pod %s/%s of %s serves a certificate that expired at %s", o.Namespace, p.Name,
			c.Name, leaf.NotAfter.UTC().Format(time.TimeOnly))
	}
}

// checkRestarts checks what restarts do to the rotations.
func (s *sim) checkRestarts() {
	for _, c := range s.family() {
		if c.pods != nil {
			s.checkFailedRestarts(c)
			s.checkRestartsAfterTheft(c)
		}
	}
}

// checkFailedRestarts fails if a planned rotation goes on although a replacement has not become ready in time.
func (s *sim) checkFailedRestarts(c *site) {
	k := c.pods
	for _, x := range slices.Clone(k.open) {
		if x.judged || time.Since(x.Time) < restartTimeout+2*deliveryLag {
			continue
		}
		x.judged = true
		asks := false
		k.Do(func() { asks = k.asks(x.Owner) })
		undisturbed := k.blind.Before(x.Time) && k.steered.Before(x.Time) && k.touched[x.Owner].Before(x.Time)
		if !asks || !undisturbed || !s.refresh(c) {
			continue
		}
		r := c.rotation.Rotation
		if r != nil && r.Reason != "compromised" && strings.Contains(x.Event, r.ID) && r.Paused == nil {
			s.fail("restarts: no pause", "pod %s has no ready replacement, and %s has a %s", x.Pod.Name, c.Name, r)
		}
	}
}

// checkRestartsAfterTheft fails if restarts pause a rotation for a theft, or hold it while none makes progress.
func (s *sim) checkRestartsAfterTheft(c *site) {
	if r := c.rotation.Rotation; r != nil && r.Reason == "compromised" && r.pausedByFailures() {
		s.fail("restarts: paused after a theft", "%s has a %s, paused by %s", c.Name, r, r.PausedBy)
	}
	idle := true
	c.pods.Do(func() {
		all := c.pods.Evictions
		idle = len(all) == 0 || time.Since(all[len(all)-1].Time) > 2*theftPatience
	})
	if !idle || !s.outlastsAbsentWait(c) || !s.isSteady(c) || !s.refresh(c) || !s.outlastsAbsentWait(c) {
		return
	}
	held := func() bool {
		r := c.rotation.Rotation
		return r != nil && len(r.closed()) == 1 && r.closed()[0].Name == "restarts"
	}
	if before := c.pods.checked; held() {
		s.sleep(3 * deliveryLag) // a Secret may just have been renewed
		if s.refresh(c) && held() && s.outlastsAbsentWait(c) && c.pods.checked == before {
			s.fail("restarts: stolen root held", "%s has a %s", c.Name, c.rotation.Rotation)
		}
	}
}

// checkPodAlarms fails if a status has a finding about restarts, although nothing has hindered any.
func (s *sim) checkPodAlarms(c *site, r report) {
	if c.pods == nil {
		return
	}
	last := c.pods.blind
	for o, at := range c.pods.hindered {
		if slices.Contains(askingOwners, o.Name) || guests[o.Name].Replicas > 0 {
			last = later(last, at)
		}
	}
	for _, at := range c.pods.sources.unknown {
		last = later(last, at)
	}
	for _, f := range r.Findings {
		if (f.ID == "restart.blocked" || f.ID == "reload.ineffective") && time.Since(last) > statusLag {
			s.fail("restarts: false alarm", "%s reports %s: %s %s", c.Name, f.ID, f.Subject, f.Problem)
		}
	}
}

// unsettledPods returns the pods that ask for restarts, and that are down or have something stolen, revoked or expired.
func (s *sim) unsettledPods() (left []string) {
	for _, c := range s.family() {
		if c.pods == nil {
			continue
		}
		c.pods.each(func(o *world.Owner, p *world.Pod) {
			problem := ""
			switch {
			case !c.pods.asks(o):
			case !p.Serves():
				problem = "is not ready"
			case slices.ContainsFunc(rootsOf(p.Loaded), s.isWithdrawn):
				problem = "trusts a stolen root"
			case p.Loaded.Chain == nil:
			case !world.Valid(p.Loaded.Chain[0]) || s.rejectedAsRevoked(c, p.Loaded.Chain):
				problem = "has an expired or revoked certificate"
			}
			if problem != "" {
				left = append(left, fmt.Sprintf("pods: %s/%s of %s %s", o.Namespace, p.Name, c.Name, problem))
			}
		})
	}
	return left
}
