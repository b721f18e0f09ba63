package server

import (
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust"
)

// clientAt returns a client of one replica. It has only a certificate, or a token if that is nil.
func (m *simulatedCA) clientAt(i int, shown *trust.Identity) *client.Client {
	c := m.clientConfig()
	c.Servers = []string{m.Replicas[i].Server()}
	if shown != nil {
		c.Token = nil
		c.Current = func() *trust.Identity { return shown }
	}
	return client.New(c)
}

func (m *simulatedCA) renewAt(i int, shown *trust.Identity) (*trust.Identity, error) {
	key := must(ca.GenerateKey(ca.P256))
	chain, bundle, err := m.clientAt(i, shown).Issue(m.T.Context(), key)
	if err != nil {
		return nil, err
	}
	return trust.NewIdentity(m.clientConfig().ID, chain, key, bundle, time.Now())
}

func (m *simulatedCA) revokeSerial(leaf *x509.Certificate) *chanceryv1.RevokeResponse {
	return m.revoke(&chanceryv1.Predicate{Serial: fmt.Sprintf("%x", leaf.SerialNumber.Bytes())})
}

func TestARevokedSerialTakesItsRenewalsFromAllReplicas(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newCA(w, "ca", 3, "issuanceLog: log", "jwt: {}")
		m.create()
		m.start()
		chain := []*trust.Identity{must(m.renewAt(0, nil))}
		for i := range 7 {
			chain = append(chain, must(m.renewAt((i+1)%3, chain[i])))
		}
		bystanders := []*trust.Identity{chain[0], must(m.renewAt(2, chain[0])), must(m.renewAt(1, nil))}
		own := m.svid().Leaf()

		resp := m.revokeSerial(chain[1].Leaf())
		if resp.Count != 7 || !resp.Confirmed || len(resp.MissingLogs) > 0 || resp.Delayed != "" {
			t.Errorf("got %v", resp)
		}
		for _, id := range chain[1:] {
			m.Within(5*time.Second, m.revokes(id.Leaf()))
		}
		last := chain[len(chain)-1]
		for i := range m.servers {
			_, renewal := m.renewAt(i, last)
			_, jwt := m.clientAt(i, last).SignJWT(t.Context(), &chanceryv1.SignJWTRequest{Audiences: []string{"db"}})
			for _, err := range []error{renewal, jwt} {
				if r, ok := errors.AsType[*client.Refused](err); !ok || r.Reason != csr.ReasonSVIDRevoked {
					t.Errorf("replica %d: got %v", i, err)
				}
			}
			if _, err := m.renewAt(i, bystanders[i]); err != nil || listsSerial(m.svid(), bystanders[i].Leaf()) {
				t.Errorf("bystander %d is on a CRL, or cannot renew: %v", i, err)
			}
		}
		if !m.svid().Leaf().Equal(own) || len(m.findings(0, "revo", "crl")) > 0 {
			t.Errorf("the pod of that identity had to renew, or there are findings: %q", m.allFindings())
		}
	})
}

func TestAnAgentRecoversByItsTokenWhenAnAncestorIsRevoked(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newCA(w, "ca", 3, "issuanceLog: log", "profile: {defaultTTL: 10m}")
		m.create()
		m.startReplicas()
		m.startPod("web")
		pod := m.pods[0]
		config := string(must(os.ReadFile(pod.Path("agent.yaml"))))
		pod.Write("agent.yaml", regexp.MustCompile(`tokenFile: "[^"]*"`).ReplaceAllString(config, "tokenFile: token"))
		pod.Write("token", w.Token("foo/web", pod.Name))
		pod.Start()
		m.Within(time.Minute, m.podsWork)
		first := m.svid().Leaf()
		hasSteps := func(want uint64) func() error {
			return m.eachSVID(func(v *world.X509View) error {
				if got := must(ca.AttestationOf(v.Leaf())).Ancestry.Steps; got != want {
					return fmt.Errorf("its SVID is %d renewals from a token, not %d", got, want)
				}
				return nil
			})
		}

		pod.Write("token", "unusable")
		stop := m.Always(m.podsWork)
		m.Within(30*time.Minute, hasSteps(3))
		stop()
		renewed := m.svid().Leaf()
		if world.Valid(first) {
			t.Fatal("the first SVID has not expired")
		}
		pod.Write("token", w.Token("foo/web", pod.Name))
		m.revokeSerial(first)
		m.Within(10*time.Second, hasSteps(0), m.revokes(renewed), m.podsWork)
	})
}
