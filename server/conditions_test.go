package server

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki"
)

// A condition returns an error unless it holds. Tests pass conditions to Within, Throughout and Always.

func (m *simulatedCA) readyAt(i int) func() error {
	return func() error { return m.on(i, m.servers[i].readiness.ready) }
}

// ready holds if all servers are ready.
func (m *simulatedCA) ready() (err error) {
	for i := range m.servers {
		err = errors.Join(err, m.readyAt(i)())
	}
	return err
}

// unready holds if no server is ready.
func (m *simulatedCA) unready() error {
	for i := range m.servers {
		if m.readyAt(i)() == nil {
			return errors.New("a server reports that it is ready")
		}
	}
	return nil
}

func (m *simulatedCA) issues() error {
	_, err := m.issue(0)
	return err
}

func (m *simulatedCA) issuesNothing() error {
	if m.issues() == nil {
		return errors.New("a certificate was issued")
	}
	return nil
}

func (m *simulatedCA) signsJWTs() error {
	ctx, cancel := context.WithTimeout(m.T.Context(), 15*time.Second)
	defer cancel()
	_, err := client.New(m.clientConfig()).SignJWT(ctx, &chanceryv1.SignJWTRequest{Audiences: []string{"db"}})
	return err
}

// allAccept holds if the workloads of some CAs accept each other, and their CRLs suit a clock that is a minute behind.
func allAccept(all ...*simulatedCA) func() error {
	return func() error {
		var workloads []*world.Workload
		for _, m := range all {
			for _, pod := range m.pods {
				workloads = append(workloads, pod.Workloads...)
			}
		}
		if err := world.AcceptEachOther(workloads...); err != nil {
			return err
		}
		for _, w := range workloads {
			for _, crl := range w.X509().CRLs {
				if time.Since(crl.ThisUpdate) < time.Minute {
					return fmt.Errorf("%s has a CRL that is not valid before %s", w, crl.ThisUpdate)
				}
			}
		}
		return nil
	}
}

// podsWork is allAccept for one CA.
func (m *simulatedCA) podsWork() error { return allAccept(m)() }

// podsHaveCRLs always holds under a parent, where workloads get CRLs only while something is revoked.
func (m *simulatedCA) podsHaveCRLs() error {
	if m.Source != nil && m.Source.Parented() {
		return nil
	}
	return m.eachSVID(func(v *world.X509View) error {
		if len(v.CRLs) == 0 {
			return errors.New("it has no CRLs")
		}
		return nil
	})()
}

// eachSVID holds if each pod has an SVID that passes a check.
func (m *simulatedCA) eachSVID(check func(*world.X509View) error) func() error {
	return func() error {
		for _, pod := range m.pods {
			err := world.ErrNoSVID
			if v := pod.Workloads[0].X509(); v != nil {
				err = check(v)
			}
			if err != nil {
				return fmt.Errorf("%s: %w", pod.Name, err)
			}
		}
		return nil
	}
}

// rootIDs returns the roots that a workload has, of all trust domains.
func rootIDs(v *world.X509View) (ids []string) {
	for _, roots := range v.Roots {
		for _, root := range roots {
			ids = append(ids, pki.ID(root))
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// podsTrustOnly holds if the workloads have one root.
func (m *simulatedCA) podsTrustOnly(root string) func() error {
	return m.eachSVID(func(v *world.X509View) error {
		if got := rootIDs(v); !slices.Equal(got, []string{root}) {
			return fmt.Errorf("it has the roots %q; want only %s", got, root)
		}
		return nil
	})
}

// trustsOnly holds if the state and the workloads have one root, and the SVIDs are under it.
func (m *simulatedCA) trustsOnly(root string) func() error {
	return func() error {
		for _, a := range m.state().Authorities {
			if a.RootID() != root {
				return fmt.Errorf("the state has %s %s, under root %s instead of %s; gates %q",
					a.Kind, a.ID, a.RootID(), root, m.waiting())
			}
		}
		return errors.Join(m.podsTrustOnly(root)(), m.podsWork())
	}
}

// signsUnder holds if the SVIDs are under a root.
func (m *simulatedCA) signsUnder(root string) func() error {
	return m.eachSVID(func(v *world.X509View) error {
		if got := v.RootOf(v.Chain); got == nil || pki.ID(got) != root {
			return fmt.Errorf("it is not under root %s", root)
		}
		return v.Trusts(v.Chain)
	})
}

// listsSerial reports whether a workload has a CRL of an issuer that lists a certificate's serial number.
func listsSerial(v *world.X509View, leaf *x509.Certificate) bool {
	return slices.ContainsFunc(v.CRLs, func(l *x509.RevocationList) bool {
		return slices.Equal(l.AuthorityKeyId, leaf.AuthorityKeyId) &&
			slices.ContainsFunc(l.RevokedCertificateEntries, func(e x509.RevocationListEntry) bool {
				return e.SerialNumber.Cmp(leaf.SerialNumber) == 0
			})
	})
}

// revokes holds if a certificate is on a CRL of each workload.
func (m *simulatedCA) revokes(leaf *x509.Certificate) func() error {
	return m.eachSVID(func(v *world.X509View) error {
		if !listsSerial(v, leaf) {
			return fmt.Errorf("serial %x is on no CRL", leaf.SerialNumber)
		}
		return nil
	})
}

// inPhase holds if the rotation is in a phase, or for "" if there is none.
func (m *simulatedCA) inPhase(want document.Phase) func() error {
	return func() error {
		if m.phase() != want {
			return fmt.Errorf("%s is not in phase %q: %+v; gates %q", m.Name, want, m.state().Rotation, m.waiting())
		}
		return nil
	}
}

// waitsFor holds if a line of the gates contains all parts.
func (m *simulatedCA) waitsFor(parts ...string) func() error {
	return func() error { return someLine(m.waiting(), parts...) }
}

// reports holds if a finding of some replica contains all parts.
func (m *simulatedCA) reports(parts ...string) func() error {
	return func() error { return someLine(m.allFindings(), parts...) }
}

func someLine(lines []string, parts ...string) error {
	if !slices.ContainsFunc(lines, func(line string) bool {
		return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) })
	}) {
		return fmt.Errorf("none of %q has %q", lines, parts)
	}
	return nil
}

func checkRefusal(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want an error with %q", err, want)
	}
}
