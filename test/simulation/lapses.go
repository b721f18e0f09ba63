package simulation

import (
	"encoding/hex"
	"slices"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// This file compares the product's check of workloads with the SVIDs that they hold.

const (
	// lapseLag is how long status may miss that a workload's SVID is not valid.
	lapseLag = 30 * time.Second
	// alarmLag is how long status may go on reporting a workload that is well again.
	alarmLag = 45 * time.Second
	// pollInterval is how often status is searched for a false alarm, besides each time that a step reads it.
	pollInterval = 2 * time.Minute
)

// The reasons for which an SVID is not valid.
const (
	expired     = "has expired"
	taintedRoot = "is under a tainted key"
	removedRoot = "is under a removed root"
)

// lease is what the checks know about a workload's SVID.
type lease struct {
	root    string    // the ID of the one under which it was issued
	lapse   string    // why it is not valid; empty if it is, or if the workload is not meant to have one
	lapsed  time.Time // since when
	checked time.Time // when status was last asked about the lapse
	failing time.Time // the last time at which status had a reason to report the workload
}

// observeLeases runs once a second.
func (s *sim) observeLeases() {
	for _, w := range s.workloads {
		if v := w.X509(); v != nil && (w.lease.root == "" || time.Since(v.LeafSince) <= time.Second) {
			if root := v.RootOf(v.Chain); root != nil {
				w.lease.root = idOf(root)
			}
		}
		lapse := s.lapseOf(w)
		if lapse == "" || w.lease.lapse == "" {
			w.lease.lapsed = time.Now()
			w.lease.checked = time.Now()
		}
		w.lease.lapse = lapse
		if s.mayBeReported(w) {
			w.lease.failing = time.Now()
		}
	}
}

// lapseOf returns why status must report a workload, or "".
func (s *sim) lapseOf(w *workload) string {
	v := w.X509()
	if v == nil || !w.honest() || v.LeafSince.Before(w.admitted) { // it is still starting
		return ""
	}
	// No Kubernetes API server lists the pods, so a sidecar agent that is absent may have been deleted.
	if !w.isMachine() && s.cutOff(w) {
		return ""
	}
	// Only the lost disk may have had a record of an absent machine's workloads. The fourth check still applies.
	if s.isImpaired(w.Agent.Host) && v.Received.Before(w.site.diskLost) {
		return ""
	}
	switch {
	case s.mistimedCA(w.site):
		return ""
	case time.Now().After(v.Leaf().NotAfter):
		return expired
	case w.site.parent != nil && s.disturbed(w.site): // the cluster may not have the news
		return ""
	case slices.ContainsFunc(s.withdrawals, w.isUnder):
		return taintedRoot
	case w.hasLostRoot():
		return removedRoot
	}
	return ""
}

// isUnder reports whether the workload's CA has withdrawn the root of its SVID.
func (w *workload) isUnder(b *withdrawal) bool { return b.id == w.lease.root && w.site.follows(b.site) }

// hasLostRoot reports whether the workload's CA was without the root of its SVID at a time after it issued that.
func (w *workload) hasLostRoot() bool {
	return w.site.rootsRead.After(w.X509().LeafSince) && !slices.Contains(w.site.roots.all, w.lease.root)
}

// mayBeReported reports whether a finding about the workload would be true now.
func (s *sim) mayBeReported(w *workload) bool {
	v := w.X509()
	switch {
	case w.captured || s.mistimed(w.Agent.Host) || s.mistimedCA(w.site):
		return true
	case !w.honest() && !s.cutOff(w):
		return false
	case w.isMachine() && w.enrollment == "" && slices.ContainsFunc(w.site.Replicas, lacksStore):
		return true // that replica has missed the eviction, and the agent is gone
	case v == nil || w.Frozen() || s.lacksSVID(w) != nil:
		return true
	}
	overdue := time.Until(v.Leaf().NotAfter) < v.Leaf().NotAfter.Sub(v.LeafSince)/5
	return overdue || s.isWithdrawn(w.lease.root) || w.hasUnsoundChain()
}

func lacksStore(r *world.Replica) bool { return r.Store.Get() != world.Working }

// hasUnsoundChain reports whether the workload's CA has tainted or lost the root or the issuer of its SVID. A restore
// can lose an issuer, for which there is then no CRL.
func (w *workload) hasUnsoundChain() bool {
	v := w.X509()
	issuer := hex.EncodeToString(v.Leaf().AuthorityKeyId)
	sound := slices.Contains(w.site.roots.sound, w.lease.root) && slices.Contains(w.site.roots.sound, issuer)
	return !sound && !w.site.rootsRead.Before(v.LeafSince)
}

// readRoots records the roots that a site has now.
func (s *sim) readRoots(c *site) {
	began := time.Now()
	if ids, ok := s.roots(c); ok && len(ids.all) > 0 {
		c.roots = ids
		c.rootsRead = began
	}
}

// checkLeases polls each site's status, which must report every lapse that has lasted for lapseLag.
func (s *sim) checkLeases() {
	for _, c := range s.family() {
		due := slices.DeleteFunc(s.workloadsOf(c), func(w *workload) bool {
			return w.lease.lapse == "" || time.Since(w.lease.checked) < lapseLag
		})
		if len(due) == 0 && (time.Since(c.polled) < pollInterval || s.mayHang(c)) {
			continue
		}
		c.polled = time.Now()
		if slices.ContainsFunc(s.workloadsOf(c), func(w *workload) bool { return s.cutOff(w) || w.Frozen() }) {
			s.readRoots(c) // the others get a new SVID at once
		}
		r := s.status(c)
		if len(due) > 0 && !r.admitsLapse() { // an agent may just have returned, and its workload is about to
			s.sleep(deliveryLag)
			r = s.status(c)
		}
		for _, w := range due {
			w.lease.checked = time.Now()
			lasted := w.lease.lapse != "" && w.lease.lapsed.Before(c.polled)
			if lasted && !r.admitsLapse() {
				s.fail("workloads: missed", "the SVID of %s %s, for %s, but status counts %+v", w, w.lease.lapse,
					time.Since(w.lease.lapsed).Round(time.Second), r.Installation.Workloads)
			}
		}
	}
}

// mayHang reports whether a command could wait for a timeout at a site, which would delay the next steps.
func (s *sim) mayHang(c *site) bool {
	return slices.ContainsFunc(s.faults, func(f *fault) bool { return f.site == c && f.host == nil }) ||
		slices.ContainsFunc(c.Replicas, func(r *world.Replica) bool { return r.Link.Get() != world.Working })
}

// checkAlarms fails if a site's status has reported its workloads, although all were well for alarmLag before asked.
func (s *sim) checkAlarms(c *site, r report, asked time.Time) {
	troubled := func(w *workload) bool { return asked.Sub(w.lease.failing) < alarmLag || s.mayBeReported(w) }
	i := slices.IndexFunc(r.Findings, finding.isAboutWorkloads)
	if i < 0 || slices.ContainsFunc(s.workloadsOf(c), troubled) {
		return
	}
	if s.readRoots(c); !slices.ContainsFunc(s.workloadsOf(c), troubled) {
		f := r.Findings[i]
		s.fail("workloads: false alarm", "%s at %s: %s %s", f.ID, c.Name, f.Subject, f.Problem)
	}
}

func (s *sim) workloadsOf(c *site) []*workload {
	return slices.DeleteFunc(slices.Clone(s.workloads), func(w *workload) bool { return w.site != c })
}
