// Package admin owns how a command names the running server that it speaks to over the admin socket (decision D14).
//
// It refuses to guess: the socket is given, or the config file of the server that has it. Only where a command says so, and neither
// is given, the server of a `chancery dev` is asked if one runs.
package admin

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/adminsocket"
	"github.com/chancery-project/chancery/internal/server"
)

// Flags name a running server.
type Flags struct {
	Config string // file of the server's config
	Socket string
	Dev    string // admin socket of `chancery dev`, for a command that may fall back to it; empty: it may not

	cmd *cobra.Command // the command that has the flags, if any
}

// Add adds -c and --admin to a command.
func (f *Flags) Add(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.Config, "config", "c", "", "config file of the server (YAML)")
	f.AddSocket(cmd)
}

// AddSocket adds --admin to a command that has a -c of its own, which goes into Config.
func (f *Flags) AddSocket(cmd *cobra.Command) {
	f.cmd = cmd
	cmd.Flags().StringVar(&f.Socket, "admin", "",
		"admin socket of the server (default: admin.sock in its state directory)")
}

// Again returns the flags as another command needs them to ask the same server, with a space before them; empty if none was given.
func (f *Flags) Again() string {
	switch {
	case f.cmd != nil && f.cmd.Flags().Parsed() && !f.cmd.Flags().Changed("admin") && !f.cmd.Flags().Changed("config"):
		return "" // another command finds the same server by itself
	case f.Socket != "":
		return " --admin " + f.Socket
	case f.Config != "":
		return " -c " + f.Config
	}
	return ""
}

// Call calls f with a connection to the server, and explains what went wrong.
func (f *Flags) Call(ctx context.Context, patience time.Duration, do func(context.Context, chanceryv1.AdminClient) error) error {
	socket, err := f.Path(ctx)
	if err != nil {
		return err
	}
	return adminsocket.With(ctx, socket, patience, do)
}

// Path returns the path of the server's admin socket.
func (f *Flags) Path(ctx context.Context) (string, error) {
	switch {
	case f.Socket != "":
		return f.Socket, nil
	case f.Config != "":
		s, err := server.Load(f.Config)
		if err != nil {
			return "", err
		}
		return s.AdminSocket(), nil
	case f.Dev != "" && adminsocket.Probe(ctx, f.Dev) == nil:
		if f.cmd != nil { // a flag was given with an empty value; otherwise the root command has filled in Socket
			fmt.Fprintf(f.cmd.ErrOrStderr(), "Using the dev server in %s.\n", filepath.Dir(f.Dev))
			f.Socket = f.Dev
		}
		return f.Dev, nil
	}
	if f.Dev != "" {
		return "", errors.New(
			"no server specified: use -c FILE or --admin SOCKET, or set CHANCERY_CONFIG; no dev server is " +
				"listening on " + f.Dev)
	}
	return "", errors.New("no server specified: use -c FILE or --admin SOCKET, or set CHANCERY_CONFIG")
}
