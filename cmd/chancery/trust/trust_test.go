package trust

import (
	"bytes"
	"crypto/x509"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// TestFieldsAreDocumented checks that docs/clusters/federation.md lists every field of -o json.
func TestFieldsAreDocumented(t *testing.T) {
	data, err := os.ReadFile("../../../docs/clusters/federation.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(data), "\n### JSON\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, v := range []any{domainJSON{}, rootJSON{}, relationshipJSON{}} {
		for f := range reflect.TypeOf(v).Fields() {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if !strings.Contains(section, "`"+name+"`") {
				t.Errorf("the section JSON lacks %s", name)
			}
		}
	}
}

// TestList checks that each trust domain is printed on one line, even if its bundle is malformed or its error contains
// newlines and control characters.
func TestList(t *testing.T) {
	now := time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)
	empty := []byte(`{"keys":[],"spiffe_sequence":3}`)
	var out bytes.Buffer
	err := printList(&out, "text", []*chanceryv1.TrustedDomain{
		{TrustDomain: "new.example", Standing: "own", Bundle: empty, Since: timestamppb.New(now.Add(-time.Hour))},
		{TrustDomain: "old.example", Standing: "former", Bundle: empty, Since: timestamppb.New(now.Add(-time.Hour))},
		{TrustDomain: "b.example", Standing: "federated", Bundle: []byte(`{"keys":[]}`), Since: timestamppb.New(now.Add(time.Minute)), Relationship: &chanceryv1.Relationship{
			Url: "https://b.example", NextTry: timestamppb.New(now.Add(90 * time.Second)), RefreshHint: durationpb.New(time.Minute),
		}},
		{TrustDomain: "c.example", Standing: "federated", Relationship: &chanceryv1.Relationship{Url: "https://c.example", Error: "it says\n\x1b[2Jthis"}},
		{TrustDomain: "d.example", Standing: "federated", Bundle: []byte(`{`), Since: timestamppb.New(now)},
	}, now)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	if len(lines) != 6 {
		t.Fatalf("%d lines:\n%s", len(lines), out.String())
	}
	for i, want := range []string{
		"TRUST DOMAIN RELATION ROOTS SEQUENCE AGE NEXT REFRESH ERROR",
		"new.example own 0 3 1 h - it is not trusted",
		"old.example former 0 3 1 h - -",
		"b.example federated 0 - 0 s in 1 min 30 s it is not trusted",
		"c.example federated 0 - - elsewhere it says; \uFFFD[2Jthis",
		"d.example federated 0 - 0 s never SPIFFE bundle of d.example: ",
	} {
		if got := strings.Join(strings.Fields(lines[i]), " "); !strings.HasPrefix(got, want) {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestAnImportWarnsOfAnExpiredRoot(t *testing.T) {
	expired := pkitest.New(t, "old", nil, pkitest.Expired).Cert
	b := &spiffebundle.Bundle{Roots: []*x509.Certificate{expired, pkitest.New(t, "new", nil).Cert}}
	var out bytes.Buffer
	err := printImported(&out, "text", b, b, true)
	if got := out.String(); err != nil || !strings.HasPrefix(got, "Warning: root "+pki.ID(expired)+" expired") ||
		strings.Count(got, "Warning") != 1 || strings.Contains(got, "Removed") {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestAnImportSaysWhatIsNoLongerTrusted(t *testing.T) {
	before := &spiffebundle.Bundle{Roots: []*x509.Certificate{pkitest.New(t, "root", nil).Cert}, Pin: "ab12"}
	var out bytes.Buffer
	err := printImported(&out, "text", before, new(spiffebundle.Bundle), true)
	for _, want := range []string{"certificates are rejected", "Removed root ", "Removed bundle key ab12."} {
		if err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("got %q, %v; want %q", &out, err, want)
		}
	}
}
