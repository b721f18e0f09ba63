package inspection

import (
	"context"
	"crypto/x509"
	"encoding/hex"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust"
)

// viaLog marks a certificate from the issuance log, which does not say what kind of agent has requested it.
const viaLog = "log"

// byWorkload has certificates by workloadKey.name, the oldest first.
type byWorkload map[string][]issuedCertificate

// earlierTable has the certificates that this replica issued before it started. It is read on first use.
type earlierTable struct {
	reading singleflight.Group
	all     atomic.Value // byWorkload
}

// issuedEarlier returns the unexpired certificates that this replica issued before it started. It returns nil if the
// log cannot be read within queryTimeout; the read then continues for the next call.
func (s *Service) issuedEarlier(ctx context.Context) byWorkload {
	if s.config.Log == nil || time.Since(s.started) > max(s.config.Profile.MaxTTL(), ca.DefaultMaxTTL) {
		s.earlier.all.Store(byWorkload{}) // all have expired
	}
	if s.earlier.all.Load() == nil {
		select {
		case <-s.earlier.reading.DoChan("", func() (any, error) { return nil, s.readEarlier(context.WithoutCancel(ctx)) }):
		case <-time.After(queryTimeout):
		}
	}
	all, _ := s.earlier.all.Load().(byWorkload)
	return all
}

// readEarlier fills s.earlier from the issuance log, with at most maxIssued certificates of pods and machines.
func (s *Service) readEarlier(ctx context.Context) error {
	all := byWorkload{}
	count := 0
	err := s.config.Log.EachUnexpired(ctx, func(c *x509.Certificate) {
		a, _ := ca.AttestationOf(c)
		id, err := trust.LeafID(c)
		if a == nil || err != nil || c.NotBefore.After(s.started) {
			return
		}
		name := string(a.PodHash)
		if a.Cluster == csr.MachineCluster {
			name = a.Node
		}
		if name != "" && count < maxIssued {
			count++
			all[name] = append(all[name], issuedCertificate{id, evidence.Leaf{
				Serial: hex.EncodeToString(c.SerialNumber.Bytes()), Issuer: hex.EncodeToString(c.AuthorityKeyId),
				NotAfter: c.NotAfter,
			}, c.NotBefore})
		}
	})
	if err == nil {
		s.earlier.all.Store(all)
	}
	return err
}
