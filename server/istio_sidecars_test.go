package server

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/publish"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// These tests give each CA a sidecar of Istio on simulated time. test/e2e has real ones, with the real ConfigMaps.

const (
	propagation = 3 * time.Minute
	kubeletLag  = propagation - 10*time.Second
)

// istioSidecar gets the CRLs of a CA's first replica as late as a kubelet may deliver them.
type istioSidecar struct {
	name   string
	source *publish.CRLSource
	roots  func() []*x509.Certificate
	crls   atomic.Pointer[[]*x509.RevocationList]
}

func (m *simulatedCA) istioSidecar() *istioSidecar {
	s := &istioSidecar{name: m.Name}
	s.crls.Store(new([]*x509.RevocationList))
	for _, server := range slices.Backward(m.servers) {
		view := server.distributor.Istio()
		adopted := func() distribute.IstioCRLs { // as with a ca-crl.pem, so that every gap withdraws the CRLs
			crls := view.CRLs()
			crls.Adopted = true
			return crls
		}
		s.source = publish.NewCRLSource(publish.IstioConfig{}, adopted, func() bool { return false }, propagation)
		view.WaitFor(s.source)
		s.roots = func() []*x509.Certificate { return view.CRLs().Bundle.All() }
	}
	m.Background(func(ctx context.Context) error {
		queue := make([]string, kubeletLag/time.Second)
		published := ""
		loaded := ""
		for ; ctx.Err() == nil; time.Sleep(time.Second) {
			if next := s.source.Current(); next != nil {
				published = next.Sidecars
			}
			if queue = append(queue[1:], published); queue[0] == loaded {
				continue
			}
			loaded = queue[0]
			var crls []*x509.RevocationList
			for b, rest := pem.Decode([]byte(loaded)); b != nil; b, rest = pem.Decode(rest) {
				crls = append(crls, must(x509.ParseRevocationList(b.Bytes)))
			}
			s.crls.Store(&crls)
		}
		return nil
	})
	return s
}

var errSidecarRevoked = errors.New("the certificate is revoked")

// verify checks each certificate up to the first trusted root against the CRLs, as Envoy does if it has any.
// TestEnvoyNeedsNoCRLOfACrossSigner in test/e2e shows that Envoy stops there.
func (s *istioSidecar) verify(chain []*x509.Certificate) error {
	crls := *s.crls.Load()
	for _, c := range chain {
		i := slices.IndexFunc(crls, func(l *x509.RevocationList) bool {
			return slices.Equal(l.AuthorityKeyId, c.AuthorityKeyId) && time.Now().Before(l.NextUpdate)
		})
		switch {
		case len(crls) == 0 || pki.SelfSigned(c):
		case c.IsCA && pki.HasID(s.roots(), pki.KeyID(c)):
			return nil
		case i < 0:
			return fmt.Errorf("the sidecar of %s has no CRL of %s", s.name, c.Issuer)
		case slices.ContainsFunc(crls[i].RevokedCertificateEntries, func(e x509.RevocationListEntry) bool {
			return e.SerialNumber.Cmp(c.SerialNumber) == 0
		}):
			return errSidecarRevoked
		}
	}
	return nil
}

// enforces returns an error unless the sidecar has CRLs, and is still given some.
func (s *istioSidecar) enforces() error {
	if len(*s.crls.Load()) == 0 || s.source.Current().Sidecars == "" {
		return fmt.Errorf("the sidecar of %s has no CRLs: %s", s.name, s.source.Unenforced())
	}
	return nil
}

// withdrawn returns a condition: the sidecar is given no CRLs, for a reason.
func (s *istioSidecar) withdrawn(why string) func() error {
	return func() error {
		got := s.source.Unenforced()
		crls := s.source.Current()
		if !strings.Contains(got, why) || crls.Sidecars != "" || crls.SidecarsOnRevocation {
			return fmt.Errorf("the sidecar of %s is given %d bytes of CRLs, because %q", s.name, len(crls.Sidecars), got)
		}
		return nil
	}
}

