package portforward

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	certificatesv1 "k8s.io/api/certificates/v1"

	"github.com/chancery-project/chancery/api/roles"
)

// renewAfter is the age at which a session is replaced.
const renewAfter = roles.SessionLifetime * 4 / 5

// session is the client's key and the request that binds it to the user. Renewal keeps the key, so that open
// connections stay usable; a command that finds no current session generates a new one.
type session struct {
	cluster     *cluster
	cache       cache
	key         *ecdsa.PrivateKey
	certificate tls.Certificate

	mu      sync.Mutex // guards the rest
	name    string
	created time.Time // by the wall clock, which keeps running while a laptop sleeps
}

// openSession takes the key from the cache or generates one, and self-signs a client certificate for it. The request in
// the cluster is created only by the first call; see current.
func openSession(ctx context.Context, c *cluster) (_ *session, err error) {
	s := &session{cluster: c}
	s.cache, err = openCache(ctx, c)
	if err != nil {
		return nil, err
	}
	s.key, s.name, s.created = s.cache.load()
	if s.key == nil || !s.fresh() {
		s.key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			return nil, err
		}
		s.name = ""
	}
	// Only the key counts; the server reads nothing else from this certificate.
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: roles.SessionSigner},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, s.key.Public(), s.key)
	s.certificate = tls.Certificate{Certificate: [][]byte{der}, PrivateKey: s.key}
	return s, err
}

// fresh reports whether the session exists and is not due for renewal. A negative age means that the clock was set
// back.
func (s *session) fresh() bool {
	age := time.Since(s.created)
	return s.name != "" && age >= 0 && age < renewAfter
}

// current returns the session's name. It first creates a new session if the present one is not fresh, or is the one
// named refused, which a server has just rejected.
func (s *session) current(ctx context.Context, refused string) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fresh() && s.name != refused {
		return s.name, nil
	}
	der, err := x509.CreateCertificateRequest(rand.Reader,
		&x509.CertificateRequest{Subject: pkix.Name{CommonName: roles.SessionSigner}}, s.key)
	if err != nil {
		return "", err
	}
	request := certificatesv1.CertificateSigningRequest{Spec: certificatesv1.CertificateSigningRequestSpec{
		Request:    pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}),
		SignerName: roles.SessionSigner, Usages: []certificatesv1.KeyUsage{certificatesv1.UsageDigitalSignature},
	}}
	var random [16]byte
	rand.Read(random[:])
	request.Name = fmt.Sprintf("%s%x", roles.SessionPrefix, random)
	request.Annotations = map[string]string{
		"kubernetes.io/description": "A session of kubectl chancery. It needs no approval, and is deleted after a day.",
	}
	created := time.Now().Round(0)
	if err := s.cluster.create(ctx, &request, "/apis/certificates.k8s.io/v1/certificatesigningrequests"); err != nil {
		return "", s.cluster.explain("creating a session", err)
	}
	s.name = request.Name
	s.created = created
	s.cache.save(s.key, s.name, s.created)
	return s.name, nil
}

// unary names the session in a call. If the server refuses the session, as after its deletion, the call has had no
// effect, and is repeated once with a new one.
func (s *session) unary(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
	invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	name, err := s.current(ctx, "")
	if err != nil {
		return status.Error(codes.Unavailable, err.Error())
	}
	err = invoke(named(ctx, name), method, request, reply, conn, options...)
	if status.Code(err) != codes.Unauthenticated {
		return withRemedy(method, err)
	}
	if name, err = s.current(ctx, name); err != nil {
		return status.Error(codes.Unavailable, err.Error())
	}
	return withRemedy(method, invoke(named(ctx, name), method, request, reply, conn, options...))
}

// withRemedy adds the RBAC permission and its role to the refusal of a call.
func withRemedy(method string, err error) error {
	need, listed := roles.RoleFor(method)
	if status.Code(err) != codes.PermissionDenied || !listed {
		return err
	}
	verb := roles.VerbAdmin
	role := roles.AdminClusterRole
	if need == roles.Viewer {
		verb = roles.VerbView
		role = roles.ViewerClusterRole
	}
	return status.Errorf(codes.PermissionDenied,
		"%s; the verb %s on %s.%s is needed, which a ClusterRoleBinding to the ClusterRole %s grants",
		status.Convert(err).Message(), verb, roles.RBACResource, roles.RBACGroup, role)
}

// stream names the session in a streaming call. That cannot be repeated, so a refusal only discards the session.
func (s *session) stream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
	name, err := s.current(ctx, "")
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	return open(named(ctx, name), desc, conn, method, append(options, grpc.OnFinish(func(err error) {
		if status.Code(err) == codes.Unauthenticated {
			s.discard(name)
		}
	}))...)
}

// discard forgets the named session, also in the cache, unless it has already been replaced.
func (s *session) discard(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.name == name {
		s.name = ""
		s.cache.save(s.key, "", s.created)
	}
}

// named returns a context whose calls carry a session's name.
func named(ctx context.Context, name string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, roles.SessionHeader, name)
}
