package e2e

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// TestRingCompanyRoot moves a parent and two clusters from a generated root to OpenBao's, renews the intermediate, and
// moves back, by the steps in docs/clusters/downstream.md. Envoys have CRLs throughout, every request has a full
// handshake, and none is lost. It runs alone, because it needs three API servers and six servers.
func TestRingCompanyRoot(t *testing.T) {
	if !process.Full() {
		t.Skip("runs only with CHANCERY_FULL=1")
	}
	Tool(t, "envoy")
	bao := startEmptyOpenBao(t)
	bao.mount(t, "pki")
	company := bao.generateRoot(t, "pki", "generate", "company")
	source := bao.parent(t, "pki", "72h")
	r := startRingClusters(t, []*Kube{StartKube(t), StartKube(t), StartKube(t)}, ringConfig{Nodes: 3})
	r.enforcesCRLs()

	old := r.east.steal()
	r.reconfigure(func(c *serverYAML) {
		c.Parent = source
		c.Siblings = []any{}
	})
	r.allMoved(r.begin("--root", "--new-root", fingerprintOf(company)), old)
	r.allAreBelowIntermediate(company)
	r.allHealthy()

	first := r.authorities().issuer
	r.ends(r.begin("--issuer"), "done", clustersLimit)
	if r.authorities().issuer == first {
		t.Fatal("the intermediate was not renewed")
	}
	r.allAreBelowIntermediate(company)
	r.revokesEverywhere()

	old = r.west.steal()
	r.allMoved(r.begin("--root", "--new-root", "generate"), old)
	r.noneLost()
	r.allHadHandshakes()
}

// allAreBelowIntermediate waits until the chain of each Envoy leads through the parent's active issuer to a root. No
// command runs in a cluster.
func (r *ringClusters) allAreBelowIntermediate(root *x509.Certificate) {
	r.t.Helper()
	want := r.authorities().issuer
	for i, n := range r.nodes {
		at := min(i, 1) + 1 // a cluster's chain also has its own issuer
		Eventually(r.t, clustersLimit, n.Name+" is below intermediate "+want, func() error {
			secrets, err := FetchSDS(r.t.Context(), n.agent.Socket, "default")
			if err != nil {
				return err
			}
			chain, err := SecretChain(secrets["default"])
			if err != nil {
				return err
			}
			if len(chain) <= at || authorityID(chain[at]) != want || !bytes.Equal(chain[at].RawIssuer, root.RawSubject) {
				wait(r.t.Context(), time.Second)
				return fmt.Errorf("its chain of %d certificates ends with %s", len(chain), chain[len(chain)-1].Subject)
			}
			if chain[at].MaxPathLen != 1 {
				r.t.Errorf("the intermediate has path length %d; want 1", chain[at].MaxPathLen)
			}
			return nil
		})
	}
	r.passes(10, "below the intermediate")
}
