package tbs

import (
	"bytes"
	"encoding/asn1"
	"math/big"
	"testing"
	"time"

	cbasn1 "golang.org/x/crypto/cryptobyte/asn1"
)

func TestEncoderAgreesWithEncodingASN1(t *testing.T) {
	check := func(value any, write func(*encoder)) {
		t.Helper()
		e := &encoder{}
		e.sequence(func() { write(e) })
		got, err := e.result()
		want, wantErr := asn1.Marshal([]any{value})
		if err != nil || wantErr != nil || !bytes.Equal(got, want) {
			t.Errorf("%.40v: got %.40x (%v), want %.40x (%v)", value, got, err, want, wantErr)
		}
	}
	for _, limit := range []int{5, 1 << 7, 1 << 8, 1 << 16, 1 << 24} { // at which a length takes another octet
		for n := limit - 5; n <= limit; n++ {
			contents := bytes.Repeat([]byte{1, 2, 3}, n/3+1)[:n]
			check(contents, func(e *encoder) { e.bytes(cbasn1.OCTET_STRING, contents) })
		}
	}
	for _, oid := range []asn1.ObjectIdentifier{
		OIDSAN, OIDClientAuth, OIDAttestation, {0, 0}, {2, 999, 0, 127, 128, 16383, 16384},
	} {
		check(oid, func(e *encoder) { e.oid(oid) })
	}
	for _, n := range []int64{-129, -1, 0, 127, 128, 1 << 40} {
		check(n, func(e *encoder) { e.integer(cbasn1.INTEGER, big.NewInt(n)) })
		check(asn1.Enumerated(n), func(e *encoder) { e.integer(cbasn1.ENUM, big.NewInt(n)) })
	}
	for _, year := range []int{1950, 2000, 2049, 2050, 9999} {
		for _, at := range []time.Time{
			time.Date(year, 1, 2, 3, 4, 5, 0, time.UTC), time.Date(year, 12, 31, 23, 59, 59, 999, time.UTC),
		} {
			check(at, func(e *encoder) { e.time(at.In(time.FixedZone("east", 3600))) })
		}
	}
}

func TestUnencodableTimesAreErrors(t *testing.T) {
	for _, year := range []int{1, 1949, 10000} {
		at := time.Date(year, 6, 1, 0, 0, 0, 0, time.UTC)
		if _, err := (&Template{NotBefore: at, NotAfter: time.Now()}).Marshal(); err == nil {
			t.Errorf("a certificate from the year %d was encoded", year)
		}
		if _, err := (&CRL{ThisUpdate: time.Now(), NextUpdate: at, Number: new(big.Int)}).Marshal(); err == nil {
			t.Errorf("a CRL until the year %d was encoded", year)
		}
	}
}
