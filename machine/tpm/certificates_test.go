package tpm

import (
	"bytes"
	"slices"
	"testing"

	"github.com/chancery-project/chancery/test/attest"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// A signature must always be checked over bytes of the input, never over a repaired copy.
func FuzzCertificatesIn(f *testing.F) {
	ca := pkitest.New(f, "root", nil)
	f.Add(slices.Concat([]byte{0x30, 0x82}, ca.Cert.Raw, []byte{0xff}, attest.PadSerial(ca.Cert.Raw, ca)))
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, c := range CertificatesIn(data) {
			if !bytes.Contains(data, c.Raw) || !bytes.Contains(c.Raw, c.RawTBSCertificate) {
				t.Errorf("certificate %x is not in the input", c.Raw)
			}
		}
	})
}
