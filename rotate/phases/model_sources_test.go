package phases

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// This file adds external roots, cross-signing and stolen keys to the model. Worlds with a source have real
// certificates, because the production code compares their keys and signatures. The model does not: it knows from the
// tables below whose key each certificate has, and who signed it.

// The IDs of the keys. As in R1 and I2, the last character is 1 for the predecessor and 2 for the successor.
const (
	oldRoot, oldIssuer       = "a1", "b1"
	newRoot, newIssuer       = "a2", "b2"
	targetRoot, targetIssuer = "c2", "d2" // of a migration's new trust domain
)

// modelCert is a certificate, with the IDs of its key and its signer's.
type modelCert struct {
	*x509.Certificate
	pem, of, by string
}

func certify(of, by string) modelCert {
	ca := func(id string) (*x509.Certificate, ed25519.PrivateKey) {
		raw := must(hex.DecodeString(id))
		return &x509.Certificate{
			Subject: pkix.Name{CommonName: id}, SubjectKeyId: raw, IsCA: true, BasicConstraintsValid: true,
			KeyUsage: x509.KeyUsageCertSign, NotBefore: epoch.AddDate(-1, 0, 0), NotAfter: epoch.AddDate(9, 0, 0),
		}, ed25519.NewKeyFromSeed(bytes.Repeat(raw, ed25519.SeedSize))
	}
	subject, key := ca(of)
	parent, signer := ca(by)
	cert := must(x509.ParseCertificate(must(x509.CreateCertificate(rand.Reader, subject, parent, key.Public(), signer))))
	return modelCert{cert, string(trust.EncodeCertificates(cert)), of, by}
}

var (
	modelRoots = map[string]modelCert{
		oldRoot: certify(oldRoot, oldRoot), newRoot: certify(newRoot, newRoot),
		targetRoot: certify(targetRoot, targetRoot),
	}
	firstIssuer = certify(oldIssuer, oldRoot)
	oldByNew    = certify(oldRoot, newRoot)
	newByOld    = certify(newRoot, oldRoot)
	// offers holds the chains that can arrive under an external root.
	offers = map[string][]modelCert{
		"an issuer":                   {certify(newIssuer, newRoot)},
		"a cross-signed issuer":       {certify(newIssuer, newRoot), newByOld},
		"the old key":                 {certify(oldIssuer, newRoot)},
		"an issuer of the new domain": {certify(targetIssuer, targetRoot)},
		"the old key in a new domain": {certify(oldIssuer, targetRoot)},
	}
)

func made(chain ...modelCert) *document.Made {
	m := &document.Made{Certificate: chain[0].Certificate}
	for _, c := range chain[1:] {
		m.Chain = append(m.Chain, c.Certificate)
	}
	return m
}

// side returns 0 for an issuer's entry on the predecessor's side, and 1 for one on the successor's.
func side(a *document.Authority) int8 { return max(keyIndex(a.ID), keyIndex(a.Root)) }

func keyIndex(id string) int8 { return int8(id[1] - '1') }

// onSide returns the first root or issuer on a side, or nil.
func onSide(s *document.DomainState, kind document.AuthorityKind, i int8) *document.Authority {
	for n := range s.Authorities {
		a := &s.Authorities[n]
		if a.Kind == kind && ((kind == document.KindRoot && keyIndex(a.ID) == i) ||
			(kind == document.KindIssuer && side(a) == i)) {
			return a
		}
	}
	return nil
}

// adopt gives the first document the predecessor of the model's source.
func (w *model) adopt(d *document.Document) {
	if w.source == "" {
		return
	}
	root, issuer := &domain(d).Authorities[0], &domain(d).Authorities[1]
	root.ID = oldRoot
	root.Certificate = modelRoots[oldRoot].pem
	root.KeyRef = ""
	issuer.ID = oldIssuer
	issuer.Certificate = firstIssuer.pem
	issuer.Root = oldRoot
	if w.source == "files" {
		issuer.KeyRef = ""
	}
	if w.certifiedByNew {
		issuer.Chain = oldByNew.pem
	}
}

// generate adds a successor whose keys the server has.
func (w *model) generate(d *document.Document, m Make) {
	if w.source == "" {
		addSuccessor(d, m)
		w.constrainRoot(d)
		return
	}
	root := made(modelRoots[newRoot])
	issuer := made(offers["an issuer"]...)
	root.Key.Ref = td.String() + ":" + newRoot
	issuer.Key.Ref = td.String() + ":" + newIssuer
	if err := d.AddSuccessors(td, nil, root, issuer); err != nil {
		panic(err)
	}
}

// startRotation applies a request. The keys that an accepted request declares to be compromised are really stolen.
func (w *model) startRotation(s *state, q Request) error {
	start := Start
	if w.rules.start != nil {
		start = w.rules.start
	}
	before := s.dom()
	if err := s.change(func(d *document.Document) error { return start(d, td, q, at(s.now)) }); err != nil {
		return err
	}
	if q.Reason != document.ReasonCompromised || w.source == "" {
		return nil
	}
	s.issuerStolen = true
	s.rootStolen = s.rootStolen || q.Kind == document.KindRoot
	for _, a := range before.Authorities {
		if a.Chain == oldByNew.pem || (a.ID == oldIssuer && a.Root == newRoot) {
			s.violation = "D6: the thief can sign under the new root, which has certified the old issuer or its root"
		}
	}
	return nil
}

