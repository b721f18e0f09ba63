package distribution

import "github.com/chancery-project/chancery/internal/health"

// fallbackProblems returns the findings about agents that check less than they should.
func (d Distributor) fallbackProblems() []*health.Result {
	withheld, others := d.hub.Fallbacks()
	if why := d.federationError(); why != "" {
		others = append([]string{"the server cannot send its agents the current federated bundles: " + why}, others...)
	}
	return append(health.Bad("crl.withheld", "some workloads", "get no CRLs", withheld...),
		health.Bad("agent.fallback", "some workloads", "may check their peers against outdated data", others...)...)
}

func (d Distributor) federationError() string {
	d.sent.mu.Lock()
	defer d.sent.mu.Unlock()
	return d.sent.federation.lastError
}
