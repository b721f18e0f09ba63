package dependents

import (
	"context"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/kube/dataplane"
)

// This file finds the Certificates of cert-manager that name Chancery as their issuer.

const certificatesFeature = "the issuer for cert-manager"

func (r Removal) isOfCertificates() bool { return r.feature.name == certificatesFeature }

// HasIssuer reports whether the servers are an issuer for cert-manager, in any cluster.
func (r *Release) HasIssuer() bool {
	return r.has("certManager") && at(r.Server, "certManager.enabled") != false
}

// issuesCertificates reports whether the Certificates of the release's own cluster are issued.
func (r *Release) issuesCertificates() bool {
	return r.Certificates || (r.HasIssuer() && remoteCertificates(r) == nil)
}

// remoteCertificates returns the cluster whose Certificates the servers issue, unless that is their own.
func remoteCertificates(r *Release) []string {
	for _, name := range remoteClusters(r) {
		if r.HasIssuer() && name == stringAt(r.Server, "certManager.cluster") {
			return []string{name}
		}
	}
	return nil
}

// hasCertificatesRole reports whether the chart's objects for the issuer are installed. That role itself lets the Jobs
// read it, so a refusal means that it is missing.
func (c cluster) hasCertificatesRole(ctx context.Context) (bool, error) {
	const path = "/apis/rbac.authorization.k8s.io/v1/clusterroles/chancery-guard-certificates"
	err := read(ctx, c.client.Get().AbsPath(path), new(struct{}))
	if apierrors.IsNotFound(err) || apierrors.IsForbidden(err) {
		return false, nil
	}
	return err == nil, err
}

// certificates returns the Certificates that would no longer be renewed. A cluster without cert-manager has none.
func (c cluster) certificates(ctx context.Context) (users dataplane.Group, err error) {
	type certificate struct {
		Metadata metav1.ObjectMeta
		Spec     struct{ IssuerRef struct{ Group string } }
	}
	err = each(ctx, c, "/apis/cert-manager.io/v1/certificates", "", func(o *certificate) {
		if o.Spec.IssuerRef.Group == "chancery.dev" && o.Metadata.DeletionTimestamp == nil {
			users = users.With(o.Metadata.Namespace, o.Metadata.Name)
		}
	})
	if apierrors.IsNotFound(err) {
		return users, nil
	}
	return users, err
}
