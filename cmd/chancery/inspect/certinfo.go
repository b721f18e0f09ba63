package inspect

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"io"

	"github.com/cloudflare/cfssl/certinfo"

	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/trust/pki"
)

// writeCertinfo writes one JSON object for each certificate and CSR in data, as `cfssl certinfo` does for a single one.
// Other objects are skipped with a warning. On an error it writes nothing to out.
func writeCertinfo(out, warnings io.Writer, data []byte) error {
	blocks, err := pki.Decode(data)
	if err != nil {
		return err
	}
	var text bytes.Buffer
	for i, b := range blocks {
		var info any
		switch b.Type {
		case "CERTIFICATE":
			var cert *x509.Certificate
			if cert, err = x509.ParseCertificate(b.Bytes); err == nil {
				info = certinfo.ParseCertificate(cert)
			}
		case "CERTIFICATE REQUEST", "NEW CERTIFICATE REQUEST":
			info, err = x509.ParseCertificateRequest(b.Bytes) // cfssl prints this struct as it is
		default:
			fmt.Fprintf(warnings, "warning: skipping block %d (%.40q): -o cfssl shows only certificates and CSRs\n",
				i+1, b.Type)
			continue
		}
		if err == nil {
			err = process.WriteJSON(&text, info)
		}
		if err != nil {
			return fmt.Errorf("block %d: %w", i+1, err)
		}
	}
	if text.Len() == 0 {
		return errors.New("no certificate or CSR found; use -o text or -o json for other objects")
	}
	_, err = out.Write(text.Bytes())
	return err
}
