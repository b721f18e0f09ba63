package join

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// Timeouts of the two calls to one server.
const (
	bundleTimeout = 5 * time.Second
	enrollTimeout = 20 * time.Second
)

// enrollment is what a server has returned so far: first its bundle, and then its response.
type enrollment struct {
	signed     *chanceryv1.SignedBundle
	bundle     *trust.Bundle
	endorsed   bool // the server must be endorsed by the key that signed the bundle
	sharedRoot bool // the server says that other CAs may be under its root
	response   *adminv1.EnrollResponse
}

// verify checks that a connection leads to a server of the CA that signed the bundle. The bundle is public, so having
// sent it proves nothing.
func (e *enrollment) verify(cs tls.ConnectionState) error {
	if err := client.VerifyServer(cs.PeerCertificates, e.bundle); err != nil || !e.endorsed {
		return err
	}
	return endorsement.Verify(endorsement.ServerOf(cs), trust.KeyFingerprint(e.signed.GetKey()))
}

// enroll fetches the bundle without credentials, and sends the request on a second connection that the bundle verifies.
func (j *joiner) enroll(ctx context.Context, server string) (*enrollment, error) {
	e, err := j.fetchBundle(ctx, server)
	if err != nil {
		return nil, err
	}
	if j.certificate != nil {
		j.request.Certificate, err = j.certificate(e.signed.GetKey(), j.request.GetKey())
		if err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, enrollTimeout)
	defer cancel()
	conn, err := dial(server, &tls.Config{VerifyConnection: e.verify})
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	service := adminv1.NewEnrollmentClient(conn)
	if j.tpm != nil {
		if err := j.answerChallenge(ctx, service, e.signed.GetKey()); err != nil {
			return nil, err
		}
	}
	e.response, err = service.Enroll(ctx, j.request)
	if err != nil {
		return nil, explain(err)
	}
	return e, nil
}

// fetchBundle returns a server's bundle. It first checks the bundle's key against the pin, or the server against the
// roots, and then the server against the bundle.
func (j *joiner) fetchBundle(ctx context.Context, server string) (*enrollment, error) {
	ctx, cancel := context.WithTimeout(ctx, bundleTimeout)
	defer cancel()
	conn, err := dial(server, new(tls.Config))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	var from peer.Peer
	signed, err := chanceryv1.NewIssuanceClient(conn).GetBundle(ctx, new(chanceryv1.GetBundleRequest),
		grpc.MaxCallRecvMsgSize(trust.MaxSignedBundle+endorsement.MaxHistoryBytes+4<<10), grpc.Peer(&from))
	if err != nil {
		return nil, explain(err)
	}
	info, _ := from.AuthInfo.(credentials.TLSInfo)
	if j.roots != nil {
		err = client.VerifyAnyServer(info.State.PeerCertificates, j.roots)
	}
	// The pinned key may have been replaced since. The key history then leads from it to the present key.
	want := endorsement.Pinned(j.pin).Follow(signed.GetKeyHistory()).Pin
	if got := trust.KeyFingerprint(signed.GetKey()); err == nil && j.pin != "" && got != want {
		err = fmt.Errorf("it belongs to another CA: its pin is %s; expected %s", got, j.pin)
	}
	e := &enrollment{signed: signed, sharedRoot: endorsement.SharedRoot(endorsement.ServerOf(info.State))}
	if err == nil {
		err = j.parseBundle(e)
	}
	if err == nil {
		err = e.verify(info.State)
	}
	if err != nil {
		return nil, fmt.Errorf("not trusted, so no credential was sent: %w", err)
	}
	return e, nil
}

// parseBundle verifies the signature of e.signed, and sets e.bundle and e.endorsed from it.
func (j *joiner) parseBundle(e *enrollment) error {
	s := e.signed
	err := trust.SignedBundle{Bundle: s.GetBundle(), Signature: s.GetSignature(), Key: s.GetKey()}.Verify(nil)
	if err != nil {
		return err
	}
	var plain chanceryv1.Bundle
	if err := proto.Unmarshal(s.GetBundle(), &plain); err != nil {
		return fmt.Errorf("reading signed bundle: %w", err)
	}
	if plain.GetGeneration() < j.generation {
		return trust.NewOlder(fmt.Sprintf("its bundle has generation %d, but the join token was created at %d",
			plain.GetGeneration(), j.generation))
	}
	domain := j.domain
	if domain.IsZero() {
		if domain, err = trust.ParseDomain(plain.GetTrustDomain()); err != nil {
			return err
		}
	}
	e.endorsed = j.endorsed || plain.GetServersEndorsed()
	e.bundle, err = client.ParseBundle(domain, &plain)
	return err
}

// dial returns a connection without the usual check of the host name. A server is identified by its SPIFFE ID, so any
// address that reaches it works. The config's VerifyConnection, or else the caller, must verify the server.
func dial(server string, config *tls.Config) (*grpc.ClientConn, error) {
	config.MinVersion = tls.VersionTLS13
	config.InsecureSkipVerify = true
	config.NextProtos = endorsement.RequestProtocols("h2", chanceryv1.ALPNFollowsBundle)
	return grpc.NewClient("passthrough:///"+server, grpc.WithTransportCredentials(credentials.NewTLS(config)),
		grpc.WithContextDialer(network.NewDialer().To(server)))
}

// remedies explain refusals of a credential, for which the server may give only the reason.
var remedies = map[string]string{
	"JOIN_TOKEN_UNKNOWN": "the join token was deleted, or never existed; create another",
	"TOKEN_REPLAYED":     "the token has already enrolled a machine; each enrollment needs a new one",
	"TOKEN_EXPIRED":      "the token has expired or is not valid yet; get a new one",
	"METHOD_UNKNOWN":     "the server's config has no method of that name for this kind of credential",

	"INSTANCE_TOO_OLD": "the instance started longer ago than the method's maxAge; stop and start it, raise maxAge, " +
		"or use a join token",
	"ENDORSEMENT_KEY_UNKNOWN": "the method does not list this TPM's key (`chancery machine ek-hash`), or needs its " +
		"certificate (--tpm-certificate)",
}

// explain converts a status with a reason into a *client.Refused.
func explain(err error) error {
	st := status.Convert(err)
	for _, d := range st.Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			r := &client.Refused{Code: st.Code(), Reason: info.GetReason(), Message: st.Message()}
			if remedy := remedies[r.Reason]; remedy != "" {
				r.Message = remedy
			} else if r.Code == codes.Unauthenticated {
				r.Message = "the credential was not accepted; the server's log has the details"
			}
			return r
		}
	}
	if st.Code() == codes.Unimplemented {
		return errors.New("it does not enroll machines; check the address")
	}
	return err
}

// transient reports whether the same request may succeed later.
func transient(err error) bool {
	code := status.Code(err)
	if r, ok := errors.AsType[*client.Refused](err); ok {
		code = r.Code
	}
	_, older := errors.AsType[*trust.Older](err)
	return older || code == codes.Unavailable || code == codes.ResourceExhausted || code == codes.DeadlineExceeded
}
