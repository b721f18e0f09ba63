package controller

import (
	"crypto/rand"
	"crypto/x509"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// fileCRLs are the CRLs of other CAs that an admin has supplied.
type fileCRLs struct{ supplied [][]byte }

func (f *fileCRLs) Served() ([][]byte, bool)               { return f.supplied, true }
func (f *fileCRLs) Under(*x509.Certificate, bool) [][]byte { return f.supplied }

func (f *fileCRLs) supply(ca *pkitest.CA, lifetime time.Duration) {
	list := &x509.RevocationList{Number: big.NewInt(1), ThisUpdate: time.Now().Add(-time.Hour)}
	list.NextUpdate = time.Now().Add(lifetime)
	f.supplied = append(f.supplied, must(x509.CreateRevocationList(rand.Reader, list, ca.Cert, ca.Key)))
}

func TestARootWithoutACRLNeedsForceWhileFilesAreInUse(t *testing.T) {
	for name, c := range map[string]struct {
		noFiles, force bool
		reason         document.Reason
		crl            time.Duration // until the next update of the new root's CRL; 0 for none
		refused        bool
	}{
		"planned":     {reason: document.ReasonRequested, refused: true},
		"now":         {reason: document.ReasonNow, refused: true},
		"expired CRL": {reason: document.ReasonRequested, crl: -time.Minute, refused: true},
		"current CRL": {reason: document.ReasonRequested, crl: time.Hour},
		"no files":    {reason: document.ReasonRequested, noFiles: true},
		"forced":      {reason: document.ReasonRequested, force: true},
		"theft":       {reason: document.ReasonCompromised},
	} {
		for _, byConfig := range []bool{false, true} {
			bubble(t, func(t *testing.T) {
				a := newReplicaSet(t, "a", nil).makeLeader("a")
				root := pkitest.New(t, "corp", nil)
				crls := new(fileCRLs)
				if c.crl != 0 {
					crls.supply(root, c.crl)
				}
				a.m.config.FileCRLs = crls
				a.m.config.Consumers = components{unconfirmedFiles: !c.noFiles}
				q := planner.Request{Kind: document.KindRoot, Reason: c.reason, Force: c.force}
				q.NewRoot.Certificate = root.Cert
				opensGap := !c.noFiles && c.crl <= 0
				for what, lines := range map[string][]string{"plan": must(a.m.Planner.Plan(q)).Breaks, "start": a.m.Planner.Notes.StartNotes(q)} {
					if strings.Contains(strings.Join(lines, "\n"), `crl.pem would lack the CRL of "CN=corp`) != opensGap {
						t.Errorf("%s: the %s says %q", name, what, lines)
					}
				}
				var err error
				remedy := "--force"
				if byConfig {
					file := filepath.Join(t.TempDir(), "root.pem")
					must(0, os.WriteFile(file, []byte(pkitest.PEM(root)), 0o600))
					old := must(a.k.Document().Active(td, document.KindRoot)).ID
					err = replacerOf(a.m).startReplacement(t.Context(), &Replacement{Root: old, With: file, Reason: c.reason, Force: c.force})
					remedy = "rotation.replace.force"
				} else {
					err = a.m.Starter.Start(t.Context(), "admin", q)
				}
				started := a.k.Document().Rotating(td) != nil
				if started == c.refused || (c.refused && !strings.Contains(err.Error(), remedy)) {
					t.Errorf("%s, by the config %t: started %t: %v", name, byConfig, started, err)
				}
			})
		}
	}
}

// The files come into use only after the start, so the gate has to hold the rotation.
func TestTheWaitForACRLEnds(t *testing.T) {
	for _, end := range []string{"CRL", "force", "expiry"} {
		bubble(t, func(t *testing.T) {
			w := newReplicaSet(t, "a", nil)
			a := w.makeLeader("a")
			root := pkitest.New(t, "corp", nil)
			file := filepath.Join(t.TempDir(), "root.pem")
			must(0, os.WriteFile(file, []byte(pkitest.PEM(root)), 0o600))
			crls := new(fileCRLs)
			a.m.config.FileCRLs = crls
			old := must(a.k.Document().Active(td, document.KindRoot))
			p := &Replacement{Root: old.ID, With: file, Reason: document.ReasonRequested}
			must(0, replacerOf(a.m).startReplacement(t.Context(), p))
			w.runUntil("a", document.PhaseDistribute)
			w.acknowledge("a")
			record := w.records["a"]
			record.Evidence.Files = wait.FilesConfirmed
			w.records["a"] = record
			if !replacerOf(a.m).awaitsChain(w.state().Rotation) {
				t.Fatalf("the gates are %+v", a.m.Status().Gates)
			}
			switch end {
			case "CRL":
				crls.supply(root, time.Hour)
			case "force":
				p.Force = true
				must(0, replacerOf(w.makeLeader("a").m).steerReplacement(t.Context(), p))
			case "expiry": // of the generated root, under which the server renews the old issuer
				time.Sleep(time.Until(must(old.X509()).NotAfter) - 2*a.m.config.LeafTTL)
			}
			if replacerOf(a.m).awaitsChain(w.state().Rotation) {
				t.Errorf("after the %s, the gates are %+v", end, a.m.Status().Gates)
			}
		})
	}
}
