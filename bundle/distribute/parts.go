package distribute

import (
	"crypto/x509"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// This file gives other components their part of a Distributor.

// Agents returns the hub that serves Sync streams.
func (d *Distributor) Agents() *hub.Hub { return d.hub }

// Consumers returns the ledger of the holders of this server's certificates.
func (d *Distributor) Consumers() *evidence.Ledger { return d.ledger }

// Bundles returns the roots, signed by the bundle key.
func (d *Distributor) Bundles() *csr.Bundles { return d.bundles }

// SiblingService returns the gRPC service from which sibling CAs fetch this CA's CRLs.
func (d *Distributor) SiblingService() *grpc.ServiceDesc { return d.siblings.service.Desc() }

// Siblings returns what rotations need to know of the siblings.
func (d *Distributor) Siblings() Siblings { return d.siblings }

// Hierarchy returns what a parent and downstream servers need to know of this CA's CRLs.
func (d *Distributor) Hierarchy() Hierarchy {
	return Hierarchy{
		config: d.config, source: d.Source, manager: d.manager, sender: d.sender, hub: d.hub, delivery: d.delivery,
		sidecars: d.sidecars, cutOff: d.cutOff,
	}
}

// Istio returns the source of the CRLs of Istio's proxies.
func (d *Distributor) Istio() Istio { return Istio{d.config, d.sender, d.sidecars, d.cutOff} }

// FileCRLs returns the description of crl.pem.
func (d *Distributor) FileCRLs() FileCRLs {
	return FileCRLs{d.config.Domain, d.sender.shared, d.siblings.set}
}

// The methods below implement interfaces of other packages, such as csr.Distributor and planner.Distributor, which span
// several parts.

// Tainted reports whether a certificate's key is that of an authority that is tainted.
func (d *Distributor) Tainted(cert *x509.Certificate) bool { return d.Source.Tainted(cert) }

// OwnIssuer reports whether a certificate has the key of one of this CA's issuers.
func (d *Distributor) OwnIssuer(cert *x509.Certificate) bool { return d.Source.OwnIssuer(cert) }

// BundleSigner returns the signer of the bundle key, or why it cannot sign.
func (d *Distributor) BundleSigner() (*trust.BundleSigner, error) { return d.Source.Signer() }

// Endorse returns the bundle key's endorsement of a server certificate, or nil if the key cannot sign.
func (d *Distributor) Endorse(leaf *x509.Certificate) []byte { return d.endorser.endorse(leaf) }

// ServerPin returns the CA pin.
func (d *Distributor) ServerPin() string { return d.config.serverPin() }

// Checkpoints returns the latest checkpoint of each known issuance log, this server's first.
func (d *Distributor) Checkpoints() []string { return d.history.Checkpoints() }

// SidecarsLoading reports whether Istio's sidecars may still lack the CRL of a known issuer. It is false without Istio.
func (d *Distributor) SidecarsLoading() bool { return d.sidecars.loading() }

// ReissueTime returns how long this server gives its agents to replace all their SVIDs.
func (d *Distributor) ReissueTime() time.Duration { return d.reissue.duration() }

// IgnoringCRLs describes the consumers that cannot enforce CRLs.
func (d *Distributor) IgnoringCRLs() []string { return d.hub.NotEnforcing(time.Now()) }
