package machine

import (
	"context"
	"log/slog"

	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/machine/proof"
)

// awsKind enrolls by the identity document of an EC2 instance, which does not change while the instance runs.
var awsKind = kind{"aws", func(c *MethodConfig) (verifierConfig, bool) { return awsConfig{c.AWS}, c.AWS != nil }}

type awsConfig struct{ config *proof.AWSConfig }

func (c awsConfig) paths() []*string { return c.config.Paths() }

func (c awsConfig) open(*slog.Logger) (verifier, error) {
	p, err := proof.NewAWS(*c.config)
	return awsVerifier{p}, err
}

type awsVerifier struct{ *proof.AWS }

func (v awsVerifier) rules() rules { return rules{reusable: true, maxAge: v.MaxAge()} }

func (v awsVerifier) verify(_ context.Context, a attempt) (verdict, error) {
	got, err := v.Verify(a.request.GetCredential(), a.now)
	got.Subject = rows.InstancePrefix + got.Subject
	return verdict{Result: got}, err
}
