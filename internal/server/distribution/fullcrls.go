package distribution

import (
	"fmt"

	"github.com/chancery-project/chancery/ca/revocation"
)

// fullCRLs returns the full CRLs for agents, which are none while proxies get no CRLs. The caller holds sent.mu.
func (d Distributor) fullCRLs() [][]byte {
	if len(d.selection().CRLs) == 0 {
		return nil
	}
	return inOrder(d.sent.lists.FullCRLs)
}

// massWarnings says what it costs if the CRLs list a number of certificates.
func massWarnings(entries uint64) []string {
	if entries <= revocation.MaxEntries {
		return nil
	}
	const bytesPerEntry, bytesPerContext = 370, 56 // measured with Envoy 1.40
	return []string{fmt.Sprintf("CRLs of %d certificates cost each Envoy about %d MiB of memory, plus %d MiB for "+
		"each TLS context, or five times that in Envoy 1.36, until the certificates expire. If Chancery has the root "+
		"key, replacing the root with `rotate start --root --reason compromised` costs none",
		entries, entries*bytesPerEntry>>20, entries*bytesPerContext>>20)}
}

// shortReaders describes who gets only the first revocation.MaxEntries entries.
func (d Distributor) shortReaders() []string {
	if d.manager.State().Entries <= revocation.MaxEntries {
		return nil
	}
	return []string{fmt.Sprintf("agents of earlier releases, Workload API clients and sibling CAs get only the %d "+
		"certificates that were revoked first", revocation.MaxEntries)}
}
