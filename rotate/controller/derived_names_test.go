package controller

import (
	"crypto/x509/pkix"
	"encoding/asn1"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/tbs"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestThePlanWarnsOfARootThatRemovesDerivedNames(t *testing.T) {
	type subtree struct{ Base asn1.RawValue }
	base := asn1.RawValue{Class: asn1.ClassContextSpecific, Tag: 4, IsCompound: true, Bytes: tbs.Name("corp")}
	constraints := must(asn1.Marshal(struct {
		Permitted []subtree `asn1:"tag:0"`
	}{[]subtree{{base}}}))
	for _, derives := range []bool{false, true} {
		bubble(t, func(t *testing.T) {
			a := newReplicaSet(t, "a", nil).makeLeader("a")
			a.m.config.DerivesNames = func() bool { return derives }
			q := planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested}
			q.NewRoot.Certificate = pkitest.New(t, "corp", nil, func(s *pkitest.Spec) {
				s.ExtraExtensions = []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, 30}, Value: constraints}}
			}).Cert
			breaks := strings.Join(must(a.m.Planner.Plan(q)).Breaks, "\n")
			if strings.Contains(breaks, "would lose their derived") != derives {
				t.Errorf("derived names are %t, and the plan says %q", derives, breaks)
			}
		})
	}
}
