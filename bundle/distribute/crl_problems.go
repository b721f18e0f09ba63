package distribute

import (
	"maps"
	"math/big"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// revocationProblems returns the findings about clients that hold a revoked certificate, and that accept one.
func (m *Monitor) revocationProblems() (out []health.Finding) {
	if !m.sender.selection().Revoking && !anyFound(m.manager.State().Counts) {
		return nil
	}
	set := m.manager.Set()
	restarts := m.agentless.restarts(func(h evidence.Holding) bool {
		serial, ok := new(big.Int).SetString(h.Leaf.Serial, 16)
		if !ok {
			return false
		}
		revoked, _ := set.Serial(serial)
		return revoked
	})
	if len(restarts) > 0 {
		out = append(out, health.Found("revocation.restart", health.Warning, "clients without an agent",
			"still hold revoked certificates: %s", strings.Join(restarts, "; ")))
	}
	// Count each pod once whose proxy does not enforce CRLs.
	var unenforced enforcement.Shares
	sidecars := false
	setups := map[string]enforcement.Setup{}
	seen := map[[2]string]bool{}
	for _, h := range m.ledger.Inventory.LiveHoldings(time.Now()) {
		c := h.Client
		e := enforcerOf(h.Client)
		if _, known := setups[c.Cluster]; !known {
			setups[c.Cluster] = enforcement.CRLs(m.hub.IstioCRLs(c.Cluster))
		}
		v := enforcement.Revocation.Judge(e, setups[c.Cluster], true)
		pod := [2]string{c.Cluster, c.CallerPod}
		if v.Gap() && e != dataplane.None && !seen[pod] { // an application may well check CRLs
			seen[pod] = true
			sidecars = sidecars || e == dataplane.Istio
			unenforced.Add(v, dataplane.One(c.CallerPod))
		}
	}
	if len(unenforced) > 0 {
		text := "is " + unenforced.String()
		if why := m.sidecars.unenforced(); sidecars && why != "" {
			text += ". Istio's sidecars get no CRLs: " + why
		}
		out = append(out, health.Found("revocation.unenforced", health.Warning, "revocation", "%s", text))
	}
	return out
}

// siblingProblems returns the findings about siblings.
func (m *Monitor) siblingProblems() (out []health.Finding) {
	addProblem := func(id string, severity health.Severity, subject, text string) {
		out = append(out, health.Found(id, severity, subject, "%s", text))
	}
	addProblems := func(id string, severity health.Severity, prefix string, byName map[string]string) {
		for _, name := range slices.Sorted(maps.Keys(byName)) {
			addProblem(id, severity, "sibling "+name, prefix+byName[name])
		}
	}
	doc := m.config.Authority.Document()
	now := time.Now()
	s := m.sender.selection()
	for _, l := range s.Lost {
		if len(s.CRLs) > 0 && !l.Expired {
			addProblem("sibling.rejected", health.Critical, "sibling "+l.Name, "has no usable CRLs: "+l.Why)
		} else {
			addProblem("sibling.lost", health.Warning, "sibling "+l.Name, "has no usable CRLs: "+l.Why)
		}
	}
	out = append(out, health.List("crl.file", health.CriticalIf(s.FileUnenforced()), "ca-crl.pem",
		"is not fully in effect", s.FileProblems()...)...)
	out = append(out, health.List("crl.held", health.Critical, "revocation", "is incomplete", m.held.heldBack())...)
	own := doc.Of(m.config.Domain)
	addProblems("sibling.no-report", health.Warning, "is not waited for on evidence: ", m.siblings.Unreported(own, now))
	if issuer, err := doc.Active(m.config.Domain, document.KindIssuer); err == nil {
		addProblems("sibling.other-root", health.Critical, "", m.siblings.Mismatches(own, issuer.RootID(), now))
	}
	if next := doc.Prepared(m.config.Domain); next != nil && now.Sub(next.Created) >= health.Grace("sibling.awaited") {
		if err := m.siblings.CheckIssuer(own, next, now); err != nil {
			addProblem("sibling.awaited", health.Warning, "issuer "+next.ID, "is prepared, and waits for "+err.Error())
		}
	}
	return out
}
