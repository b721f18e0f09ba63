package agent

import (
	"crypto/x509"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/trust"
)

// This file and evidence.go make an IdentityManager the client.Handler of a Sync stream.

// Connected cuts short the backoff of a failing renewal, because a server is reachable again.
func (k *IdentityManager) Connected() { k.Retry(2 * time.Second) }

// Journaled tells the consumer table that a server has recorded the deliveries that the table has not stored yet.
// number is the ConsumersState.unrecorded that the server has taken over.
func (k *IdentityManager) Journaled(number uint64) {
	if k.config.Table != nil {
		k.config.Table.Journaled(number)
	}
}

// Served returns the SVID, if there is one.
func (k *IdentityManager) Served() ([]*trust.Identity, <-chan struct{}) {
	id, changed := k.Current()
	if id == nil {
		return nil, changed
	}
	return []*trust.Identity{id}, changed
}

// Applied lets an identity that the update restores renew.
func (k *IdentityManager) Applied(*chanceryv1.SyncUpdate) { k.retryIfRestored() }

// Report returns no answer to a server's query, because a manager alone has no workloads.
func (k *IdentityManager) Report(string) []byte { return nil }

// Names returns nothing, because a manager alone has no socket on which names are requested.
func (k *IdentityManager) Names() (unknown, former []string) { return nil, nil }

// Notices tells whether the identity's workloads get no CRLs.
func (k *IdentityManager) Notices() []string {
	if why := k.withheld(); why != "" {
		return []string{syncwire.NoticeWithheld + ", which would otherwise reject peers that are not revoked: " + why}
	}
	return nil
}

// withheld returns why a workload gets no CRLs, or "". It is also "" for a workload without a usable SVID, because
// peers reject it anyway and its issuer may be gone for good.
func (k *IdentityManager) withheld() string {
	if why := k.Withheld(); why != "" && !k.revoked() && k.checkValidity() == nil {
		return why
	}
	return ""
}

// renameSpread is the time over which the pods of a Service renew after its names change.
const renameSpread = 2 * time.Second

// Rename implements client.Renamer for one identity.
func (k *IdentityManager) Rename(leaf *x509.Certificate) {
	if id, _ := k.Current(); id != nil && id.Leaf().Equal(leaf) {
		k.logger.Info("the pod's DNS names have changed; renewing its SVID")
		k.Renew(renameSpread)
	}
}
