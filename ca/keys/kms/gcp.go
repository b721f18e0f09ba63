//go:build gcpkms

package kms

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"time"

	cloud "cloud.google.com/go/kms/apiv1"
	"cloud.google.com/go/kms/apiv1/kmspb"
	"go.step.sm/crypto/kms/cloudkms"
	"google.golang.org/api/option"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
)

// gcpPoll is the polling interval while a key is being generated.
const gcpPoll = 500 * time.Millisecond

// gcpService is the service for one key ring in Google Cloud KMS.
type gcpService struct {
	client *cloud.KeyManagementClient
	ring   string
	level  kmspb.ProtectionLevel
	outage *gcpOutage
}

// gcpOutage remembers why the service is unavailable. The SDK retries until a call's deadline, and then reports only
// that deadline.
type gcpOutage struct{ cause atomic.Pointer[string] }

// intercept records the result of each attempt.
func (o *gcpOutage) intercept(
	ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker,
	options ...grpc.CallOption,
) error {
	err := invoke(ctx, method, request, reply, conn, options...)
	if code := status.Code(err); code == codes.Unavailable {
		o.cause.Store(new(status.Convert(err).Message()))
	} else if code != codes.DeadlineExceeded {
		o.cause.Store(nil)
	}
	return err
}

// explain adds the cause of the outage to the error of a call that has timed out.
func (o *gcpOutage) explain(err error) error {
	timedOut := errors.Is(err, context.DeadlineExceeded) || status.Code(err) == codes.DeadlineExceeded
	if cause := o.cause.Load(); timedOut && cause != nil {
		return fmt.Errorf("%w; the service is unavailable: %s", err, *cause)
	}
	return err
}

// gcpSigner names the cause of an outage.
type gcpSigner struct {
	crypto.Signer
	outage *gcpOutage
}

func (s gcpSigner) Sign(rand io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	signature, err := s.Signer.Sign(rand, digest, opts)
	return signature, s.outage.explain(err)
}

func openGCP(ctx context.Context, u *URI, more ...option.ClientOption) (service, error) {
	if f := u.attrs["credentials-file"]; f != "" {
		more = append(more, option.WithAuthCredentialsFile(option.ServiceAccount, f))
	}
	outage := new(gcpOutage)
	more = append(more, option.WithGRPCDialOption(grpc.WithChainUnaryInterceptor(outage.intercept)))
	client, err := cloud.NewKeyManagementClient(ctx, more...)
	if err != nil {
		return nil, err
	}
	s := gcpService{client, u.attrs["ring"], kmspb.ProtectionLevel_SOFTWARE, outage}
	if u.attrs["protection-level"] == "hsm" {
		s.level = kmspb.ProtectionLevel_HSM
	}
	return s, nil
}

func (s gcpService) create(ctx context.Context, kt ca.KeyType) (string, error) {
	algorithm := map[ca.KeyType]kmspb.CryptoKeyVersion_CryptoKeyVersionAlgorithm{
		ca.P256: kmspb.CryptoKeyVersion_EC_SIGN_P256_SHA256, ca.P384: kmspb.CryptoKeyVersion_EC_SIGN_P384_SHA384,
		ca.RSA: kmspb.CryptoKeyVersion_RSA_SIGN_PKCS1_3072_SHA256,
	}[kt]
	key, err := s.client.CreateCryptoKey(ctx, &kmspb.CreateCryptoKeyRequest{
		Parent: s.ring, CryptoKeyId: newName(),
		CryptoKey: &kmspb.CryptoKey{
			Purpose: kmspb.CryptoKey_ASYMMETRIC_SIGN, Labels: map[string]string{"managed-by": managedBy},
			VersionTemplate: &kmspb.CryptoKeyVersionTemplate{ProtectionLevel: s.level, Algorithm: algorithm},
		},
	})
	if err != nil {
		return "", s.outage.explain(err)
	}
	version := key.GetName() + "/cryptoKeyVersions/1"
	return "gcpkms:" + version, s.awaitGenerated(ctx, version)
}

// awaitGenerated waits for a new key version, which the service generates in the background.
func (s gcpService) awaitGenerated(ctx context.Context, version string) error {
	for {
		v, err := s.client.GetCryptoKeyVersion(ctx, &kmspb.GetCryptoKeyVersionRequest{Name: version})
		switch {
		case err != nil:
			return s.outage.explain(err)
		case v.GetState() == kmspb.CryptoKeyVersion_ENABLED:
			return nil
		case v.GetState() != kmspb.CryptoKeyVersion_PENDING_GENERATION:
			return fmt.Errorf("%s is in state %s", version, v.GetState())
		}
		if !clock.Sleep(ctx, gcpPoll) {
			return fmt.Errorf("waiting until %s can be used: %w", version, ctx.Err())
		}
	}
}

// gcpRef matches the part of a reference after the key ring, such as /cryptoKeys/NAME/cryptoKeyVersions/1.
var gcpRef = text.NewPattern(`^/cryptoKeys/[a-zA-Z0-9_-]{1,63}/cryptoKeyVersions/[0-9]{1,9}$`)

// version returns the resource name of the key version in a reference, which must be in this service's key ring.
func (s gcpService) version(ref string) (string, error) {
	name, _ := strings.CutPrefix(ref, "gcpkms:")
	rest, ok := strings.CutPrefix(name, s.ring)
	if !ok || name == ref || !gcpRef.MatchString(rest) {
		return "", elsewhere("gcpkms:" + s.ring + "/cryptoKeys/NAME/cryptoKeyVersions/N")
	}
	return name, nil
}

func (s gcpService) open(ctx context.Context, ref string) (crypto.Signer, error) {
	name, err := s.version(ref)
	if err != nil {
		return nil, err
	}
	key, err := cloudkms.NewSigner(s.client, name)
	if err != nil {
		return nil, s.gone(ctx, name, err)
	}
	return gcpSigner{key, s.outage}, nil
}

func (s gcpService) destroy(ctx context.Context, ref string) error {
	name, err := s.version(ref)
	if err != nil {
		return err
	}
	_, err = s.client.DestroyCryptoKeyVersion(ctx, &kmspb.DestroyCryptoKeyVersionRequest{Name: name})
	return s.gone(ctx, name, err)
}

// gone distinguishes a missing or soon-deleted key from one that is unusable for another reason, such as being
// disabled.
func (s gcpService) gone(ctx context.Context, name string, err error) error {
	switch status.Code(err) {
	case codes.NotFound:
		return fmt.Errorf("%w: %w", keys.ErrNotFound, err)
	case codes.FailedPrecondition:
		v, again := s.client.GetCryptoKeyVersion(ctx, &kmspb.GetCryptoKeyVersionRequest{Name: name})
		if state := v.GetState(); again == nil && (state == kmspb.CryptoKeyVersion_DESTROYED || state == kmspb.CryptoKeyVersion_DESTROY_SCHEDULED) {
			return fmt.Errorf("%w: %w", keys.ErrNotFound, err)
		} else if state == kmspb.CryptoKeyVersion_PENDING_GENERATION {
			return fmt.Errorf("%w: %w", errUnsettled, err)
		}
	}
	return s.outage.explain(err)
}

func (gcpService) throttled(err error) bool { return status.Code(err) == codes.ResourceExhausted }

func (s gcpService) Close() error { return s.client.Close() }
