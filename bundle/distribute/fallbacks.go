package distribute

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/sync/hub"
)

// fallbackProblems returns the findings about agents that check less than they should. Its first two arguments are
// the results of Hub.Fallbacks.
func fallbackProblems(withheld []string, all []hub.Fallback, federationError string) []health.Finding {
	var outdated, certificates, unsupported, shortened, unpinned, others []string
	for _, f := range all {
		switch {
		case strings.HasPrefix(f.Notice, syncwire.NoticeOutdatedProxy):
			outdated = append(outdated, f.String())
		case strings.HasPrefix(f.Notice, syncwire.NoticeCertificate):
			certificates = append(certificates, f.Notice)
		case strings.HasPrefix(f.Notice, syncwire.NoticeUnsupported):
			unsupported = append(unsupported, f.Notice)
		case strings.HasPrefix(f.Notice, syncwire.NoticeShortCRLs):
			shortened = append(shortened, f.String())
		case strings.HasPrefix(f.Notice, syncwire.NoticeUnpinned):
			unpinned = append(unpinned, f.String())
		default:
			others = append(others, f.String())
		}
	}
	if federationError != "" {
		const failure = "the server cannot send its agents the current federated bundles: "
		others = append([]string{failure + federationError}, others...)
	}
	return slices.Concat(
		health.List("proxy.outdated", health.Critical, "some proxies", "are too old", outdated...),
		health.Warn("gateway.certificate", "some HTTPS certificates", "need attention", certificates...),
		health.Warn("proxy.unsupported", "some proxies", "cannot apply all of their configuration", unsupported...),
		health.Warn("crl.withheld", "some workloads", "get no CRLs", withheld...),
		health.Warn("crl.shortened", "some volumes", "have no room for the whole CRLs", shortened...),
		health.Warn("writer.needs-id", "some writers", "would write no files after a reboot", unpinned...),
		health.Warn("agent.fallback", "some workloads", "may check their peers against outdated data", others...))
}
