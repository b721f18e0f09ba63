package join

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/machine/proof"
	"github.com/chancery-project/chancery/machine/tpm"
)

const defaultAudience = "chancery"

// methodFlags are the flags of enrollment by a method in the server's config.
type methodFlags struct {
	name, pin, roots    string
	tokenFile, audience string
	gce, github         bool
	certificate, key    string
	aws, tpm            bool
	device, endorsement string
}

func (m *methodFlags) add(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&m.name, "method", "", "enroll by this method of the server's config, instead of a join token")
	f.StringVar(&m.pin, "ca-pin", "", "with --method: verify the server by the output of 'chancery machine ca-pin'")
	f.StringVar(&m.roots, "server-roots", "", "with --method: verify the server by the roots in this PEM file")
	f.StringVar(&m.tokenFile, "oidc-token-file", "", "with --method: file that holds an OIDC token")
	f.BoolVar(&m.gce, "gce", false, "with --method: get an OIDC token from the GCE metadata server")
	f.BoolVar(&m.github, "github-actions", false, "with --method: get an OIDC token of this GitHub Actions job")
	f.StringVar(&m.audience, "oidc-audience", "",
		"audience to request with --gce or --github-actions (default "+defaultAudience+")")
	f.StringVar(&m.certificate, "certificate", "", "with --method: file with a certificate and its intermediates")
	f.StringVar(&m.key, "key", "", "file with the key of --certificate (default: the same file)")
	f.BoolVar(&m.aws, "aws", false, "with --method: use the instance identity document of this EC2 instance")
	f.BoolVar(&m.tpm, "tpm", false, "with --method: use the endorsement key of this machine's TPM")
	f.StringVar(&m.device, "tpm-device", "",
		"device for --tpm, or an emulator's Unix socket (default "+tpm.DefaultDevice+")")
	f.StringVar(&m.endorsement, "tpm-certificate", "",
		"file with the endorsement certificate for --tpm, and any intermediates (default: those in the TPM)")
}

func (m *methodFlags) given() bool { return *m != methodFlags{} }

// apply sets the options. join.Join checks how they combine.
func (m *methodFlags) apply(o *join.Options) error {
	o.Method = m.name
	o.CAPin = m.pin
	o.ServerRoots = m.roots
	sources := 0
	audience := cmp.Or(m.audience, defaultAudience)
	if m.tokenFile != "" {
		sources++
		o.OIDCToken = func(context.Context) (string, error) { return proof.FileToken(m.tokenFile) }
	}
	if m.gce {
		sources++
		o.OIDCToken = func(ctx context.Context) (string, error) { return proof.GCEToken(ctx, audience) }
	}
	if m.github {
		sources++
		o.OIDCToken = func(ctx context.Context) (string, error) { return proof.GitHubToken(ctx, audience) }
	}
	if m.certificate != "" {
		sources++
		o.Certificate = m.prove
	}
	if m.aws {
		sources++
		o.Instance = proof.InstanceIdentity
	}
	if m.tpm {
		sources++
		o.TPM = func() (join.TPM, error) { return openTPM(cmp.Or(m.device, tpm.DefaultDevice), m.endorsement) }
	}
	switch {
	case !m.given():
		return nil
	case m.name == "":
		return errors.New("--method is missing; it is required with a CA pin, roots, or a credential other than a " +
			"join token")
	case sources != 1:
		return errors.New("--method needs exactly one of --oidc-token-file, --gce, --github-actions, " +
			"--certificate, --aws and --tpm")
	case m.device+m.endorsement != "" && !m.tpm:
		return errors.New("--tpm-device and --tpm-certificate need --tpm")
	case m.key != "" && m.certificate == "":
		return errors.New("--key needs --certificate")
	case m.audience != "" && !m.gce && !m.github:
		return errors.New("--oidc-audience needs --gce or --github-actions")
	case len(o.Servers) == 0:
		return errors.New("--method needs --server HOST:PORT")
	}
	return nil
}

func (m *methodFlags) prove(bundleKey, machineKey []byte) (*adminv1.CertificateProof, error) {
	p, err := proof.Prove(m.certificate, cmp.Or(m.key, m.certificate),
		proof.Binding{BundleKey: bundleKey, MachineKey: machineKey}, time.Now())
	if err != nil {
		return nil, err
	}
	return &adminv1.CertificateProof{Chain: p.Chain, Time: timestamppb.New(p.Time), Signature: p.Signature}, nil
}