// sidecarsAccept returns a condition: each sidecar accepts the SVID of each CA's first pod.
func sidecarsAccept(sidecars []*istioSidecar, all ...*simulatedCA) func() error {
	return func() (err error) {
		for _, m := range all {
			for _, s := range sidecars {
				err = errors.Join(err, s.verify(m.svid().Chain))
			}
		}
		return err
	}
}

// istioSidecars gives each site a sidecar that must accept all their agents from now on.
func istioSidecars(sites ...*simulatedCA) (all []*istioSidecar, enforce func() error) {
	for _, s := range sites {
		all = append(all, s.istioSidecar())
	}
	sites[len(sites)-1].Always(sidecarsAccept(all, sites...))
	return all, func() (err error) {
		for _, s := range all {
			err = errors.Join(err, s.enforces())
		}
		return err
	}
}

func TestSidecarsOfEveryClusterEnforceRevocation(t *testing.T) {
	inHierarchy(t, false, func(t *testing.T, parent, east, west *simulatedCA) {
		sidecars, enforce := istioSidecars(parent, east, west)
		for _, s := range sidecars {
			if crls := s.source.Current(); !crls.SidecarsOnRevocation || crls.Sidecars != "" || s.source.Loading() {
				t.Fatalf("nothing is revoked, and %s has %+v: %s", s.name, crls, s.source.Unenforced())
			}
		}
		chain := must(east.issueTo("thief"))
		east.revoke(&chanceryv1.Predicate{Serial: hex.EncodeToString(chain[0].SerialNumber.Bytes())})
		parent.Within(propagation+10*time.Second, enforce)
		for _, s := range sidecars {
			if err := s.verify(chain); !errors.Is(err, errSidecarRevoked) {
				t.Errorf("the revoked certificate in %s: %v", s.name, err)
			}
		}
	})
}

func TestNewIssuersAndRootsWaitForTheSidecarsOfEveryCluster(t *testing.T) {
	onlyInFullSuite(t)
	t.Parallel()
	// Only one cluster has sidecars, so that waiting for its own does not hide a wait that another lacks.
	for _, with := range []string{"parent", "east", "west"} {
		t.Run(with, func(t *testing.T) {
			t.Parallel()
			inWorld(t, func(t *testing.T, w *world.World) {
				parent := startParent(w, 1, "east", "west")
				west := parent.join("west", 1)
				parent.issuerTTL = time.Hour
				east := parent.join("east", 1)
				home := map[string]*simulatedCA{"parent": parent, "east": east, "west": west}[with]
				sidecar := home.istioSidecar()
				enforceCRLs(parent, east, west)
				parent.Within(propagation+10*time.Second, sidecar.enforces)
				defer parent.Always(sidecar.enforces)()
				defer parent.Always(sidecarsAccept([]*istioSidecar{sidecar}, parent, east, west))()
				replaces := func(s *simulatedCA) func() error {
					old := s.activeIssuer()
					return func() error {
						if s.activeIssuer() == old {
							return fmt.Errorf("%s has its old issuer; gates %q", s.Name, s.waiting())
						}
						return s.inPhase("")()
					}
				}
				t.Log("the parent rotates its issuer")
				done := replaces(parent)
				parent.Check(parent.rotateAt(0, rotationOf(document.KindIssuer)))
				parent.Within(2*propagation+2*hierarchyTTL, done)
				t.Log("east renews its issuer")
				east.Within(40*time.Minute, replaces(east))
				time.Sleep(hierarchyTTL)
				t.Log("the root is replaced")
				old := parent.activeRoot()
				parent.rotate(urgently)
				parent.Within(4*propagation+hierarchyTTL, distrust(old, parent, east, west), settled(parent, east, west))
				checkNoOverrides(t, parent, east, west)
				time.Sleep(propagation)
			})
		})
	}
}

