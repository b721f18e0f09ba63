package document

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestAnotherVersionParsesNoCertificate(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	a := Authority{Certificate: pkitest.PEM(root)}
	must(a.X509()).Raw = nil
	next := Authority{Certificate: strings.Clone(a.Certificate)} // as after decoding
	if !must(next.X509()).Equal(root.Cert) {
		t.Error("a caller's assignment has reached the next caller")
	}
	parsing := testing.AllocsPerRun(10, func() { must(trust.ParseCertificates([]byte(next.Certificate))) })
	if n := testing.AllocsPerRun(10, func() { must(next.X509()) }); n > 2 {
		t.Errorf("%.0f allocations; parsing takes %.0f", n, parsing)
	} else {
		t.Logf("%.0f allocations instead of %.0f", n, parsing)
	}
}

func TestCertificateCacheIsBounded(t *testing.T) {
	var c certificateCache
	text := pkitest.PEM(pkitest.New(t, "root", nil))
	for i := range 1000 {
		must(c.certificates(text + strings.Repeat("\n", i)))
	}
	size := 0
	for text := range c.byText {
		size += len(text)
	}
	if size == 0 || size > maxParsed {
		t.Errorf("the cache has %d bytes of text", size)
	}
	if _, err := c.certificates("no certificate"); err == nil {
		t.Error("invalid text was accepted")
	}
}
