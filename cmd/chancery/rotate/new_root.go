package rotate

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/rotate/planner"
)

// NewRootFlag is the flag --new-root, with --force.
type NewRootFlag struct {
	text  string
	force bool
	flags *pflag.FlagSet
}

// Add adds the flag.
func (f *NewRootFlag) Add(cmd *cobra.Command) {
	f.flags = cmd.Flags()
	f.flags.StringVar(&f.text, "new-root", "",
		"generate, a root certificate file, or sha256:HEX of a root that the issuer files or the parent offer "+
			"(default: generate, if the server has the root's key)")
	f.flags.BoolVar(&f.force, "force", false,
		"start even if the plan says that it will break something, or if the old root's key cannot cross-sign")
}

// Fill puts the new root into a request.
func (f *NewRootFlag) Fill(q *chanceryv1.StartRotationRequest) error {
	if f.text == "" && f.flags != nil && f.flags.Changed("new-root") { // such as an unset shell variable
		return errors.New("--new-root is empty; pass generate, sha256:HEX or a certificate file")
	}
	root, err := planner.ParseNewRoot(f.text)
	if err != nil {
		return fmt.Errorf("--new-root: %w", err)
	}
	q.NewRoot = root.Name
	q.Force = f.force
	if root.Certificate != nil {
		q.NewRootCertificate = root.Certificate.Raw
	}
	return nil
}

// newRootArgument returns the flag that repeats a request's new root.
func newRootArgument(q *chanceryv1.StartRotationRequest) string {
	switch {
	case len(q.GetNewRootCertificate()) > 0:
		return " --new-root FILE"
	case q.GetNewRoot() != "":
		return " --new-root " + q.GetNewRoot()
	}
	return ""
}
