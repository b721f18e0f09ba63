package csr

import (
	"crypto/rand"
	"encoding/pem"
	"testing"
)

func TestEncodePEMAgreesWithEncodingPEM(t *testing.T) {
	der := make([]byte, 150)
	rand.Read(der)
	for n := range der {
		want := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der[:n]}))
		if got := encodePEM(der[:n]); got != want {
			t.Fatalf("%d bytes: got %q, want %q", n, got, want)
		}
	}
}
