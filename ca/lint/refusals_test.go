package lint_test

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/lint"
	"github.com/chancery-project/chancery/ca/tbs"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestReadNamesTheMalformedPart(t *testing.T) {
	const version, serial, names, validity, subject, extensions = 0, 1, 2, 3, 4, 5
	der := pkitest.DER
	date := der(0x17, "261130120000Z")
	extension := func(parts ...string) string { return der(0xa3, der(0x30, der(0x30, parts...))) }
	ski := der(0x06, tbs.Octets(tbs.OIDSKI))
	good := []string{
		der(0xa0, der(0x02, "\x02")), der(0x02, "\x01"), der(0x30) + der(0x30), der(0x30, date, date),
		der(0x30) + der(0x30), extension(ski, der(0x04, der(0x04, "id"))),
	}
	if _, err := lint.Read([]byte(der(0x30, good...))); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		part     int
		as, want string
	}{
		{version, "\xa0\x7f", "the version"},
		{version, der(0xa0, der(0x04)), "the version"},
		{serial, der(0x04), "the serial number"},
		{names, der(0x30) + der(0x31), "algorithm or issuer"},
		{validity, der(0x30, date), "the validity"},
		{validity, der(0x30, date, der(0x18, "20491130120000Z")), "the validity"},
		{subject, der(0x30), "subject or public key"},
		{extensions, good[extensions] + der(0x05), "unexpected data"},
		{extensions, der(0xa3, der(0x31)), "the extensions"},
		{extensions, extension(der(0x04)), "extension 1 does not"},
		{extensions, extension(ski, der(0x01, "\x01"), der(0x04, der(0x04, "id"))), "extension 1 does not"},
		{extensions, extension(ski, der(0x04, der(0x04, "id")), der(0x05)), "extension 1 does not"},
		{extensions, extension(ski, der(0x04, der(0x05))), "of a known kind"},
	} {
		parts := slices.Clone(good)
		parts[c.part] = c.as
		if _, err := lint.Read([]byte(der(0x30, parts...))); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%x: got %v, want %q", c.as, err, c.want)
		}
	}
}

func TestACRLMustBeTheRequestedOne(t *testing.T) {
	now := time.Now()
	for want, change := range map[string]func(*lint.CRL){
		"<nil>":              func(*lint.CRL) {},
		"crl_issuer":         func(l *lint.CRL) { l.IssuerSKI = []byte("other") },
		"crl_what_was_asked": func(l *lint.CRL) { l.Entries = 1 },
		"crl_idp":            func(l *lint.CRL) { l.CRL.Extensions = []pkix.Extension{{Id: tbs.OIDIssuingDistributionPoint}} },
	} {
		l := &lint.CRL{
			Now: now, IssuerNotAfter: now.Add(time.Hour), Number: big.NewInt(1),
			CRL: &x509.RevocationList{Number: big.NewInt(1), ThisUpdate: now, NextUpdate: now.Add(time.Hour)},
		}
		change(l)
		if err := l.Run(); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
