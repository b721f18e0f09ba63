package authority

import (
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// Migratable returns an error, with the alternative, if this server cannot migrate to a trust domain.
func (a *Manager) Migratable(to trust.Domain) error {
	return checkMigration(a.Document(), a.config.Domain, to, time.Now())
}

// checkMigration refuses a migration while downstream CAs pin the root, because they sign for only one trust domain.
func checkMigration(doc *document.Document, lineage, to trust.Domain, now time.Time) error {
	root, err := doc.Active(lineage, document.KindRoot)
	if err != nil {
		return err
	}
	if err := ca.CheckDomain(to); err != nil {
		return err
	}
	var pinning []string
	for _, x := range document.DownstreamUnder(doc.State(lineage).DownstreamIssuers, root.ID, now) {
		pinning = append(pinning, fmt.Sprintf("%s until %s", x.To, text.Time(x.Until)))
	}
	if len(pinning) > 0 {
		return fmt.Errorf("downstream CAs have issuers under this root, pin it, and sign for one trust domain: %s. "+
			"Remove them from `issuers` in the config and wait until those issuers have expired",
			strings.Join(pinning, ", "))
	}
	return nil
}
