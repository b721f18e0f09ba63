package health

import (
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// JudgeTheft returns findings for the steps that are left after the theft of a key. peers are the federated trust
// domains.
func JudgeTheft(c advice.CA, peers document.FederatedDomains, now time.Time) []Finding {
	all := judgeTainted(c, now)
	if names := c.AbsentClusters(); len(names) > 0 {
		share := fmt.Sprintf("%d of %s", len(names), text.Count(len(c.State.Downstream), "cluster"))
		all = append(all, Found("recovery.absent-clusters", Warning, share, "did not report since the recovery of %s: %s",
			text.Time(c.State.Recovered.Time), strings.Join(names, ", ")))
	}
	if names, step := c.UncheckedPeers(peers, now); len(names) > 0 {
		all = append(all, Found("recovery.unfinished", Unknown, "",
			"whether these federated peers have dropped the stolen root: %s; %s", strings.Join(names, ", "), step))
	}
	return all
}

// judgeTainted returns a finding for each tainted key, whose remedy is the next step of its replacement. Judge has a
// fuller text for the same problem, and takes only the remedy from this finding.
func judgeTainted(c advice.CA, now time.Time) (all []Finding) {
	tainted := collect.Filter(c.State.Authorities,
		func(a document.Authority) bool { return a.Tainted != nil && !a.Expired(now) })
	if len(tainted) == 0 {
		return nil
	}
	remedy := c.NextStep()
	if c.Recovering() {
		subject := "the recovery of " + text.Time(c.State.Recovered.Time)
		all = append(all, Found("recovery.unfinished", Critical, subject, "%s", c.Progress()).WithRemedy(remedy))
		remedy = "Follow the remedy of `recovery.unfinished`."
	}
	for _, a := range tainted {
		all = append(all, Found("authority.tainted", Critical, string(a.Kind)+" "+a.ID, "is tainted").WithRemedy(remedy))
	}
	return all
}
