package distribute

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/health"
)

// fallbackProblems returns the findings about agents that check less than they should.
func (d Distributor) fallbackProblems() []*health.Result {
	withheld, all := d.hub.Fallbacks()
	var certificates, unsupported, shortened, others []string
	for _, line := range all {
		if _, notice, _ := strings.Cut(line, ": "); strings.HasPrefix(notice, syncwire.NoticeCertificate) {
			certificates = append(certificates, notice)
		} else if strings.HasPrefix(notice, syncwire.NoticeUnsupported) {
			unsupported = append(unsupported, notice)
		} else if strings.HasPrefix(notice, syncwire.NoticeShortCRLs) {
			shortened = append(shortened, line)
		} else {
			others = append(others, line)
		}
	}
	if why := d.federationError(); why != "" {
		others = append([]string{"the server cannot send its agents the current federated bundles: " + why}, others...)
	}
	return slices.Concat(
		health.Bad("gateway.certificate", "some HTTPS certificates", "need attention", certificates...),
		health.Bad("proxy.unsupported", "some proxies", "cannot apply all of their configuration", unsupported...),
		health.Bad("crl.withheld", "some workloads", "get no CRLs", withheld...),
		health.Bad("crl.shortened", "some volumes", "have no room for the whole CRLs", shortened...),
		health.Bad("agent.fallback", "some workloads", "may check their peers against outdated data", others...))
}

func (d Distributor) federationError() string {
	d.sent.mu.Lock()
	defer d.sent.mu.Unlock()
	return d.sent.federation.lastError
}
