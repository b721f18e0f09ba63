package join

import (
	"context"
	"errors"
	"fmt"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/sync/client"
)

// TPM is an open TPM that can prove possession of its endorsement key.
type TPM interface {
	// Endorsement returns the key and its certificates.
	Endorsement() *adminv1.TPMProof
	// Activate returns the secret of a challenge, if that was made for this CA and this machine key.
	Activate(c *adminv1.TPMChallenge, bundleKey, machineKey []byte) ([]byte, error)
	Close() error
}

// answerChallenge requests a challenge, and puts its secret into the request.
func (j *joiner) answerChallenge(ctx context.Context, server adminv1.EnrollmentClient, bundleKey []byte) error {
	j.request.Tpm = j.tpm.Endorsement()
	response, err := server.Enroll(ctx, j.request)
	if err != nil {
		err = explain(err)
		if r, ok := errors.AsType[*client.Refused](err); ok && r.Reason == "CERTIFICATE_INVALID" {
			r.Message = "the endorsement certificate is malformed, or the method's roots lack its CA; the server's " +
				"log says which. A method with keysFile needs no certificate"
		}
		return err
	}
	challenge := response.GetChallenge()
	if challenge == nil {
		return errors.New("it sent no challenge for the TPM")
	}
	secret, err := j.tpm.Activate(challenge, bundleKey, j.request.GetKey())
	if err != nil {
		return fmt.Errorf("answering its challenge: %w", err)
	}
	j.request.Tpm.Time = challenge.GetTime()
	j.request.Tpm.Secret = secret
	return nil
}
