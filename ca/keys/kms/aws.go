//go:build awskms

package kms

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/kms"
	"github.com/aws/aws-sdk-go-v2/service/kms/types"
	"go.step.sm/crypto/kms/awskms"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/text/pattern"
)

// awsPendingDays is the shortest wait before AWS deletes a key.
const awsPendingDays = 7

type awsService struct{ client *kms.Client }

func openAWS(ctx context.Context, u *URI) (service, error) {
	options := []func(*config.LoadOptions) error{config.WithRegion(u.attrs["region"])}
	if p := u.attrs["profile"]; p != "" {
		options = append(options, config.WithSharedConfigProfile(p))
	}
	if f := u.attrs["credentials-file"]; f != "" {
		options = append(options, config.WithSharedCredentialsFiles([]string{f}))
	}
	cfg, err := config.LoadDefaultConfig(ctx, options...)
	if err != nil {
		return nil, err
	}
	return awsService{kms.NewFromConfig(cfg)}, nil
}

func (s awsService) create(ctx context.Context, kt ca.KeyType) (string, error) {
	spec := map[ca.KeyType]types.KeySpec{ca.P256: types.KeySpecEccNistP256, ca.P384: types.KeySpecEccNistP384, ca.RSA: types.KeySpecRsa3072}[kt]
	out, err := s.client.CreateKey(ctx, &kms.CreateKeyInput{
		KeySpec: spec, KeyUsage: types.KeyUsageTypeSignVerify, Description: aws.String(newName()),
		Tags: []types.Tag{{TagKey: aws.String("managed-by"), TagValue: aws.String(managedBy)}},
	})
	if err != nil {
		return "", err
	}
	return "awskms:key-id=" + aws.ToString(out.KeyMetadata.KeyId), nil
}

var awsRef = pattern.New(`^awskms:key-id=([0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})$`)

func awsKeyID(ref string) (string, error) {
	m := awsRef.FindStringSubmatch(ref)
	if m == nil {
		return "", elsewhere("awskms:key-id=UUID")
	}
	return m[1], nil
}

func (s awsService) open(ctx context.Context, ref string) (crypto.Signer, error) {
	id, err := awsKeyID(ref)
	if err != nil {
		return nil, err
	}
	key, err := awskms.NewSigner(s.client, id)
	if err != nil {
		return nil, awsError(err)
	}
	return awsSigner{key}, nil
}

// awsSigner reports a missing key as keys.ErrNotFound.
type awsSigner struct{ crypto.Signer }

func (s awsSigner) Sign(rand io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	signature, err := s.Signer.Sign(rand, digest, opts)
	return signature, awsError(err)
}

func (s awsService) destroy(ctx context.Context, ref string) error {
	id, err := awsKeyID(ref)
	if err != nil {
		return err
	}
	_, err = s.client.ScheduleKeyDeletion(ctx, &kms.ScheduleKeyDeletionInput{KeyId: aws.String(id), PendingWindowInDays: aws.Int32(awsPendingDays)})
	return awsError(err)
}

// awsError distinguishes a missing or soon-deleted key from one that is unusable for another reason, such as being
// disabled or not yet covered by a policy on its tags.
func awsError(err error) error {
	state, inState := errors.AsType[*types.KMSInvalidStateException](err)
	_, missing := errors.AsType[*types.NotFoundException](err)
	refusal, refused := errors.AsType[interface {
		error
		ErrorCode() string
	}](err)
	switch {
	case missing || inState && strings.Contains(state.ErrorMessage(), "pending deletion"):
		return fmt.Errorf("%w: %w", keys.ErrNotFound, err)
	case inState || refused && refusal.ErrorCode() == "AccessDeniedException":
		return fmt.Errorf("%w: %w", errUnsettled, err)
	}
	return err
}

func (awsService) Close() error { return nil }
