package client

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// callCredentials are the credentials of one call.
type callCredentials struct {
	svid  *trust.Identity // nil for none
	token string          // "" for none
}

// credentialSource reads the token and the SVID anew for each call.
type credentialSource struct {
	config *Config
	mark   func() *chanceryv1.DocumentMark // the highest high-water mark, or nil
}

// withCredentials returns the current credentials, and a context with their metadata.
func (s *credentialSource) withCredentials(ctx context.Context) (context.Context, callCredentials, error) {
	who := callCredentials{svid: s.validSVID()}
	var err error
	who.token, err = s.token(ctx, who.svid != nil)
	if err != nil {
		return nil, callCredentials{}, err
	}
	if who.token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+who.token)
	}
	return s.withMark(s.withCluster(ctx)), who, nil
}

// validSVID returns the current SVID, unless it has expired or is not yet valid.
func (s *credentialSource) validSVID() *trust.Identity {
	if s.config.Current == nil {
		return nil
	}
	if svid := s.config.Current(); svid != nil && pki.Current(svid.Leaf(), time.Now()) {
		return svid
	}
	return nil
}

// token returns the token to send. An expired token is sent too, because a server accepts it during an API server
// outage. If the token is missing or rejected, the server uses the SVID.
func (s *credentialSource) token(ctx context.Context, haveSVID bool) (string, error) {
	if s.config.Token == nil {
		return "", nil
	}
	token, err := s.config.Token(ctx)
	if !haveSVID {
		return token, err
	}
	if err != nil {
		token = ""
	}
	if why := cmp.Or(err, expiryError(token)); why != nil {
		// The server will require a token eventually, so warn early.
		s.config.Logger.Warn("no valid token; authenticating by client certificate while the server allows it",
			"spiffe_id", s.config.ID.String(), "reason", why.Error())
	}
	return token, nil
}

// withCluster adds the configured cluster, if any, to a call's metadata.
func (s *credentialSource) withCluster(ctx context.Context) context.Context {
	if s.config.Cluster == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "clusterid", s.config.Cluster)
}

// withMark shows the highest high-water mark to the server, which stops issuing if it cannot catch up.
func (s *credentialSource) withMark(ctx context.Context) context.Context {
	mark, _ := proto.Marshal(s.mark()) // it has no field that could be invalid
	return metadata.AppendToOutgoingContext(ctx, syncwire.MarkHeader, string(mark))
}

// expiryError returns an error if a token has expired.
func expiryError(token string) error {
	if end, ok := TokenExpiry(token); ok && time.Now().After(end) {
		return fmt.Errorf("token expired at %s; check that it is being refreshed", text.Time(end))
	}
	return nil
}

// explainExpiry adds the token's expiry time to an error that says the token has expired. The server's own message has
// no details, because it tells an unauthenticated caller nothing.
func explainExpiry(ctx context.Context, err error) error {
	if !refusedFor(err, reasonTokenExpired) {
		return err
	}
	md, _ := metadata.FromOutgoingContext(ctx)
	for _, header := range md.Get("authorization") {
		if expired := expiryError(strings.TrimPrefix(header, "Bearer ")); expired != nil {
			return fmt.Errorf("%w: %w", expired, err)
		}
	}
	return err
}