func (s *state) stolen(id string) bool {
	return (s.issuerStolen && id == oldIssuer) || (s.rootStolen && id == oldRoot)
}

// offerSteps let an issuer arrive under the external root. Replacing one that has arrived uses up a command.
func (w *model) offerSteps(s *state, do func(string, func(*state) bool)) {
	r := s.dom().Rotation
	if r == nil || r.HasSigned() || (r.ToIssuer != "" && (!w.replaces || s.commandsLeft == 0)) {
		return
	}
	for _, name := range w.offers {
		do(name+" arrives", func(n *state) bool {
			if r.ToIssuer != "" {
				n.commandsLeft--
			}
			issuer := made(offers[name]...)
			issuer.Key.Ref = "imported"
			return n.change(func(d *document.Document) error {
				if w.rules.supply != nil {
					return w.rules.supply(d, issuer)
				}
				return supply(d, issuer)
			}) == nil
		})
	}
}

func supply(d *document.Document, issuer *document.Made) error {
	_, err := d.SupplySuccessor(td, nil, issuer)
	return err
}

// sharesKey reports whether the old issuer's key can come under the new root.
func (w *model) sharesKey() bool {
	return slices.ContainsFunc(w.offers, func(name string) bool { return strings.HasPrefix(name, "the old key") })
}

// checkChange describes how a change of the document violates the rules for external roots and stolen keys.
func (w *model) checkChange(before, s *state) string {
	d := s.dom()
	for i := range d.Authorities {
		a := &d.Authorities[i]
		if a.DomainOf(d.CurrentDomain(td)).String() != certified(a) {
			return fmt.Sprintf("%s %s is in the wrong trust domain", a.Kind, a.ID)
		}
		if s.stolen(a.ID) && before.dom().Authorities.Get(a.Kind, a.ID) == nil {
			return fmt.Sprintf("D6: the stolen key %s is trusted again", a.ID)
		}
		if d.Rotation == nil && a.Kind == document.KindRoot && a.State != document.StateActive {
			return fmt.Sprintf("root %s stays trusted after the rotation", a.ID)
		}
		if a.Kind != document.KindIssuer {
			continue
		}
		old := onSide(before.dom(), a.Kind, side(a))
		activated := a.State == document.StateActive && (old == nil || old.State != document.StateActive)
		switch {
		case d.Authorities.Get(document.KindRoot, a.Root) == nil && a.HasKey():
			return fmt.Sprintf("the key of issuer %s outlives its root", a.ID)
		case a.ID == oldIssuer && a.Root == targetRoot:
			return "one key signs for two trust domains"
		case activated && !s.anyoneHas(a):
			return fmt.Sprintf("issuer %s became active, and no server has its key", a.ID)
		case !s.stolen(a.ID):
		case activated:
			return fmt.Sprintf("D6: the stolen key %s became active", a.ID)
		case a.Root != oldRoot:
			return fmt.Sprintf("D6: the stolen key %s is under the new root", a.ID)
		case d.Rotation == nil:
			return fmt.Sprintf("D6: the stolen key %s stays trusted, and nothing is in progress against it", a.ID)
		case d.Succession().Second() != nil:
			return fmt.Sprintf("D6: the stolen key %s keeps a share, although its successor signs", a.ID)
		}
		if why := w.checkServed(s, a); why != "" {
			return why
		}
	}
	return s.checkPolicyOverride(before)
}

// checkServed describes a cross-certificate in an issuer's served chain that has a stolen key or its signature.
func (w *model) checkServed(s *state, issuer *document.Authority) string {
	if issuer.Chain == "" || !s.issuerStolen {
		return ""
	}
	served := func(s *document.DomainState, issuer *document.Authority, now time.Time) []*x509.Certificate {
		return s.CrossSigning().Certificates(issuer, now)
	}
	if w.rules.cross != nil {
		served = w.rules.cross
	}
	chain := served(s.dom(), issuer, at(s.now))
	for _, c := range []modelCert{oldByNew, newByOld} {
		if slices.ContainsFunc(chain, c.Equal) && (s.stolen(c.of) || s.stolen(c.by)) {
			return fmt.Sprintf("D6: issuer %s is served with the certificate of %s by %s, and one of those is stolen",
				issuer.ID, c.of, c.by)
		}
	}
	return ""
}

// dateAdditions gives new authorities the model's time. The document takes it from the real clock.
func dateAdditions(d *document.Document, now time.Time) {
	for i := range domain(d).Authorities {
		if a := &domain(d).Authorities[i]; !a.Created.IsZero() && a.Created.Location() != modelZone {
			a.Created = now.In(modelZone)
		}
	}
}

var modelZone = time.FixedZone("model", 0)

// A generated successor's key was stored beside the stolen one, whether or not it has signed.
func TestACompromiseDoesNotKeepAGeneratedRoot(t *testing.T) {
	for _, phase := range []document.Phase{document.PhaseDistribute, document.PhaseActivate} {
		w := &model{source: "parent"}
		s := w.first()
		if err := w.begin(&s, "root"); err != nil {
			t.Fatal(err)
		}
		advanceUntil(t, s.doc, phase, w.generate)
		err := w.begin(&s, "root compromised external")
		if err == nil || !strings.Contains(err.Error(), "use `--new-root generate`") {
			t.Errorf("in %s: %v", phase, err)
		}
	}
}
