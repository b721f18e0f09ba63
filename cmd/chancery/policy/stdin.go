package policy

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/policy/manifests"
)

// Standard input, as an argument and in messages.
const (
	stdinName   = "-"
	stdinSource = "<stdin>"
)

// input is a command's standard input. It is kept, because both sides of a diff or several tests may need it.
type input struct {
	cmd  *cobra.Command
	data []byte
}

func (in *input) read() (data []byte, err error) {
	if in == nil {
		return nil, errors.New("standard input is not available here")
	}
	for _, name := range []string{"access-log", "jwt"} {
		if f := in.cmd.Flags().Lookup(name); f != nil && f.Value.String() == stdinName {
			return nil, fmt.Errorf("standard input cannot hold both the policies and --%s; use a file for one", name)
		}
	}
	if in.data == nil {
		in.data, err = manifests.ReadAll(stdinSource, in.cmd.InOrStdin())
	}
	return in.data, err
}
