package server

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math/big"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// These tests revoke under an external root whose other CAs are not declared.

func bySerial(leaf *x509.Certificate) *chanceryv1.Predicate {
	return &chanceryv1.Predicate{Serial: hex.EncodeToString(leaf.SerialNumber.Bytes())}
}

// hasCritical returns a condition: each replica's critical findings about CRLs are those with the given IDs.
func (m *simulatedCA) hasCritical(want ...string) func() error {
	return func() (err error) {
		for i, s := range m.servers {
			err = errors.Join(err, m.on(i, func() error {
				var got []string
				for _, f := range health.Judge(must(status.StateOf(must(s.report.Status("test"))))) {
					if f.Severity == health.Critical && strings.HasPrefix(f.ID, "crl.") {
						got = append(got, f.ID)
					}
				}
				if !slices.Equal(got, want) {
					return fmt.Errorf("replica %d of %s has the critical findings %q, want %q", i, m.Name, got, want)
				}
				return nil
			}))
		}
		return err
	}
}

// podsLackCRLs is a condition: no proxy has a CRL, so each accepts the workloads of any CA under the root.
func (m *simulatedCA) podsLackCRLs() error {
	for _, v := range m.svids() {
		if len(v.CRLs) > 0 {
			return fmt.Errorf("a pod of %s has %d CRLs", m.Name, len(v.CRLs))
		}
	}
	return nil
}

// reloadWith reloads every replica with more lines of config.
func (m *simulatedCA) reloadWith(lines ...string) {
	m.configure(lines...)
	for i, r := range m.Replicas {
		r.WriteConfig()
		m.Check(m.on(i, m.servers[i].Reloader.Reload))
	}
}

// wantIncomplete checks whether `revoke` would exit with 2.
func wantIncomplete(t *testing.T, resp *chanceryv1.RevokeResponse, held bool) {
	t.Helper()
	d := client.DeliveryOf(resp)
	if why := strings.Join(d.Incomplete(), "; "); (why != "") != held || strings.Contains(why, "`siblings: []`") != held {
		t.Errorf("the revocation is incomplete because %q; held: %t", why, held)
	}
}

func startUnderExternalRoot(w *world.World, config ...string) *simulatedCA {
	return startFrom(w, issuerUnder(w, pkitest.New(w.T, "root", nil), "east"), append(config, "issuanceLog: log")...)
}

func TestTheFirstCRLIsHeldBackUntilSiblingsIsSet(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		m := startUnderExternalRoot(w)
		m.Check(m.hasCritical()())
		m.Check(someLine([]string{must(m.servers[0].examiner.examination()).HeldAdvice}, "`siblings: []`"))
		wantIncomplete(t, m.revoke(&chanceryv1.Predicate{SpiffeId: "spiffe://cluster.local/ns/foo/sa/idle"}), false)
		m.Check(m.hasCritical()())

		stop := m.Always(m.podsLackCRLs)
		leaf := m.svid().Chain[0]
		plan := must(m.servers[0].distributor.Admin.Revoke(m.asAdmin(),
			&chanceryv1.RevokeRequest{Predicate: bySerial(leaf), DryRun: true}))
		m.Check(someLine(plan.GetWarnings(), "held back", "`siblings: []`"))
		wantIncomplete(t, m.revoke(bySerial(leaf)), true)
		m.Within(10*time.Second, m.hasCritical("crl.held"), func() error {
			if m.svid().Chain[0].Equal(leaf) { // the agent learns of it from the CRLs for files
				return errors.New("the honest agent keeps its revoked SVID")
			}
			return nil
		})
		m.restart()
		m.Check(m.hasCritical("crl.held")())
		list := must(m.servers[1].distributor.Admin.ListRevocations(m.asAdmin(), new(chanceryv1.ListRevocationsRequest)))
		m.Check(someLine([]string{list.GetDelayed()}, "held back"))
		stop()

		m.reloadWith("siblings: []")
		m.Within(5*time.Second, m.revokes(leaf), m.hasCritical())
		if found := m.findings(0, "config.", "crl."); len(found) > 0 {
			t.Errorf("after the reload: %q", found)
		}
		if advice := m.servers[0].distributor.Monitor.HeldAdvice(); advice != "" {
			t.Errorf("after the reload: %s", advice)
		}
		wantIncomplete(t, m.revoke(bySerial(must(m.issueTo("thief"))[0])), false)

		t.Log("a list with entries needs a restart, and a reload keeps the declaration until then")
		m.reloadWith("siblings: [{name: istiod, noCRL: true}]", "lifetimes: {issuer: 100h}")
		m.Check(someLine(m.findings(0, "config.unapplied"), "need a restart: siblings"))
		if m.servers[0].state.current.Load().Siblings == nil || len(m.servers[0].state.current.Load().Siblings) > 0 {
			t.Errorf("the server runs with the siblings %v", m.servers[0].state.current.Load().Siblings)
		}
	})
}

