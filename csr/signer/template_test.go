package signer

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestATemplateIsDraftedAgainOnlyForAShorterIssuer(t *testing.T) {
	id := pkitest.Must(trust.ParseID("spiffe://example.org/ns/shop/sa/web"))
	made := catest.NewSigner(t, id.Domain())
	issuer := made.NewIssuer(1)
	template := &boundedTemplate{profile: made.Profile, request: ca.Request{ID: id, PublicKey: pkitest.NewKey().Public()}}
	reserved := pkitest.Must(template.NotAfter(issuer))
	first := template.draft
	if err := template.AddTo(new(ca.Batch), issuer); err != nil || template.draft != first {
		t.Errorf("the reserved draft is not the one that is signed: %v", err)
	}
	until := reserved.Add(-10 * time.Minute)
	if err := template.AddTo(new(ca.Batch), issuer.Until(until)); err != nil {
		t.Fatal(err)
	}
	if got := template.draft.Certificate().NotAfter; !got.Equal(until) {
		t.Errorf("it expires at %s, want %s", got, until)
	}
}
