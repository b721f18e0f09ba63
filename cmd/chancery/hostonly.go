package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
)

// hostOnly gives the reason for each command that takes a server's config but no admin address.
var hostOnly = map[string]string{
	"server":         "it runs the server",
	"authority init": "it creates the state before a server can start",
	"bootstrap init": "it creates the state before a server can start",
	"config check":   "it reads a file",
	"state import":   "it replaces the state while the servers are stopped",
	"state move":     "it copies the state while the servers are stopped",
	"state recover":  "it replaces the state while the servers are stopped",
}

// hostOnlyError explains why a command cannot use an admin address, or returns nil if it can.
func hostOnlyError(cmd *cobra.Command) error {
	name := commandName(cmd)
	if why, ok := hostOnly[name]; ok {
		return fmt.Errorf("%s cannot use an admin address, because %s; run it on the server's host with -c FILE",
			name, why)
	}
	return nil
}

// flagError is cli.FlagError, except that it explains why a host-only command lacks --admin.
func flagError(cmd *cobra.Command, err error) error {
	if refusal := hostOnlyError(cmd); refusal != nil && strings.HasSuffix(err.Error(), "unknown flag: --admin") {
		return refusal
	}
	return cli.FlagError(cmd, err)
}
