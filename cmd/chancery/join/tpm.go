package join

import (
	"fmt"

	"github.com/chancery-project/chancery/internal/api/machinesv1"
	"github.com/chancery-project/chancery/internal/machine/enroll"
	"github.com/chancery-project/chancery/internal/machine/enroll/proof"
	"github.com/chancery-project/chancery/internal/machine/enroll/tpm"
	"github.com/chancery-project/chancery/internal/pki"
	"github.com/chancery-project/chancery/trust"
)

// endorsedTPM implements enroll.TPM.
type endorsedTPM struct {
	*tpm.Device
	chain [][]byte
}

// openTPM opens a TPM. Its certificates come from the file if one is named, and otherwise from the TPM.
func openTPM(device, certificateFile string) (enroll.TPM, error) {
	chain, err := readChain(certificateFile)
	if err != nil {
		return nil, fmt.Errorf("--tpm-certificate: %w", err)
	}
	d, err := tpm.Open(device)
	if err != nil {
		return nil, err
	}
	if chain == nil {
		stored, err := d.Certificate()
		if err != nil {
			d.Close()
			return nil, fmt.Errorf("%w; give it with --tpm-certificate", err)
		}
		if stored != nil {
			chain = [][]byte{stored}
		}
	}
	return endorsedTPM{d, chain}, nil
}

func readChain(path string) (chain [][]byte, _ error) {
	if path == "" {
		return nil, nil
	}
	data, err := pki.ReadFile(path)
	if err != nil {
		return nil, err
	}
	certs, err := trust.ParseCertificates(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	for _, c := range certs {
		if chain = append(chain, c.Raw); !c.IsCA {
			chain[0], chain[len(chain)-1] = c.Raw, chain[0]
		}
	}
	return chain, nil
}

func (t endorsedTPM) Endorsement() *machinesv1.TPMProof {
	return &machinesv1.TPMProof{EndorsementKey: t.Key.DER, Chain: t.chain}
}

func (t endorsedTPM) Activate(c *machinesv1.TPMChallenge, bundleKey, machineKey []byte) ([]byte, error) {
	return proof.Activate(t.Device,
		tpm.Challenge{CredentialBlob: c.GetCredentialBlob(), EncryptedSeed: c.GetEncryptedSeed()},
		proof.Binding{BundleKey: bundleKey, MachineKey: machineKey}, c.GetTime().AsTime())
}
