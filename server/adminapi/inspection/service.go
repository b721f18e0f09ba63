// Package inspection serves chancery.v1.Inspection: what one replica knows about identities, refusals and workloads.
// It only collects facts. Package why judges them.
package inspection

import (
	"context"
	"crypto/x509"
	"encoding/hex"
	"math/big"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/dnsnames"
	"github.com/chancery-project/chancery/csr/podauth"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/server/adminapi/agenthealth"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// Cluster is the part of a *podauth.Inspector that describes pods.
type Cluster interface {
	Pods() []podauth.PodRef
	PodByHash(hash []byte) (podauth.PodRef, bool)
	Running(hash []byte, namespace, account string) (running, known bool)
	InspectPod(ctx context.Context, namespace, name string) podauth.PodState
}

// PodIDs knows the outcomes of the ClusterSPIFFEIDs that select a pod. *podids.Controller implements it.
type PodIDs interface {
	Inspect(cluster, namespace, pod string) []*adminv1.PodID
}

// IssuanceLog visits the unexpired certificates in the issuance log. *operator.Service implements it.
type IssuanceLog interface {
	EachUnexpired(context.Context, func(*x509.Certificate)) error
}

// Config connects a Service to the server's components.
type Config struct {
	Replica     string
	Domain      trust.Domain // names the CA in the document
	Authority   *authority.Manager
	Rows        *rows.Table
	Ready       func() error
	Revocations revocation.Source
	Profile     *ca.Profile
	Agents      *hub.Hub
	Clusters    map[string]csr.ClusterConfig
	// Notices returns the policies that a pod's proxy does not enforce as written. Optional.
	Notices func(cluster, namespace, pod string) []enforcement.Notice
	// Policies returns the generation of the policies that an agent has for a pod, and their problem. Optional.
	Policies func(a hub.Agent, namespace, pod string) (generation uint64, problem string)
	// BlockedRestart says why the pod NAMESPACE/NAME needs a restart that it does not get, or returns "". Optional.
	BlockedRestart func(cluster, pod string) string

	PodIDs   PodIDs
	Log      IssuanceLog // optional
	Refusals *Refusals
	// Workloads is the check of workloads. Optional.
	Workloads *agenthealth.Workloads
}

// Service implements adminv1.InspectionServer and csr.Observer. It is safe for concurrent use.
type Service struct {
	adminv1.UnimplementedInspectionServer
	// DeniedNames returns the DNS names that a pod does not get. It is optional, and must be set before the first call.
	DeniedNames func(cluster string, podHash []byte) []dnsnames.DeniedName

	config   Config
	started  time.Time
	clusters map[string]Cluster
	issued   issuedTable
	earlier  earlierTable
}

// New returns a service that has observed nothing yet.
func New(c Config) *Service {
	s := &Service{config: c, started: time.Now(), clusters: map[string]Cluster{}}
	for name, one := range c.Clusters {
		if cluster, ok := one.Cluster.(*podauth.Cluster); ok {
			s.clusters[name] = cluster.Inspector
		}
	}
	return s
}

// pods returns the watched pods of all clusters, by evidence.PodKey.
func (s *Service) pods() map[uint64]*podauth.PodRef {
	all := map[uint64]*podauth.PodRef{}
	for _, cluster := range s.clusters {
		pods := cluster.Pods()
		for i := range pods {
			all[evidence.PodKey(pods[i].Hash[:])] = &pods[i]
		}
	}
	return all
}

// isRevoked looks up a serial, given as big-endian bytes, in the revocations.
func isRevoked(set *revocation.Set, serial []byte) (revoked, sure bool) {
	return set.Serial(new(big.Int).SetBytes(serial))
}

// unhex decodes a serial or a key identifier from the ledger. It is nil if s is not hex.
func unhex(s string) []byte {
	b, err := hex.DecodeString(s)
	if err != nil {
		return nil
	}
	return b
}
