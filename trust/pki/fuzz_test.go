package pki_test

import (
	"bytes"
	"encoding/base64"
	"encoding/pem"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// Whatever the encoding of a file, its objects written as plain PEM are read the same.
func FuzzDecode(f *testing.F) {
	ca := pkitest.New(f, "root", nil)
	text := pkitest.PEM(ca) + pkitest.KeyPEM(ca.Key)
	for _, seed := range []string{
		text, text[:100], string(ca.Cert.Raw), base64.StdEncoding.EncodeToString([]byte(text)),
		strings.ReplaceAll(text, "\n", `\n`),
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		blocks, err := pki.Decode(data)
		if err != nil {
			return
		}
		if len(blocks) == 0 {
			t.Fatal("neither an object nor an error")
		}
		for _, b := range blocks {
			if b.Type != "CERTIFICATE" && b.Type != "PRIVATE KEY" {
				continue
			}
			again, err := pki.Decode(pem.EncodeToMemory(b))
			if err != nil || len(again) != 1 || again[0].Type != b.Type || !bytes.Equal(again[0].Bytes, b.Bytes) {
				t.Errorf("%v is read again as %v, %v", b, again, err)
			}
		}
	})
}
