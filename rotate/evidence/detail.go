package evidence

import (
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// detail is one consumer in an agent's report. It names what a gate waits for, and lets an admin skip it. Its
// exported fields are stored in snapshots.
type detail struct {
	Name, Pod, Why string   `json:",omitempty"`
	Generation     uint64   `json:",omitempty"`
	Issuers        []uint64 `json:",omitempty"` // see delivered.IssuerKey
	Disconnected   bool     `json:",omitempty"`
	Verifier       string   `json:",omitempty"` // see verifiers.Parse

	assurance   string // see assuranceOf
	unconfirmed string // why the assurance is only syncwire.Delivered, if the agent has said
	verified    bool   // see isVerified

	// The next six fields are those of the same names in chanceryv1.ReportedConsumer.
	id, workload        string
	exited, recent      bool
	oneDomain, narrowed bool
	until               time.Time // when its SVIDs expire, if it is disconnected and its agent has said
	needsAction         bool      // only in a result of target.lagging
	files               bool      // see hasUnconfirmedFiles
}

// detailsOf returns up to limit consumers of a report, and the number of the others.
func detailsOf(m *chanceryv1.ConsumersState, limit int) (all []detail, omitted int) {
	reported := m.GetDetails()
	if len(reported) == 0 { // istiod's report names only what lags, without issuers
		for _, c := range m.GetLagging() {
			all = append(all, detail{Name: c.GetName(), Why: c.GetWhy(), Generation: c.GetGeneration(), Issuers: []uint64{0}})
		}
		return all, 0
	}
	all = make([]detail, min(len(reported), limit))
	for i := range all {
		c := reported[i]
		all[i] = detail{
			Name: shortenCopy(c.GetName(), maxName), Pod: shortenCopy(c.GetPod(), maxName),
			Why: shortenCopy(c.GetWhy(), maxWhy), Generation: c.GetGeneration(), Disconnected: !c.GetConnected(),
			Verifier: verifiers.Parse(c.GetVerifier()).ID(), verified: isVerified(c),
			id: shortenCopy(c.GetId(), maxID), workload: shortenCopy(c.GetWorkload(), maxName), exited: c.GetExited(),
			recent: c.GetRecent(), oneDomain: c.GetOneDomain(), narrowed: c.GetNarrowed(),
			files: hasUnconfirmedFiles(c),
		}
		if c.GetUntil().IsValid() {
			all[i].until = c.GetUntil().AsTime()
		}
		all[i].assurance, all[i].unconfirmed = assuranceOf(c)
		for _, id := range c.GetIssuers()[:min(len(c.GetIssuers()), maxHeld)] {
			all[i].Issuers = append(all[i].Issuers, delivered.IssuerKey(id))
		}
	}
	return all, len(reported) - len(all) + int(m.GetOmitted())
}

// assuranceOf returns the evidence that a consumer uses new roots: syncwire.Proven, Acknowledged or Delivered. For
// Delivered, which means that the roots were only sent, unconfirmed is the reason. A consumer that could acknowledge
// but has acknowledged no roots, like a writer whose reload fails, is also Delivered.
func assuranceOf(c *chanceryv1.ReportedConsumer) (assurance, unconfirmed string) {
	assurance, why, _ := strings.Cut(c.GetAssurance(), ": ")
	acknowledgesNothing := c.GetGeneration() == 0 && c.GetWhy() != "" && !c.GetRecent()
	switch {
	case assurance == syncwire.Acknowledged && acknowledgesNothing:
		return syncwire.Delivered, shortenCopy(c.GetWhy(), maxWhy)
	case assurance == syncwire.Acknowledged, assurance == syncwire.Proven:
		return assurance, ""
	}
	return syncwire.Delivered, shortenCopy(why, maxWhy)
}

// isVerified reports whether a consumer is proven, or is a proxy that has acknowledged everything.
func isVerified(c *chanceryv1.ReportedConsumer) bool {
	a := c.GetAssurance()
	return a == syncwire.ProvenWithControl || (a == syncwire.AcknowledgedByProxy && c.GetWhy() == "")
}

// hasUnconfirmedFiles reports whether a consumer writes files, and neither a probe nor a reload confirms their use.
func hasUnconfirmedFiles(c *chanceryv1.ReportedConsumer) bool {
	assurance, _, _ := strings.Cut(c.GetAssurance(), ": ")
	confirmed := assurance == syncwire.Proven || assurance == syncwire.Acknowledged
	return !confirmed && c.GetWritesFiles()
}

// mayOmitFiles reports whether a consumer that the ledger does not keep by name may have unconfirmed files. named is
// how many consumers it keeps.
func mayOmitFiles(m *chanceryv1.ConsumersState, named int) bool {
	all := m.GetDetails()
	return m.GetOmitted() > 0 || slices.ContainsFunc(all[min(named, len(all)):], hasUnconfirmedFiles)
}

// rank sorts connected consumers before disconnected ones.
func (d detail) rank() int {
	if d.Disconnected {
		return 1
	}
	return 0
}

// identitySkip returns the skip of an identity that covers a consumer, or "". One that has only just left may be
// reconnecting, so it is not covered yet.
func (d detail) identitySkip() wait.Skip {
	if !d.Disconnected || d.recent {
		return ""
	}
	return wait.IdentityOf(d.workload)
}
