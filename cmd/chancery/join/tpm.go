package join

import (
	"crypto/x509"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/machine/proof"
	"github.com/chancery-project/chancery/machine/tpm"
	"github.com/chancery-project/chancery/trust/pki"
)

// endorsedTPM implements join.TPM: a TPM with the certificate chain of its endorsement key.
type endorsedTPM struct {
	*tpm.Device
	chain [][]byte
}

// openTPM opens a TPM. Its certificate comes from the file if one is named, and otherwise from the TPM.
func openTPM(device, certificateFile string) (join.TPM, error) {
	given, err := readCertificates(certificateFile)
	if err != nil {
		return nil, fmt.Errorf("--tpm-certificate: %w", err)
	}
	d, err := tpm.Open(device)
	if err != nil {
		return nil, err
	}
	chain, err := chainOf(d, given)
	if err != nil {
		d.Close()
		return nil, err
	}
	return endorsedTPM{d, chain}, nil
}

// chainOf returns the endorsement certificate, and its intermediates from both the given certificates and the TPM.
func chainOf(d *tpm.Device, given []*x509.Certificate) (chain [][]byte, _ error) {
	if given == nil {
		stored, err := d.Certificate()
		if err != nil {
			return nil, fmt.Errorf("%w; give it with --tpm-certificate", err)
		} else if stored == nil {
			return nil, nil
		}
		leaf, err := tpm.ParseCertificate(stored)
		if err != nil {
			return [][]byte{stored}, nil // a method with keysFile ignores it, and one with roots logs the error
		}
		given = append(given, leaf)
	}
	intermediates, err := d.Intermediates()
	if err != nil {
		return nil, err
	}
	// Pick the certificate of the key in use. A file may also have that of the TPM's ECC key.
	leaf := given[max(0, slices.IndexFunc(given, d.Key.CertifiedBy))]
	for _, c := range tpm.Chain(leaf, slices.Concat(given, intermediates)) {
		chain = append(chain, c.Raw)
	}
	return chain, nil
}

func readCertificates(path string) ([]*x509.Certificate, error) {
	if path == "" {
		return nil, nil
	}
	data, err := pki.ReadFile(path)
	if err != nil {
		return nil, err
	}
	certs, err := tpm.ParseFile(data)
	if err == nil {
		return certs, nil
	}
	if certs = tpm.CertificatesIn(data); certs != nil { // a copy of an NV index, whatever fills the rest of it
		return certs, nil
	}
	return nil, fmt.Errorf("%s: %w; a TPM without a usable certificate can enroll by a method with keysFile", path, err)
}

func (t endorsedTPM) Endorsement() *adminv1.TPMProof {
	return &adminv1.TPMProof{EndorsementKey: t.Key.DER, Chain: t.chain}
}

// Activate answers the server's challenge, which only the TPM with the endorsement key can decrypt. The answer is bound
// to the CA's bundle key and to the machine's key.
func (t endorsedTPM) Activate(c *adminv1.TPMChallenge, bundleKey, machineKey []byte) ([]byte, error) {
	return proof.Activate(t.Device,
		tpm.Challenge{CredentialBlob: c.GetCredentialBlob(), EncryptedSeed: c.GetEncryptedSeed()},
		proof.Binding{BundleKey: bundleKey, MachineKey: machineKey}, c.GetTime().AsTime())
}
