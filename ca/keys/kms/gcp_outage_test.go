//go:build gcpkms

package kms

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"cloud.google.com/go/kms/apiv1/kmspb"
	"google.golang.org/api/option"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const mockRing = "projects/test/locations/global/keyRings/chancery"

// gcpMock has one key. It refuses the first poll of a new key, which is still being generated at the first attempt to
// destroy it.
type gcpMock struct {
	kmspb.UnimplementedKeyManagementServiceServer
	mockState
	key             crypto.Signer
	polls, destroys atomic.Int32
}

func (m *gcpMock) CreateCryptoKey(context.Context, *kmspb.CreateCryptoKeyRequest) (*kmspb.CryptoKey, error) {
	return &kmspb.CryptoKey{Name: mockRing + "/cryptoKeys/k"}, nil
}

func (m *gcpMock) GetCryptoKeyVersion(context.Context, *kmspb.GetCryptoKeyVersionRequest) (*kmspb.CryptoKeyVersion, error) {
	if m.polls.Add(1) == 1 {
		return nil, status.Error(codes.Internal, "the poll has failed")
	}
	return &kmspb.CryptoKeyVersion{State: kmspb.CryptoKeyVersion_PENDING_GENERATION}, nil
}

func (m *gcpMock) DestroyCryptoKeyVersion(
	context.Context, *kmspb.DestroyCryptoKeyVersionRequest,
) (*kmspb.CryptoKeyVersion, error) {
	if m.destroys.Add(1) == 1 {
		return nil, status.Error(codes.FailedPrecondition, "it is being generated")
	}
	return new(kmspb.CryptoKeyVersion), nil
}

func (m *gcpMock) GetPublicKey(context.Context, *kmspb.GetPublicKeyRequest) (*kmspb.PublicKey, error) {
	der, err := x509.MarshalPKIXPublicKey(m.key.Public())
	return &kmspb.PublicKey{Pem: string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}))}, err
}

func (m *gcpMock) AsymmetricSign(_ context.Context, q *kmspb.AsymmetricSignRequest) (*kmspb.AsymmetricSignResponse, error) {
	switch {
	case m.failing.Load():
		return nil, status.Error(codes.Unavailable, overloaded)
	case m.throttling.Load():
		return nil, status.Error(codes.ResourceExhausted, "quota exceeded")
	}
	signature, err := m.key.Sign(rand.Reader, q.GetDigest().GetSha256(), crypto.SHA256)
	return &kmspb.AsymmetricSignResponse{Signature: signature}, err
}

func startGCPMock(t *testing.T) (_ *gcpMock, _ *Store, stop func()) {
	mock := &gcpMock{key: pkitest.NewKey()}
	listener := pkitest.Must(net.Listen("tcp", "127.0.0.1:0"))
	server := grpc.NewServer()
	kmspb.RegisterKeyManagementServiceServer(server, mock)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	u := pkitest.Must(ParseURI("gcpkms:ring=" + mockRing))
	store := newStore(u, pkitest.Must(openGCP(t.Context(), u, option.WithEndpoint(listener.Addr().String()),
		option.WithoutAuthentication(), option.WithGRPCDialOption(grpc.WithTransportCredentials(insecure.NewCredentials())))))
	t.Cleanup(func() { store.Close() })
	return mock, store, server.Stop
}

func TestGCPOutageIsNoQuota(t *testing.T) {
	t.Parallel()
	mock, s, stop := startGCPMock(t)
	key := pkitest.Must(s.service.open(t.Context(), "gcpkms:"+mockRing+"/cryptoKeys/k/cryptoKeyVersions/1"))
	testOutage(t, s.service, key, &mock.mockState, stop)
}

func TestGCPDestroysAKeyThatItCannotPoll(t *testing.T) {
	mock, s, _ := startGCPMock(t)
	ref, err := s.Generate(t.Context(), ca.P256)
	if said := fmt.Sprint(err); ref != "" || !strings.HasSuffix(said, "the poll has failed") || mock.destroys.Load() != 2 {
		t.Errorf("got %q, %v, after %d attempts to destroy the key", ref, err, mock.destroys.Load())
	}
}
