// Package secrethealth judges cert-manager's Certificates and the cluster's caBundles, and serves chancery.v1.Secrets.
// The findings, the counts and `chancery why` all rest on one judgment of each Certificate.
package secrethealth

import (
	"context"

	"github.com/chancery-project/chancery/admin/cabundle"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// CA is the authority whose Secrets are judged.
type CA struct {
	Domain   trust.Domain // names the CA in the document
	Document func() *document.Document
	Current  func() trust.Domain
}

func (c CA) state() *document.DomainState { return c.Document().OrEmpty(c.Domain) }

// Service implements adminv1.SecretsServer for a server without certManager. A Monitor extends it.
type Service struct {
	adminv1.UnimplementedSecretsServer
	CA CA
}

// GetRootHistory returns the roots that the CA has and has had.
func (s Service) GetRootHistory(context.Context, *adminv1.GetRootHistoryRequest) (*adminv1.RootHistory, error) {
	return cabundle.HistoryOf(s.CA.state(), s.CA.Current()).RootHistory, nil
}

// SurveySecrets says that the feature is off.
func (Service) SurveySecrets(context.Context, *adminv1.SurveySecretsRequest) (*adminv1.SecretSurvey, error) {
	return new(adminv1.SecretSurvey), nil
}

// InspectCertificate says that the feature is off.
func (Service) InspectCertificate(
	context.Context, *adminv1.InspectCertificateRequest,
) (*adminv1.InspectedSecret, error) {
	return new(adminv1.InspectedSecret), nil
}
