package fleet

import (
	"crypto/x509"
	"fmt"
	"testing"

	"github.com/chancery-project/chancery/ca/tbs"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestAnIssuerBelowAnIntermediateMustBeNamedAfterItsKey(t *testing.T) {
	p := newParentState(t)
	intermediate := pkitest.New(t, "intermediate", p.root)
	genuine := pkitest.New(t, "", intermediate, func(s *pkitest.Spec) {
		s.SubjectKeyId = must(tbs.KeyID(must(x509.MarshalPKIXPublicKey(s.Key.Public()))))
		s.Subject.CommonName = fmt.Sprintf("chancery issuer %x", s.SubjectKeyId[:6])
	})
	copied := pkitest.New(t, genuine.Cert.Subject.CommonName, intermediate, func(s *pkitest.Spec) {
		s.SubjectKeyId = genuine.Cert.SubjectKeyId
	})
	for cluster, issuer := range map[string]*pkitest.CA{"east": genuine, "west": copied} {
		l := listsOf(issuer, 1, 0)
		l.Issuers = append(l.Issuers, intermediate.Cert.Raw)
		x := p.send(cluster, l)
		if stored := len(x.CRLs) == 1 && len(x.CRLs[0].Chain) == 2; stored != (issuer == genuine) {
			t.Errorf("the record of %s has %d CRLs; refused: %q", cluster, len(x.CRLs), x.Refused)
		}
	}
}
