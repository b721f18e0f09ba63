package secrets

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/rotate/phases"
)

const (
	// maxWaits limits the Secrets that a status names, and maxForeseen those that a plan names.
	maxWaits, maxForeseen = 100, 20
	// renewalTime is the estimate for one renewal.
	renewalTime = 5 * time.Second
)

// Evidence tells the gates and the plans about the Secrets. It is safe for concurrent use.
type Evidence struct {
	cluster     Cluster
	revocations revocation.Source
	progress    *progress
}

// Count implements phases.Secrets.
func (e *Evidence) Count() int {
	s := e.cluster.Snapshot()
	if s.Err != nil {
		return max(1, countInUse(s))
	}
	return countInUse(s)
}

// inUse reports whether a Certificate's Secret may have a certificate of this CA, or is about to get one.
func inUse(c *certmanager.Certificate) bool {
	return c.Content == certmanager.Issued || c.Content == certmanager.Unknown || c.Next != nil
}

func countInUse(s *certmanager.Snapshot) int { return collect.Count(s.Certificates, inUse) }

// Report implements phases.Secrets.
func (e *Evidence) Report(s *document.DomainState, now time.Time) (out phases.SecretsReport) {
	r := s.Rotation
	if !hasGate(r) {
		return out
	}
	snapshot := e.cluster.Snapshot()
	j := e.judge(NewTarget(s, e.revocations.Revoked(), now))
	out.Total = countInUse(snapshot)
	out.Responding = j.moving
	if snapshot.Err != nil {
		if !j.leavesStalled || j.moving {
			out.Waits = []wait.Wait{unreadable(snapshot.Err)}
			out.Lagging = out.Total
		}
		return out
	}
	var healthy []*certmanager.Certificate
	for _, c := range snapshot.Certificates {
		lacks := j.lags(c)
		if lacks == "" || j.leaves(c) {
			continue
		}
		out.Lagging++
		x, _ := e.progress.of(c.UID, r)
		out.Outdated = out.Outdated || c.Content != certmanager.Unknown || !c.Issuing || x.tries > 0
		if len(out.Waits) == maxWaits {
			continue
		}
		if w, delayed := j.delay(c, lacks, x); delayed {
			out.Waits = append(out.Waits, w)
		} else {
			healthy = append(healthy, c)
		}
	}
	expected := now.Add(roundTime(out.Lagging, r.Reason.Urgent() || r.Back))
	for _, c := range healthy[:min(len(healthy), maxWaits-len(out.Waits))] {
		w := waitFor(c, j.lags(c)+", and cert-manager is about to renew it", "let cert-manager renew it")
		w.Expected = expected
		out.Waits = append(out.Waits, w)
	}
	j.addBundles(&out, snapshot.Bundles, expected)
	return out
}

// leftBehind names the lagging Certificates that the gate does not wait for.
func (e *Evidence) leftBehind(t *Target, snapshot *certmanager.Snapshot) []string {
	j := e.judge(t)
	r := t.state.Rotation
	passed := slices.ContainsFunc(r.Overrides, func(o document.Override) bool {
		return o.Gate == phases.GateSecrets || o.Gate == document.OverrideAll
	})
	return collect.Map(collect.Filter(snapshot.Certificates, func(c *certmanager.Certificate) bool {
		return t.lags(c) != "" && (j.leaves(c) || (passed && t.missedPhase(c)))
	}), nameOf)
}

// Foresee implements planner.Secrets.
func (e *Evidence) Foresee(urgent, theft bool, now time.Time) (_ time.Duration, obstacles []wait.Wait) {
	snapshot := e.cluster.Snapshot()
	if snapshot.Err != nil {
		obstacles = append(obstacles, unreadable(snapshot.Err))
	}
	for _, c := range snapshot.Certificates {
		if len(obstacles) == maxForeseen || !inUse(c) {
			continue
		}
		if w, is := obstacle(c, "needs three renewals", theft, now); is {
			obstacles = append(obstacles, w)
		}
	}
	return roundTime(countInUse(snapshot), urgent), obstacles
}

// roundTime estimates how long it takes to renew n Secrets.
func roundTime(n int, urgent bool) time.Duration {
	perSecond := plannedRate
	if urgent {
		perSecond = urgentRate
	}
	return renewalTime + time.Duration(n/perSecond)*time.Second
}

// judge decides about the Secrets that lag in one phase.
type judge struct {
	*Target
	progress      *progress
	skips         map[wait.Skip]bool
	leavesStalled bool // the rotation has stopped waiting for absent consumers
	moving        bool
}

func (e *Evidence) judge(t *Target) *judge {
	r := t.state.Rotation
	skips := collect.Set(r.Skips(), func(s wait.Skip) wait.Skip { return s })
	return &judge{t, e.progress, skips, skips[wait.AbsentConsumers], e.progress.moving(r, t.now)}
}

// leaves reports whether the rotation proceeds without a Secret that lags.
func (j *judge) leaves(c *certmanager.Certificate) bool {
	r := j.state.Rotation
	if j.skips[wait.Certificate(c.Key())] || j.skips[wait.Certificate(c.Namespace)] || j.isRevokedIdentity(c) {
		return true
	}
	x, caughtUp := j.progress.of(c.UID, r)
	return j.leavesStalled && (!j.moving || x.stalled(j.now) || caughtUp || c.Created.After(r.Since))
}

// isRevokedIdentity reports whether a Certificate gets no certificates until an admin restores it. As for a workload,
// no gate waits for it.
func (j *judge) isRevokedIdentity(c *certmanager.Certificate) bool {
	return j.revoking && j.revoked.Identity(ca.SecretPath(c.Namespace, c.Name))
}