func TestAHeldRevocationIsNoFindingOnceItsCertificatesHaveExpired(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		m := startUnderExternalRoot(w)
		defer m.Always(m.podsLackCRLs)()
		must(m.issueTo("thief"))
		wantIncomplete(t, m.revoke(&chanceryv1.Predicate{SpiffeId: "spiffe://cluster.local/ns/foo/sa/thief"}), true)
		m.Within(5*time.Second, m.hasCritical("crl.held"))
		m.Within(sourceTTL+10*time.Minute, m.hasCritical())
	})
}

// storeUnmarked stores a revocation without the mark, as releases before 0.9.0 did.
func (m *simulatedCA) storeUnmarked(p document.Predicate, until *time.Time) {
	m.Check(m.servers[0].state.authority.Change(m.T.Context(), func(d *document.Document) error {
		r := document.Revocation{Predicate: p, Time: time.Now(), Actor: "test", Until: until}
		_, err := d.Revoke(m.domain(), r, time.Now())
		return err
	}))
	time.Sleep(5 * time.Second)
}

func TestARevocationWithoutTheMarkStaysEnforced(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		m := startUnderExternalRoot(w)
		t.Log("one that lists no certificate releases nothing")
		m.storeUnmarked(document.Predicate{SPIFFEID: "spiffe://cluster.local/ns/foo/sa/gone"}, nil)
		wantIncomplete(t, m.revoke(&chanceryv1.Predicate{Serial: "0bad"}), true)
		m.Check(m.podsLackCRLs())

		old := must(m.issueTo("thief"))[0]
		m.storeUnmarked(document.Predicate{Serial: bySerial(old).GetSerial()}, &old.NotAfter)
		m.Check(m.revokes(old)())
		defer m.Always(m.podsHaveCRLs)()
		m.restart()
		m.Check(errors.Join(m.revokes(old)(), m.hasCritical()()))

		t.Log("a later one does no further harm, and stays enforced after the first has ended")
		resp := m.revoke(&chanceryv1.Predicate{Serial: "0badc0de"})
		wantIncomplete(t, resp, false)
		m.Check(someLine(resp.GetWarnings(), "no siblings are declared"))
		time.Sleep(sourceTTL + 10*time.Minute)
		wantIncomplete(t, m.revoke(&chanceryv1.Predicate{Serial: "0badf00d"}), false)
	})
}

func TestAParentHoldsBackForItsFleet(t *testing.T) {
	for _, by := range []string{"the parent", "the cluster"} {
		t.Run(by+" revokes", func(t *testing.T) {
			sourceTest(t, true, func(t *testing.T, w *world.World) {
				parent, east := fleetUnderExternalRoot(w)
				stop := parent.Always(func() error { return errors.Join(parent.podsLackCRLs(), east.podsLackCRLs()) })
				parent.Check(someLine([]string{east.servers[0].distributor.Monitor.HeldAdvice()}, "the parent's config"))
				leaf := must(east.issueTo("thief"))[0]
				revoker := map[string]*simulatedCA{"the parent": parent, "the cluster": east}[by]
				wantIncomplete(t, revoker.revoke(&chanceryv1.Predicate{SpiffeId: leaf.URIs[0].String()}), true)
				time.Sleep(10 * time.Second)
				parent.startReplica(0)
				east.startReplica(0)
				time.Sleep(10 * time.Second)
				parent.Check(errors.Join(parent.hasCritical("crl.held")(), east.hasCritical("crl.held")()))
				stop()

				parent.reloadWith("siblings: []")
				parent.Within(10*time.Second, parent.revokes(leaf), east.revokes(leaf), parent.hasCritical(),
					east.hasCritical(), allAccept(parent, east))
				wantIncomplete(t, parent.revoke(&chanceryv1.Predicate{Serial: "0badc0de"}), false)
				wantIncomplete(t, east.revoke(&chanceryv1.Predicate{Serial: "0badf00d"}), false)
			})
		})
	}
}

