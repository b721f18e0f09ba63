package endorsement

import (
	"crypto/tls"
	"crypto/x509"
	"testing"
)

func TestAClientGetsOnlyThePartsOfTheStapleThatItAsksFor(t *testing.T) {
	endorse := func(*x509.Certificate) []byte { return Staple([]byte("endorsement"), []byte("history")) }
	for want, protocols := range map[string][]string{
		"":                       {"h2"},
		"endorsement":            {"h2", ALPN},
		"\x0bendorsementhistory": RequestProtocols("h2"),
	} {
		got := Attach(new(tls.Certificate), &tls.ClientHelloInfo{SupportedProtos: protocols}, endorse).OCSPStaple
		if string(got) != want {
			t.Errorf("a client that offers %v gets %q, want %q", protocols, got, want)
		}
	}
}
