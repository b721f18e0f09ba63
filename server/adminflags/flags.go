// Package adminflags provides the -c and --admin flags, which select a running server, and calls its admin API. The
// root command fills in the flags from CHANCERY_ADMIN, CHANCERY_CONFIG or the dev server if neither is given.
package adminflags

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/server"
)

// The flags of tls:// addresses. The root command passes them to the admin client in the context.
const (
	credentialsFlag = "admin-credentials"
	serverIDFlag    = "admin-server-id"
)

// Flags select a running server.
type Flags struct {
	Config string // path of the server's config file
	Socket string // admin address: the path of a socket, or a remote address
	Dev    string // admin socket of `chancery dev`, used if no server is selected; optional

	cmd *cobra.Command // the command that has the flags, if any
}

// Add adds -c and --admin to a command.
func (f *Flags) Add(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.Config, "config", "c", "", "config file of the server (YAML)")
	f.AddSocket(cmd)
}

// AddSocket adds only --admin, for a command that defines its own -c and copies it to Config.
func (f *Flags) AddSocket(cmd *cobra.Command) {
	f.cmd = cmd
	cmd.Flags().StringVar(&f.Socket, "admin", "",
		"address of the server: its admin socket, tls://HOST:PORT[,...] or kubernetes://[NAMESPACE][/POD]")
	cmd.Flags().String(credentialsFlag, "", "for tls://, a directory with your SVID, or an agent's socket")
	cmd.Flags().String(serverIDFlag, "", "for tls://, the server's SPIFFE ID, if it is in another trust domain")
}

// extensionsKey is the context key of the server's extensions.
type extensionsKey struct{}

// WithExtensions returns a context in which Flags read a config with the keys of these extensions. The root command
// uses it, so that a command that only calls a server need not know them.
func WithExtensions(ctx context.Context, extensions []server.Extension) context.Context {
	return context.WithValue(ctx, extensionsKey{}, extensions)
}

// socketKey is the context key of a config file's admin socket.
type socketKey struct{ config string }

// RememberSocket keeps a command from parsing a config file again for each connection.
func RememberSocket(cmd *cobra.Command, config, socket string) {
	if ctx := cmd.Context(); ctx != nil {
		cmd.SetContext(context.WithValue(ctx, socketKey{config}, socket))
	}
}

// ClientOptions returns the options for tls:// addresses that a command's flags set. Warnings go to its standard error.
func ClientOptions(cmd *cobra.Command) client.Options {
	credentials, _ := cmd.Flags().GetString(credentialsFlag)
	serverID, _ := cmd.Flags().GetString(serverIDFlag)
	var once sync.Once // commands that watch connect many times
	return client.Options{Credentials: credentials, ServerID: serverID, Warn: func(err error) {
		once.Do(func() { fmt.Fprintf(cmd.ErrOrStderr(), "Warning: %v\n", err) })
	}}
}

// Again returns the flags that select the same server, for use in a command that the output suggests. The result has a
// leading space, as in " -c server.yaml", and is empty if the user gave no such flag.
func (f *Flags) Again() (flags string) {
	switch {
	case f.cmd != nil && f.cmd.Flags().Parsed() && !f.cmd.Flags().Changed("admin") && !f.cmd.Flags().Changed("config"):
		// another command finds the same server by itself
	case f.Socket != "":
		flags = " --admin " + cli.Quote(f.Socket)
	case f.Config != "":
		flags = " -c " + cli.Quote(f.Config)
	}
	for _, name := range []string{credentialsFlag, serverIDFlag} {
		if f.cmd != nil && f.cmd.Flags().Changed(name) {
			flags += " --" + name + " " + cli.Quote(f.cmd.Flags().Lookup(name).Value.String())
		}
	}
	return flags
}

// Call calls do with a client for the server, and makes gRPC errors readable.
func (f *Flags) Call(ctx context.Context, timeout time.Duration,
	do func(context.Context, chanceryv1.AdminClient) error) error {
	return f.CallConn(ctx, timeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		return do(ctx, chanceryv1.NewAdminClient(conn))
	})
}

// CallConn is Call for any service of the admin API.
func (f *Flags) CallConn(ctx context.Context, timeout time.Duration,
	do func(context.Context, *grpc.ClientConn) error) error {
	address, err := f.Path(ctx)
	if err != nil {
		return err
	}
	return client.WithConn(ctx, address, timeout, do)
}

// Path returns the server's admin address: the path of its socket, or a remote address.
func (f *Flags) Path(ctx context.Context) (string, error) {
	switch {
	case f.Socket != "":
		return f.Socket, nil
	case f.Config != "":
		if socket, known := ctx.Value(socketKey{f.Config}).(string); known {
			return socket, nil
		}
		extensions, _ := ctx.Value(extensionsKey{}).([]server.Extension)
		s, err := server.Load(f.Config, extensions)
		if err != nil {
			return "", err
		}
		return s.Storage.AdminSocket(), nil
	case f.Dev != "" && client.Probe(ctx, f.Dev) == nil:
		// A command gets here only if a flag was given with an empty value. Otherwise the root command has set Socket.
		if f.cmd != nil {
			fmt.Fprintf(f.cmd.ErrOrStderr(), "Using the dev server in %s.\n", filepath.Dir(f.Dev))
			f.Socket = f.Dev
		}
		return f.Dev, nil
	}
	if f.Dev != "" {
		return "", errors.New(
			"no server specified: use -c FILE or --admin ADDRESS, or set CHANCERY_CONFIG; no dev server is " +
				"listening on " + f.Dev)
	}
	return "", errors.New("no server specified: use -c FILE or --admin ADDRESS, or set CHANCERY_CONFIG")
}

// Options select the server and the output format.
type Options struct {
	Server Flags
	Format string
}

// AddTo adds the flags to a command without a PreRunE, and returns that command.
func (o *Options) AddTo(cmd *cobra.Command) *cobra.Command {
	o.Server.Add(cmd)
	cli.AddFormat(cmd, &o.Format)
	return cmd
}
