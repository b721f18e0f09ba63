package broker

import (
	"crypto/rand"
	"crypto/x509"
	"net/url"
	"testing"
	"time"

	brokerpb "github.com/spiffe/go-spiffe/v2/exp/proto/spiffe/broker"
	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// under returns an SVID with the chain of its issuer, which is under the world's root.
func (w *endpoint) under(path string, chain ...*pkitest.CA) *trust.Identity {
	key := pkitest.NewKey()
	certs := must(x509.ParseCertificates(must(x509.CreateCertificate(rand.Reader, &x509.Certificate{
		NotAfter: time.Now().Add(time.Hour), URIs: []*url.URL{idOf(path).URL()},
	}, chain[0].Cert, key.Public(), chain[0].Key))))
	for _, c := range chain {
		certs = append(certs, c.Cert)
	}
	return must(trust.NewIdentity(idOf(path), certs, key, w.bundle, time.Now()))
}

func TestOnlyOwnIssuersMakeBrokers(t *testing.T) {
	w := newEndpoint(t)
	ref, _ := w.pod(uid(1), "/web")
	use := func(issuer *pkitest.CA) {
		view := w.view("/proxy")
		view.Identities[0] = w.under("/proxy", issuer)
		w.self.set(view)
		w.mu.Lock()
		defer w.mu.Unlock()
		w.own = w.under("/agent", issuer)
	}
	from := func(chain ...*pkitest.CA) []func() error {
		return open(w.ctx, brokerpb.NewAPIClient(w.dial(w.under("/proxy", chain...))), ref)
	}
	first := pkitest.New(t, "first", w.ca)
	second := pkitest.New(t, "second", w.ca)
	use(first)
	w.expect("the active issuer", from(first), codes.OK, "")
	use(second)
	w.expect("an earlier issuer", from(first), codes.OK, "")
	for name, chain := range map[string][]*pkitest.CA{
		"SPIRE or a sibling":   {pkitest.New(t, "spire", w.ca)},
		"the parent":           {w.ca},
		"a CA below an issuer": {pkitest.New(t, "downstream", second), second},
		"a copy of the issuer's name": {pkitest.New(t, "second", w.ca, func(s *pkitest.Spec) {
			s.SubjectKeyId = second.Cert.SubjectKeyId
		}), second},
	} {
		w.expect(name, from(chain...)[:1], codes.Unauthenticated, ReasonUnauthenticated)
	}
}
