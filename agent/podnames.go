package agent

import (
	"crypto/x509"
	"time"
)

// renameSpread is the time over which the pods of a Service renew after its names change.
const renameSpread = 2 * time.Second

// Rename implements client.Renamer for one identity.
func (k *IdentityManager) Rename(leaf *x509.Certificate) {
	if id, _ := k.Current(); id != nil && id.Leaf().Equal(leaf) {
		k.logger.Info("the pod's DNS names have changed; renewing its SVID")
		k.Renew(renameSpread)
	}
}

// Rename implements client.Renamer for a node. A registration without names of its own has those of its pod.
func (n *node) Rename(leaf *x509.Certificate) {
	for _, p := range n.all() {
		if id := p.identity(); id == nil || !id.Leaf().Equal(leaf) {
			continue
		}
		p.Rename(leaf)
		for _, m := range p.registered.members() {
			m.Renew(renameSpread)
		}
	}
}
