package csr_test

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr"
)

// vmCluster has one ServiceAccount UID.
type vmCluster struct{ *podCluster }

func (vmCluster) AccountAlive(_ context.Context, _, _, uid string) error {
	if uid != "current" {
		return &csr.Denial{Code: codes.Unauthenticated, Reason: csr.ReasonAccountGone, Detail: "deleted"}
	}
	return nil
}

func TestVMRenewsByCertificate(t *testing.T) {
	w := newEndpoint(t, withPods, func(w *endpoint, c *csr.Config) {
		c.Clusters["Kubernetes"] = csr.ClusterConfig{Cluster: vmCluster{w.pods}}
	})
	for name, tc := range map[string]struct {
		node, uid string
		age       time.Duration
		reason    string
	}{
		"VM":                        {"", "current", time.Hour, ""},
		"deleted account":           {"", "former", time.Hour, csr.ReasonAccountGone},
		"past maxRenewalAge":        {"", "current", 25 * time.Hour, csr.ReasonAttestationAge},
		"requested by a node agent": {"node-1", "current", time.Hour, csr.ReasonPodGone},
	} {
		t.Run(name, func(t *testing.T) {
			att := &ca.Attestation{Cluster: "Kubernetes", Node: tc.node, AccountUID: tc.uid, Time: time.Now().Add(-tc.age)}
			w.expect(t, shows(w.svid(webURI, att)), webURI, tc.reason)
		})
	}
}