// delay returns the wait for a Secret that will not be renewed within moments.
func (j *judge) delay(c *certmanager.Certificate, lacks string, x renewal) (wait.Wait, bool) {
	r := j.state.Rotation
	_, urgent := j.Due(c)
	if w, is := obstacle(c, lacks, urgent || r.Reason == document.ReasonCompromised, j.now); is {
		return w, true
	}
	switch {
	case x.err != nil:
		return stuck(c, lacks, "its renewal cannot be triggered: "+text.Shorten(x.err.Error(), 200),
			"check the server's permissions with `chancery doctor`"), true
	case x.stalled(j.now):
		return stuck(c, lacks, "its renewal has not finished since "+text.Time(x.began),
			fmt.Sprintf("check that cert-manager runs, and find the cause with `%s`", whyCommand(c))), true
	}
	return wait.Wait{}, false
}

// addBundles adds the caBundles that lack the new root to a report.
func (j *judge) addBundles(out *phases.SecretsReport, all []*certmanager.Bundle, expected time.Time) {
	r := j.state.Rotation
	for _, b := range all {
		if r.Phase != document.PhaseDistribute || !j.dependsOnOldRoot(b) {
			continue
		}
		out.Total++
		c := b.Source
		awaitsSource := c != nil && (c.Secret == nil || !j.has(c.Secret.Roots, r.ToRoot))
		skipped := awaitsSource && (j.lags(c) == "" || j.leaves(c))
		if j.has(b.Roots, r.ToRoot) || skipped || (j.leavesStalled && !j.moving) {
			continue
		}
		out.Lagging++
		out.Outdated = true
		if len(out.Waits) < maxWaits {
			out.Waits = append(out.Waits, bundleWait(b, awaitsSource || j.moving, expected))
		}
	}
}

// dependsOnOldRoot reports whether a caBundle verifies its server with the rotation's old root. cainjector leaves that
// root behind when the Certificate is deleted, or moves to another issuer.
func (j *judge) dependsOnOldRoot(b *certmanager.Bundle) bool {
	switch {
	case !j.has(b.Roots, j.state.Rotation.FromRoot):
		return false
	case b.Source != nil:
		return true
	case b.FromSecret != "": // no Certificate of this CA fills that Secret, but someone may copy the roots there
		return slices.Contains(j.roots, j.idOf(b.Roots[len(b.Roots)-1]))
	}
	return b.FromCertificate == ""
}

// obstacle returns the wait for a Certificate whose owner or whose refusal keeps it from being renewed now. lacks says
// what it needs.
func obstacle(c *certmanager.Certificate, lacks string, overrulesOwner bool, now time.Time) (wait.Wait, bool) {
	if f := c.Refusal; f != nil && (f.Final || now.Sub(f.Since) >= stallTime) {
		return stuck(c, lacks, "its request has no certificate: "+text.Shorten(f.Message, 300),
			fmt.Sprintf("correct that; `%s` explains it", whyCommand(c))), true
	}
	if overrulesOwner || c.Issuing {
		return wait.Wait{}, false
	}
	renewNow := fmt.Sprintf("renew it with `cmctl renew -n %s %s`", c.Namespace, c.Name)
	switch at, allowed := c.NextRenewal(now); {
	case !allowed:
		return stuck(c, lacks, "its owner allows no renewal",
			"ask its owner to change spec.renewal, or to "+renewNow), true
	case at.After(now):
		w := waitFor(c, lacks+", and its next renewal window opens at "+text.Time(at),
			"let that time pass, or ask its owner to "+renewNow)
		w.Expected = at.Add(renewalTime)
		w.Until = w.Expected
		return w, true
	}
	return wait.Wait{}, false
}

// stuck returns the wait for a Certificate that needs action.
func stuck(c *certmanager.Certificate, lacks, why, remedy string) wait.Wait {
	return waitFor(c, statusrecord.NeedsAction+"it "+lacks+", and "+why, remedy)
}

// waitFor returns a wait for a Certificate, whose last resort is to skip it.
func waitFor(c *certmanager.Certificate, why, remedy string) wait.Wait {
	w := wait.Wait{Who: nameOf(c), Why: nameOf(c) + ": " + why, Remedy: remedy}
	if skip := wait.Certificate(c.Key()); skip.Valid() {
		w.Risk(skip.Command(), "the programs that use its Secret may lose their connections until it is renewed")
	}
	return w
}

// bundleWait returns the wait for a caBundle. If it is not expected to follow, somebody has to act.
func bundleWait(b *certmanager.Bundle, follows bool, expected time.Time) wait.Wait {
	w := wait.Wait{Who: "the caBundle of " + b.Kind + " " + b.Name}
	if b.Webhook != "" {
		w.Who += ", webhook " + b.Webhook
	}
	w.Why = w.Who + ": lacks the new root"
	w.Remedy = "add the roots of `chancery authority show -o pem` to it"
	if b.FromCertificate != "" || b.FromSecret != "" {
		w.Remedy = "check that cainjector runs, and that the Secret from which it injects has the new root"
	}
	if follows {
		w.Expected = expected
	} else {
		w.Why = w.Who + ": " + statusrecord.NeedsAction + "it lacks the new root"
	}
	w.Risk("chancery rotate override "+phases.GateSecrets+" --because TEXT",
		phases.Risk(document.PhaseDistribute, phases.GateSecrets))
	return w
}

// unreadable returns the wait for a cluster that cannot be read. Its remedies are those of the gate.
func unreadable(err error) wait.Wait {
	return wait.Wait{Why: "cannot tell what the Secrets hold: " + text.Shorten(err.Error(), 300)}
}

func nameOf(c *certmanager.Certificate) string { return "certificate " + c.Key() }

func whyCommand(c *certmanager.Certificate) string {
	return fmt.Sprintf("chancery why certificate/%s -n %s", c.Name, c.Namespace)
}
