package client

import (
	"cmp"
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/trust"
)

// The environment variables that configure tls:// addresses.
const (
	EnvCredentials = "CHANCERY_ADMIN_CREDENTIALS"
	EnvServerID    = "CHANCERY_ADMIN_SERVER_ID"
	EnvCert        = "CHANCERY_ADMIN_CERT"
	EnvKey         = "CHANCERY_ADMIN_KEY"
	EnvBundle      = "CHANCERY_ADMIN_BUNDLE"
	EnvID          = "CHANCERY_ADMIN_ID"
	EnvCAPin       = "CHANCERY_ADMIN_CA_PIN"
)

// Options configure the connections to tls:// addresses. Empty fields are taken from the environment.
type Options struct {
	// Credentials is a directory with svid.pem, svid_key.pem and bundle.pem, or a Workload API socket.
	Credentials string
	// ServerID is the server's SPIFFE ID. By default it is /chancery/server in the client's trust domain.
	ServerID string
	// Warn receives the problems that do not stop a call.
	Warn func(error)
}

type optionsKey struct{}

// WithOptions returns a context in which Dial and DialAll use the options.
func WithOptions(ctx context.Context, o Options) context.Context {
	return context.WithValue(ctx, optionsKey{}, o)
}

func optionsOf(ctx context.Context) Options {
	o, _ := ctx.Value(optionsKey{}).(Options)
	o.Credentials = cmp.Or(o.Credentials, os.Getenv(EnvCredentials))
	o.ServerID = cmp.Or(o.ServerID, os.Getenv(EnvServerID))
	if o.Warn == nil {
		o.Warn = func(error) {}
	}
	return o
}

// credential is a client's SVID, and the roots by which it verifies servers.
type credential struct {
	id      trust.ID
	chain   []*x509.Certificate
	key     crypto.Signer
	rootsOf func(trust.Domain) []*x509.Certificate
}

// source supplies the current credential.
type source interface {
	load(context.Context) (*credential, error)
	close()
	fmt.Stringer
}

// openSource selects the source of the credential: the options, then single files, then the Workload API.
func openSource(o Options) (source, error) {
	source := o.Credentials
	if strings.HasPrefix(source, "unix:") {
		return openAgent(source)
	}
	if info, err := os.Stat(source); err == nil && info.Mode()&fs.ModeSocket != 0 {
		abs, err := filepath.Abs(source)
		if err != nil {
			return nil, err
		}
		return openAgent("unix://" + abs)
	}
	single := files{cert: os.Getenv(EnvCert), key: os.Getenv(EnvKey), bundle: os.Getenv(EnvBundle)}
	agent, _ := workloadapi.GetDefaultAddress()
	switch {
	case source != "":
		in := Directory(source).files()
		f := files{cmp.Or(single.cert, in.cert), cmp.Or(single.key, in.key), cmp.Or(single.bundle, in.bundle), ""}
		if f.cert == in.cert && f.bundle == in.bundle && Directory(source).managed() {
			f.managed = Directory(source)
		}
		return f, nil
	case single.cert != "" && single.key != "" && single.bundle != "":
		return single, nil
	case single != files{}:
		return nil, fmt.Errorf("set all of %s, %s and %s, or name a directory with the other files in %s",
			EnvCert, EnvKey, EnvBundle, EnvCredentials)
	case agent != "":
		return openAgent(agent)
	}
	return nil, errors.New("a tls:// address needs a client certificate: set --admin-credentials or " + EnvCredentials +
		" to a directory written by `chancery admin-cert create`, or " + workloadapi.SocketEnv + " to an agent's socket")
}