func TestSidecarsGetNoCRLsWhileAClusterIsUnaccountedFor(t *testing.T) {
	inHierarchy(t, true, func(t *testing.T, parent, east, west *simulatedCA) {
		sidecars, enforce := istioSidecars(parent, east, west)
		enforceCRLs(parent, east, west)
		parent.Within(propagation+10*time.Second, enforce)

		t.Log("a short outage lifts nothing, but a cluster that is cut off cannot know the issuers")
		west.Uplink.Set(world.Hanging)
		time.Sleep(time.Minute)
		parent.Check(enforce())
		west.Within(time.Minute, sidecars[2].withdrawn("the parent cannot be reached"))
		parent.Check(errors.Join(sidecars[0].enforces(), sidecars[1].enforces()))
		west.Uplink.Set(world.Working)
		parent.Within(2*propagation, enforce)

		t.Log("a downstream server that does not follow")
		north := parent.newDownstream("north", 1)
		north.follow(parent, "")
		north.run()
		parent.Within(time.Minute, sidecars[0].withdrawn("is not declared"), sidecars[1].withdrawn("at the parent"))
	})
}

// rootCRLSibling returns the entry of `siblings` that supplies the CRL of an offline root.
func rootCRLSibling(t *testing.T, root *pkitest.CA) string {
	der := must(x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
		Number: big.NewInt(1), ThisUpdate: time.Now().Add(-time.Hour), NextUpdate: time.Now().Add(30 * day),
	}, root.Cert, root.Key))
	file := filepath.Join(t.TempDir(), "root-crl.pem")
	if err := os.WriteFile(file, slices.Concat(pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der}),
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Cert.Raw})), 0o600); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("{name: root, files: [%q]}", file)
}

func TestASiblingsNewIssuerWaitsForSidecars(t *testing.T) {
	simulatesSiblings(t)
	inWorld(t, func(t *testing.T, w *world.World) {
		root := pkitest.New(t, "root", nil)
		next := issuerUnder(w, root, "east 2")
		own := issuerUnder(w, root, "west 2")
		east, west := startSiblings(w, issuerUnder(w, root, "east 1"), issuerUnder(w, root, "west 1"))
		west.Within(time.Minute, west.istioSidecar().withdrawn(`no CRL of "CN=root`))

		west.declare(rootCRLSibling(t, root), east.entry(), west.entry())
		sidecar := west.istioSidecar()
		west.Within(propagation+time.Minute, sidecar.enforces)
		stop := west.Always(func() error {
			return errors.Join(sidecar.enforces(), sidecarsAccept([]*istioSidecar{sidecar}, east, west)())
		})
		for m, issuer := range map[*simulatedCA]*world.Source{east: next, west: own} {
			time.Sleep(propagation)
			m.supply(issuer)
			m.Within(propagation+2*time.Minute, m.signsWith(issuer))
			time.Sleep(sourceTTL)
		}
		t.Log("a sibling that is down keeps its revocations")
		east.stopReplicas()
		time.Sleep(sourceTTL / 4)
		stop()
	})
}

func TestSidecarsGetNoCRLsWhileSiblingsDisagree(t *testing.T) {
	simulatesSiblings(t)
	inWorld(t, func(t *testing.T, w *world.World) {
		root := pkitest.New(t, "root", nil)
		east, west := startSiblings(w, issuerUnder(w, root, "east"), issuerUnder(w, root, "west"))
		west.declare(rootCRLSibling(t, root), east.entry(), west.entry())
		sidecar := west.istioSidecar()
		east.declare("{name: istiod, noCRL: true}", east.entry(), west.entry())
		west.Within(time.Minute, sidecar.withdrawn("sibling east knows a CA whose CRLs are missing here"))
		east.declare()
		west.Within(time.Minute, sidecar.withdrawn("sibling east has not declared this CA"))
		east.declare(east.entry(), west.entry())
		west.Within(propagation+time.Minute, sidecar.enforces)

		west.declare(rootCRLSibling(t, root))
		west.Within(time.Minute, func() error {
			if why := west.istioSidecar().source.Unenforced(); !strings.Contains(why, "unknown CAs") {
				return fmt.Errorf("the reason is %q", why)
			}
			return nil
		})
	})
}
