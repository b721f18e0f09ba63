package client

import (
	"cmp"
	"context"
	"os"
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
