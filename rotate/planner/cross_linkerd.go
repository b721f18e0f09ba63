package planner

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
)

// maxPods is how many pods a message names.
const maxPods = 20

// LinkerdPods names the pods that a cross-certificate has spared a restart. Linkerd's proxy reads its roots only once.
type LinkerdPods struct {
	config *Config
	cross  *CrossSigning
}

// oldRootPods describes the pods whose Linkerd proxies still trust the signer of a cross-certificate, or returns "". If
// lacking is set, it leaves out those that are known to have the new root too. listed is false if the pods could not be
// listed. c may be nil.
func (lp *LinkerdPods) oldRootPods(
	s *document.DomainState, c *document.CrossSigned, lacking bool,
) (_ string, listed bool) {
	// On a downstream server, the gate restarts never relies on a cross-certificate.
	if lp.config.Linkerd == nil || c == nil || c.NeverServed() || lp.config.Follows {
		return "", true
	}
	isNew := s.Rotation != nil && s.Rotation.Kind == document.KindRoot && s.Rotation.ToRoot == c.Root
	if isNew && !s.Rotation.HasSigned() {
		return "", true
	}
	holders, err := lp.config.Linkerd.LinkerdHolders()
	if err != nil {
		return "possibly any, because they cannot be listed: " + err.Error(), false
	}
	var pods []string
	since := s.CrossSigning().RequiredSince(c.Root)
	for _, h := range holders {
		hasNew := slices.Contains(h.Roots, c.Root)
		trusts := slices.Contains(h.Roots, c.Signer) && !(lacking && hasNew)
		// A stale proxy's own roots are unknown: it may have started when the ConfigMap still had the signer.
		mayTrust := h.Stale && hasNew && (isNew || h.Started.Before(since))
		if !h.ConfigMap && (trusts || mayTrust) {
			pods = append(pods, h.Namespace+"/"+h.Name)
		}
	}
	slices.Sort(pods)
	return text.List(slices.Compact(pods), maxPods), true
}

// sparedPods describes the pods that depend on a cross-certificate which is being served, or returns "". While its
// signer is in the bundle, new pods trust the signer too, so only the pods without the new root are listed.
func (lp *LinkerdPods) sparedPods(s *document.DomainState, c *document.CrossSigned) string {
	if c == nil || c.Stopped {
		return ""
	}
	pods, _ := lp.oldRootPods(s, c, s.Authorities.Get(document.KindRoot, c.Signer) != nil)
	return pods
}

// CheckStop refuses to stop a cross-certificate that Linkerd proxies may depend on.
func (lp *LinkerdPods) CheckStop(doc *document.Document, now time.Time) error {
	for _, c := range lp.cross.CrossRecords(doc, now) {
		if pods := lp.sparedPods(doc.Of(lp.config.Domain), c); pods != "" {
			return fmt.Errorf("some Linkerd proxies still trust root %s, and any without root %s would lose all its "+
				"traffic. Restart their pods, or pass --force: %s", c.Signer, c.Root, pods)
		}
	}
	return nil
}

// RestartNotes names the pods that have to restart before the next root rotation.
func (lp *LinkerdPods) RestartNotes() []string {
	doc := lp.config.Authority.Document()
	c := lp.cross.ActiveCross(doc, time.Now())
	pods := lp.sparedPods(doc.Of(lp.config.Domain), c)
	if pods == "" {
		return nil
	}
	return []string{fmt.Sprintf("Linkerd proxies still trust root %s. Restart their pods before the next root "+
		"rotation, which waits for them: %s", c.Signer, pods)}
}

// strandedPods completes a sentence about the active root's cross-certificate, if that is stopped or has expired while
// Linkerd proxies need it. Otherwise it returns "".
func (lp *LinkerdPods) strandedPods(doc *document.Document, now time.Time) string {
	s := doc.Of(lp.config.Domain)
	root, err := doc.Active(lp.config.Domain, document.KindRoot)
	if err != nil || (s.Rotation != nil && s.Rotation.Kind == document.KindRoot) { // the gate restarts names them
		return ""
	}
	for _, c := range s.CrossSigned {
		if c.Root != root.ID || (!c.Stopped && now.Before(c.Until)) {
			continue
		}
		if pods, listed := lp.oldRootPods(s, &c, true); listed && pods != "" {
			return fmt.Sprintf("from root %s is no longer served. Restart the pods whose Linkerd proxies may "+
				"have only that root: %s", c.Signer, pods)
		}
	}
	return ""
}

// crossing reports whether a cross-certificate could spare the proxies the restarts of a rotation, and whether it will.
func (lp *LinkerdPods) crossing(doc *document.Document, q Request, now time.Time) (canCross, crosses bool) {
	s := doc.Of(lp.config.Domain)
	if lp.config.Linkerd == nil || lp.config.Follows {
		return false, false
	}
	if r := s.Rotation; r != nil && r.Phase != document.PhasePrepare && r.Reason == q.Reason {
		c := s.CrossSigning().Next(now)
		canCross = c != nil && c.Signer == r.FromRoot
		return canCross, canCross && !c.Stopped
	}
	canCross = lp.cross.checkCrossSign(doc, q) == nil
	return canCross, canCross && lp.cross.willServeCross(doc, q)
}

// allAsk reports whether the pod of every proxy has asked for restarts, and there is one.
func (lp *LinkerdPods) allAsk(s *document.DomainState, asking map[string]bool, now time.Time) bool {
	holders, err := lp.config.Linkerd.LinkerdHolders()
	pods := slices.Collect(maps.Keys(phases.LinkerdLagOf(s, holders, now).Pods))
	return err == nil && len(pods) > 0 && !slices.ContainsFunc(pods, func(pod string) bool { return !asking[pod] })
}

// restartWaits returns the wait of a root rotation for the Linkerd proxies that an admin has to restart. asking has the
// pods that have asked for restarts.
func (lp *LinkerdPods) restartWaits(
	doc *document.Document, q Request, asking map[string]bool, now time.Time,
) (f foreseen) {
	s := doc.Of(lp.config.Domain)
	canCross, crosses := lp.crossing(doc, q, now)
	const twice = "every pod with a Linkerd proxy must restart twice, in distribute and in retire; gate restarts " +
		"names the pods and waits for them"
	switch {
	case lp.allAsk(s, asking, now):
	case !canCross:
		f.add(document.PhaseRetire, phases.GateRestarts, twice)
	case !crosses:
		f.add(document.PhaseRetire, phases.GateRestarts,
			twice+". `chancery rotate cross-certificate resume` in distribute spares them both")
	case s.Rotation == nil:
		if pods, _ := lp.oldRootPods(s, lp.cross.ActiveCross(doc, now), false); pods != "" {
			f.add(document.PhaseDistribute, phases.GateRestarts, "pods with an earlier root must restart: %s", pods)
		}
	}
	return f
}
