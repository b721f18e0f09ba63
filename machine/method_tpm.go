package machine

import (
	"context"
	"log/slog"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/machine/proof"
)

// tpmKind enrolls by the endorsement key of a TPM. The first request gets a challenge that only that TPM can answer.
var tpmKind = kind{"tpm", func(c *MethodConfig) (verifierConfig, bool) { return tpmConfig{c.TPM}, c.TPM != nil }}

type tpmConfig struct{ config *proof.TPMConfig }

func (c tpmConfig) paths() []*string { return c.config.Paths() }

func (c tpmConfig) open(*slog.Logger) (verifier, error) {
	p, err := proof.NewTPM(*c.config)
	return tpmVerifier{p}, err
}

type tpmVerifier struct{ *proof.TPM }

func (v tpmVerifier) rules() rules { return rules{proofs: proofs{tpm: true}} }

func (v tpmVerifier) verify(_ context.Context, a attempt) (verdict, error) {
	p := a.request.GetTpm()
	endorsement := proof.Endorsement{Key: p.GetEndorsementKey(), Chain: p.GetChain()}
	if !asksForChallenge(a.request) {
		got, err := v.Verify(endorsement, a.binding, a.mac, p.GetSecret(), p.GetTime().AsTime(), a.now)
		return verdict{Result: got}, err
	}
	now := a.now.Truncate(time.Second)
	c, err := v.Challenge(endorsement, a.binding, a.mac, now)
	if err != nil {
		return verdict{}, err
	}
	return verdict{challenge: &adminv1.TPMChallenge{
		CredentialBlob: c.CredentialBlob, EncryptedSeed: c.EncryptedSeed, Time: timestamppb.New(now),
	}}, nil
}
