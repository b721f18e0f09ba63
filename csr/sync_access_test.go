package csr_test

import (
	"bytes"
	"crypto/x509"
	"sync/atomic"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
)

func (p *podCluster) PodGone(hash []byte) bool {
	_, ok := p.find(func(x pod) bool { return bytes.Equal(csr.PodHash(p.name, x.uid), hash) })
	return len(hash) > 0 && !ok
}

// The rest of csr.PodIndex knows nothing.
func (*podCluster) Running([]byte, string, string) (running, known bool) { return false, false }
func (*podCluster) NodeKey(string) uint32                                { return 0 }
func (*podCluster) NodeGivenUp(string) bool                              { return false }
func (*podCluster) GoneWithNode(evidence.Placement) bool                 { return false }

func TestSyncEndsWithItsCredential(t *testing.T) {
	t.Parallel()
	var r revoking
	var tainted atomic.Bool
	hub := hub.New(hub.Config{})
	publish := func(crl string) {
		must(0, hub.Publish(&chanceryv1.SyncUpdate{Crls: [][]byte{[]byte(crl)}}))
	}
	open := func(w *endpoint, c call) chanceryv1.Issuance_SyncClient {
		s := must(chanceryv1.NewIssuanceClient(w.dial(c.show)).Sync(w.context(c)))
		must(s.Recv())
		return s
	}
	publish("1")
	w := newEndpoint(t, withPods, r.in, func(_ *endpoint, c *csr.Config) { c.Agents = hub })
	compromised := newEndpoint(t, withPods, func(_ *endpoint, c *csr.Config) {
		c.Agents = hub
		distributor(c).OnTainted = func(*x509.Certificate) bool { return tainted.Load() }
	})
	stolen := w.svid(webURI, freshPod("uid-web"))
	closing := map[string]chanceryv1.Issuance_SyncClient{
		csr.ReasonSVIDRevoked: open(w, shows(stolen)),
		csr.ReasonRevoked:     open(w, shows(w.svid(dbURI, freshPod("uid-db")))),
		csr.ReasonPodGone:     open(w, bearer(ztunnel())),
		csr.ReasonSVIDTainted: open(compromised, shows(compromised.svid(webURI, freshPod("uid-web")))),
	}
	staying := []chanceryv1.Issuance_SyncClient{
		open(w, shows(w.svid(webURI, freshPod("uid-web")))), open(w, bearer(token(claims{account: "db", uid: "uid-db"}))),
	}
	r.set.Store(revocation.NewSet([]string{dbURI}, []string{serialOf(stolen)}, false))
	w.pods.remove("uid-zt")
	tainted.Store(true)
	for want, s := range closing {
		_, err := s.Recv()
		if _, reason, _ := refusal(err); reason != want {
			t.Errorf("got %v, want %s", err, want)
		}
	}
	publish("2")
	for i, s := range staying {
		if _, err := s.Recv(); err != nil {
			t.Errorf("stream %d: %v", i, err)
		}
	}
}

func TestOneNodeCannotOpenAllSyncStreams(t *testing.T) {
	hub := hub.New(hub.Config{})
	must(0, hub.Publish(new(chanceryv1.SyncUpdate)))
	w := newEndpoint(t, func(_ *endpoint, c *csr.Config) { c.Agents = hub })
	ctx := w.context(bearer(token(claims{uid: "uid-web"})))
	var err error
	for open := 0; err == nil && open < 300; open++ {
		_, err = must(chanceryv1.NewIssuanceClient(w.dial(nil)).Sync(ctx)).Recv()
	}
	wantReason(t, err, csr.ReasonBusy)
}
