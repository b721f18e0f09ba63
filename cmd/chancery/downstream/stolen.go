package downstream

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/planner"
)

// stolenRotation returns the rotation that `add --stolen` starts. With --new-root it declares only an issuer stolen,
// so that an external root can be readmitted later.
func stolenRotation(cmd *cobra.Command, stolen bool, newRoot string) (*chanceryv1.StartRotationRequest, error) {
	q := &chanceryv1.StartRotationRequest{Kind: string(document.KindRoot), Reason: string(document.ReasonCompromised)}
	switch {
	case !cmd.Flags().Changed("new-root"):
		return q, nil
	case !stolen:
		return nil, errors.New("--new-root needs --stolen")
	case newRoot == "":
		return nil, errors.New("--new-root is empty; pass generate, sha256:HEX or a certificate file")
	}
	root, err := planner.ParseNewRoot(newRoot)
	if err != nil {
		return nil, fmt.Errorf("--new-root: %w", err)
	}
	q.Kind = string(document.KindIssuer)
	q.NewRoot = root.Name
	if root.Certificate != nil {
		q.NewRootCertificate = root.Certificate.Raw
	}
	return q, nil
}
