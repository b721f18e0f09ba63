package doctor

import (
	"context"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
)

// wrongDomain adds a finding, and returns true, if the config has a trust domain that the CA has never had.
func (e *exam) wrongDomain(doc *document.Document) bool {
	err := e.settings.CheckDomain(doc)
	if err != nil {
		e.found("config.wrong-domain", health.Critical, "config "+e.config, "cannot be used: %v", err)
	}
	return err != nil
}

// checkDomain reports a config that names another trust domain than the CA's current one.
func (e *exam) checkDomain(ctx context.Context) {
	named := e.settings.TrustDomain
	if e.state == nil || e.state.TrustDomain == "" || e.state.TrustDomain == named {
		return
	}
	// The config may have been edited since the server started, and only the document has the CA's other names.
	if e.running() {
		if stored := e.loadState(ctx); stored == nil || e.wrongDomain(stored.Document) {
			return
		}
	}
	e.found("config.other-domain", health.Warning, "config "+e.config,
		"has trustDomain %s, but the CA is now %s; both names work", named, e.state.TrustDomain)
}
