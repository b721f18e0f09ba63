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
	"github.com/chancery-project/chancery/internal/text"
)

// awsPendingDays is the shortest wait before AWS deletes a key.
const awsPendingDays = 7

// awsService is the service for AWS KMS.
type awsService struct {
	client *kms.Client
	role   string // the ARN that new keys are granted to; empty if IAM policies grant them by a tag
}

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
	return awsService{kms.NewFromConfig(cfg), u.attrs["role"]}, nil
}

func (s awsService) create(ctx context.Context, kt ca.KeyType) (string, error) {
	spec := map[ca.KeyType]types.KeySpec{ca.P256: types.KeySpecEccNistP256, ca.P384: types.KeySpecEccNistP384, ca.RSA: types.KeySpecRsa3072}[kt]
	in := &kms.CreateKeyInput{KeySpec: spec, KeyUsage: types.KeyUsageTypeSignVerify, Description: aws.String(newName())}
	if s.role != "" {
		// AWS's lockout check requires that the caller can change the policy later. The server must not be able to, and
		// the account's admins still can.
		in.Policy = aws.String(awsKeyPolicy(s.role))
		in.BypassPolicyLockoutSafetyCheck = true
	} else {
		in.Tags = []types.Tag{{TagKey: aws.String("managed-by"), TagValue: aws.String(managedBy)}}
	}
	out, err := s.client.CreateKey(ctx, in)
	if err != nil {
		return "", err
	}
	return "awskms:key-id=" + aws.ToString(out.KeyMetadata.KeyId), nil
}

// awsKeyPolicy lets only a role sign with a key. The account's IAM policies can grant its administration, but no use.
func awsKeyPolicy(role string) string {
	const statement = `{"Effect":"Allow","Principal":{"AWS":%q},"Resource":"*","Action":[%s]}`
	account := roleForm.FindStringSubmatch(role)[1] + "root" // such as arn:aws:iam::111122223333:root
	admins := fmt.Sprintf(statement, account, `"kms:Describe*","kms:Get*","kms:List*","kms:Put*","kms:Update*",`+
		`"kms:Enable*","kms:Disable*","kms:TagResource","kms:UntagResource","kms:ScheduleKeyDeletion","kms:CancelKeyDeletion"`)
	server := fmt.Sprintf(statement, role, `"kms:GetPublicKey","kms:Sign","kms:ScheduleKeyDeletion"`)
	return `{"Version":"2012-10-17","Statement":[` + admins + "," + server + "]}"
}

// throttled ignores the SDK's QuotaExceededError. That is about the SDK's own budget for retries, which an outage uses
// up too.
func (awsService) throttled(err error) bool { return awsCode(err) == "ThrottlingException" }

// awsCode returns the code with which the service has refused a call, or "".
func awsCode(err error) string {
	refusal, refused := errors.AsType[interface {
		error
		ErrorCode() string
	}](err)
	if !refused {
		return ""
	}
	return refusal.ErrorCode()
}

// awsRef matches a reference such as awskms:key-id=1234abcd-12ab-34cd-56ef-1234567890ab.
var awsRef = text.NewPattern(`^awskms:key-id=([0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})$`)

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
	switch {
	case missing || (inState && strings.Contains(state.ErrorMessage(), "pending deletion")):
		return fmt.Errorf("%w: %w", keys.ErrNotFound, err)
	case inState || awsCode(err) == "AccessDeniedException":
		return fmt.Errorf("%w: %w", errUnsettled, err)
	}
	return err
}

func (awsService) Close() error { return nil }