func fleetUnderExternalRoot(w *world.World) (parent, east *simulatedCA) {
	parent = newCluster(w, "parent", 1)
	parent.listClusters("", "east")
	parent.createFrom(issuerUnder(w, pkitest.New(w.T, "root", nil), "company"))
	parent.run()
	return parent, parent.join("east", 1)
}

// A cluster of release 0.9.0 does not mark its revocations.
func TestAClustersRevocationWithoutTheMarkStaysEnforced(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		parent, east := fleetUnderExternalRoot(w)
		leaf := must(east.issueTo("thief"))[0]
		east.storeUnmarked(document.Predicate{Serial: bySerial(leaf).GetSerial()}, &leaf.NotAfter)
		parent.Within(10*time.Second, parent.revokes(leaf), east.revokes(leaf))
		defer parent.Always(func() error { return errors.Join(parent.podsHaveCRLs(), east.podsHaveCRLs()) })()
		parent.startReplica(0)
		east.startReplica(0)
		wantIncomplete(t, east.revoke(&chanceryv1.Predicate{Serial: "0badc0de"}), false)
		time.Sleep(10 * time.Second)
	})
}

// crlOf returns a CRL as PEM.
func crlOf(ca *pkitest.CA, revoked ...*pkitest.CA) []byte {
	crl := &x509.RevocationList{
		Number: big.NewInt(1), ThisUpdate: time.Now().Add(-time.Hour), NextUpdate: time.Now().Add(30 * day),
	}
	for _, r := range revoked {
		crl.RevokedCertificateEntries = append(crl.RevokedCertificateEntries,
			x509.RevocationListEntry{SerialNumber: r.Cert.SerialNumber, RevocationTime: crl.ThisUpdate})
	}
	return pki.EncodeCRLs([][]byte{must(x509.CreateRevocationList(rand.Reader, crl, ca.Cert, ca.Key))})
}

// writeCRLFile writes ca-crl.pem beside the plugged-in files.
func (m *simulatedCA) writeCRLFile(crls ...[]byte) {
	for _, r := range m.Replicas {
		m.Check(os.WriteFile(r.Path("ca/ca-crl.pem"), slices.Concat(crls...), 0o600))
	}
}

func TestAnAdoptedCRLFileIsEnforcedOrRefused(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		root := pkitest.New(t, "root", nil)
		files := issuerUnder(w, root, "east")
		m := newSourceCA(w, "ca", 2)
		m.Source = files
		m.supply(files)
		m.writeCRLFile(crlOf(root, pkitest.New(t, "west", root)), crlOf(files.Signer))
		err := m.on(0, func() error { return Init(t.Context(), m.settings(0), io.Discard) })
		if err == nil || !strings.Contains(err.Error(), "set `siblings: []`") {
			t.Fatalf("the adoption returned %v", err)
		}
		m.configure("siblings: []")
		m.runFrom(files)
		m.Within(10*time.Second, m.podsHaveCRLs, m.hasCritical())
		if !m.servers[0].distributor.Istio().CRLs().Adopted {
			t.Error("the file does not count as the choice of CRLs for sidecars")
		}

		delete(m.Config, "siblings")
		m.reloadWith()
		m.Within(10*time.Second, m.podsLackCRLs, m.hasCritical("crl.file"))
		m.writeCRLFile(crlOf(root), crlOf(files.Signer))
		m.Within(10*time.Second, m.hasCritical())
	})
}
