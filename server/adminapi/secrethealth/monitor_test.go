package secrethealth

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// world is a cluster and a CA without revocations.
type world struct {
	snapshot certmanager.Snapshot
	doc      *document.Document
}

func (w *world) Snapshot() *certmanager.Snapshot { return &w.snapshot }
func (w *world) Err() error                      { return w.snapshot.Err }

type noRevocations struct{ revocation.Source }

func (noRevocations) Revoked() *revocation.Set { return new(revocation.Set) }

var domain = pkitest.Must(trust.ParseDomain("td"))

func newWorld(certificates ...*certmanager.Certificate) (*world, *Monitor) {
	w := &world{certmanager.Snapshot{Certificates: certificates}, document.New()}
	c := CA{domain, func() *document.Document { return w.doc }, func() trust.Domain { return domain }}
	return w, NewMonitor(c, w, noRevocations{})
}

func describe(findings []health.Finding) (text string) {
	for _, f := range findings {
		text += fmt.Sprintf("%v %s %s %s\n", f.Severity, f.ID, f.Subject, f.Problem)
	}
	return text
}

func TestTheFindingsTheCountsAndWhyAgreeOnACertificate(t *testing.T) {
	type certificate = certmanager.Certificate
	ago := func(minutes time.Duration) time.Time { return time.Now().Add(-minutes * time.Minute) }
	final := &certmanager.Refusal{Final: true, Message: "wrong name", Since: ago(0)}
	for name, x := range map[string]struct {
		certificate
		state, finding string
	}{
		"current":     {certificate{NotAfter: ago(-60), RenewalTime: ago(-30)}, "current", ""},
		"just due":    {certificate{NotAfter: ago(-60), RenewalTime: ago(1)}, "current", ""},
		"disabled":    {certificate{NotAfter: ago(-60), RenewalTime: ago(30), RenewalDisabled: true}, "current", ""},
		"new":         {certificate{Content: certmanager.Empty, Created: ago(1)}, "pending", ""},
		"issuing":     {certificate{Issuing: true, IssuingSince: ago(1), RenewalTime: ago(30)}, "pending", ""},
		"throttled":   {certificate{Refusal: &certmanager.Refusal{Since: ago(1)}}, "pending", ""},
		"leaving":     {certificate{Leaving: true, Refusal: final}, "pending", ""},
		"not renewed": {certificate{NotAfter: ago(-60), RenewalTime: ago(11)}, "overdue", "warning secret.overdue"},
		"never":       {certificate{Content: certmanager.Empty, Created: ago(11)}, "overdue", "warning secret.overdue"},
		"stuck":       {certificate{Issuing: true, IssuingSince: ago(11)}, "overdue", "warning secret.overdue"},
		"let expire":  {certificate{NotAfter: ago(1), RenewalDisabled: true}, "overdue", "warning secret.overdue"},
		"expired":     {certificate{NotAfter: ago(1)}, "expired", "critical secret.overdue"},
		"failed":      {certificate{Refusal: final}, "refused", "warning secret.refused"},
		"own fault":   {certificate{Refusal: final, NotAfter: ago(1)}, "refused", "warning secret.refused"},
		"held":        {certificate{Refusal: &certmanager.Refusal{Since: ago(6)}}, "refused", "warning secret.refused"},
	} {
		x.Namespace, x.Name = "shop", "web"
		_, m := newWorld(&x.certificate)
		found := describe(m.Problems())
		if (found == "") != (x.finding == "") || !strings.HasPrefix(found, x.finding) {
			t.Errorf("%s: found %q, want %q", name, found, x.finding)
		}
		counts := pkitest.Must(m.SurveySecrets(t.Context(), nil)).GetCounts()
		one := pkitest.Must(m.InspectCertificate(t.Context(), &adminv1.InspectCertificateRequest{Name: "web"}))
		if counts[x.state] != 1 || one.GetState() != x.state {
			t.Errorf("%s: counted as %v and inspected as %s, want %s", name, counts, one.GetState(), x.state)
		}
	}
}

func TestAFailedWatchIsReportedOnceItLastsAndProvesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newWorld(&certmanager.Certificate{Namespace: "shop", Name: "web", NotAfter: time.Now()})
		w.snapshot.Err = errors.New("forbidden")
		if found := m.Problems(); len(found) != 1 || found[0].Severity != health.Unknown {
			t.Errorf("at once: %s", describe(found))
		}
		time.Sleep(health.Grace("secret.unwatched"))
		if found := m.Problems(); len(found) != 1 || found[0].Severity != health.Warning {
			t.Errorf("later: %s", describe(found))
		}
		w.snapshot = certmanager.Snapshot{Absent: true}
		if found := m.Problems(); len(found) > 0 {
			t.Errorf("without cert-manager: %s", describe(found))
		}
	})
}

func TestARetiredRootIsOnlyAdvice(t *testing.T) {
	w, m := newWorld()
	old, foreign := pkitest.New(t, "old", nil).Cert, pkitest.New(t, "foreign", nil).Cert
	w.doc.State(domain).Past = document.PastRotations{{
		Rotation: document.Rotation{Kind: document.KindRoot, FromRoot: pki.ID(old)},
	}}
	w.snapshot.Bundles = []*certmanager.Bundle{
		{Kind: "APIService", Name: "ours", Roots: []*x509.Certificate{foreign, old}},
		{Kind: "APIService", Name: "theirs", Roots: []*x509.Certificate{foreign}},
	}
	advice := fmt.Sprint(pkitest.Must(m.SurveySecrets(t.Context(), nil)).GetAdvice())
	if found := m.Problems(); len(found) > 0 || !strings.Contains(advice, "root for APIService ours. ") {
		t.Errorf("found %q, and advised %s", describe(found), advice)
	}
}

func TestOneNamespaceDoesNotCrowdOutAnother(t *testing.T) {
	var all []*certmanager.Certificate
	for i := range 5000 {
		all = append(all, &certmanager.Certificate{
			Namespace: cmp.Or(map[int]string{4999: "quiet"}[i], "noisy"), Name: fmt.Sprint("c", i%4999),
			Refusal: &certmanager.Refusal{Final: true, Message: strings.Repeat("x", 1000)},
		})
	}
	_, m := newWorld(all...)
	started := time.Now()
	if found := describe(m.Problems()); !strings.Contains(found, "Certificate quiet/c0 is refused") ||
		strings.Count(found, "\n") != maxNamed+1 || !strings.Contains(found, "here: 4995;") {
		t.Error(found)
	}
	t.Log("judged 5,000 Certificates in", time.Since(started))
	_, err := m.InspectCertificate(t.Context(), &adminv1.InspectCertificateRequest{Name: "c0"})
	if !strings.Contains(fmt.Sprint(err), "give -n with one of noisy") {
		t.Errorf("a name in two namespaces: %v", err)
	}
}

func TestASecretThatARotationHasLeftBehindIsReportedAtOnce(t *testing.T) {
	c := &certmanager.Certificate{Namespace: "edge", Name: "gateway", Secret: &certmanager.Secret{IssuerKeyID: []byte{1}}}
	w, m := newWorld(c)
	for _, c.Refusal = range []*certmanager.Refusal{nil, {Final: true, Message: "wrong name"}} {
		if found := describe(m.Problems()); !strings.Contains(found, "under a removed root, which peers reject") {
			t.Errorf("with the refusal %v: %q", c.Refusal, found)
		}
	}
	c.Refusal = nil
	w.doc.State(domain).Rotation = &document.Rotation{Kind: document.KindRoot}
	if found := m.Problems(); len(found) > 0 {
		t.Errorf("during a rotation: %s", describe(found))
	}
}
