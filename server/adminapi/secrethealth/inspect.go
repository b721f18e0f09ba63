package secrethealth

import (
	"context"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/admin/cabundle"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/rotate/secrets"
	"github.com/chancery-project/chancery/trust/pki"
)

// maxBundles limits the caBundles in the description of a Certificate.
const maxBundles = 100

// contents has the values of InspectedSecret.content.
var contents = map[certmanager.Content]string{
	certmanager.Unknown: "unknown", certmanager.Empty: "empty", certmanager.Foreign: "foreign",
	certmanager.Issued: "issued",
}

// InspectCertificate describes one Certificate. One that does not exist is not an error.
func (m *Monitor) InspectCertificate(
	_ context.Context, q *adminv1.InspectCertificateRequest,
) (*adminv1.InspectedSecret, error) {
	if validation.IsDNS1123Subdomain(q.GetName()) != nil ||
		(q.GetNamespace() != "" && validation.IsDNS1123Label(q.GetNamespace()) != nil) {
		return nil, status.Errorf(codes.InvalidArgument, "invalid name of a Certificate, %.320q: use lower-case "+
			"letters, digits, dashes and dots", strings.TrimPrefix(q.GetNamespace()+"/"+q.GetName(), "/"))
	}
	snapshot := m.cluster.Snapshot()
	found := collect.Filter(snapshot.Certificates, func(c *certmanager.Certificate) bool {
		return c.Name == q.GetName() && (q.GetNamespace() == "" || c.Namespace == q.GetNamespace())
	})
	if len(found) > 1 {
		return nil, status.Errorf(codes.InvalidArgument, "several namespaces have a Certificate %s; give -n with one of %s",
			q.GetName(), text.List(collect.Map(found, func(c *certmanager.Certificate) string { return c.Namespace }), 10))
	}
	j := m.judge()
	out := &adminv1.InspectedSecret{
		Enabled: true, WatchError: health.ErrorText(snapshot.Err), Absent: snapshot.Absent, Time: timestamppb.New(j.now),
	}
	if len(found) == 0 {
		return out, nil
	}
	j.describe(found[0], out)
	for _, b := range snapshot.Bundles {
		if b.Source == found[0] && len(out.Bundles) < maxBundles {
			out.Bundles = append(out.Bundles, j.describeBundle(b))
		}
	}
	return out, nil
}

// describe fills in the fields about a Certificate and its Secret.
func (j *judge) describe(c *certmanager.Certificate, out *adminv1.InspectedSecret) {
	out.Namespace = c.Namespace
	out.SecretName = c.SecretName
	out.State, out.Detail = j.stateOf(c)
	out.Leaving = c.Leaving
	out.IdentityRevoked = j.isRevoked(c)
	out.SpiffeId = j.idOf(c)
	out.Content = contents[c.Content]
	if !c.RenewalDisabled {
		out.RenewalTime = optional(c.RenewalTime)
	}
	due, urgent := j.target.Due(c)
	out.Due = string(due)
	if at, _ := c.NextRenewal(j.now); urgent {
		out.DueFrom = out.Time
	} else {
		out.DueFrom = optional(at)
	}
	if s := c.Secret; s != nil {
		out.SpiffeId = s.ID.String()
		out.Serial = s.Serial.Bytes()
		out.NotAfter = timestamppb.New(s.NotAfter)
		out.DnsNames = s.DNSNames
		out.Roots = collect.Map(s.Roots, pki.ID)
		out.Note = s.Message
		out.Revoked = due == secrets.Revoked
	}
}

// describeBundle compares a caBundle with the Secret from which it is injected.
func (j *judge) describeBundle(b *certmanager.Bundle) *adminv1.InjectedBundle {
	out := &adminv1.InjectedBundle{Name: cabundle.Name(b)}
	out.Stolen, out.Retired = j.history.Unwanted(b)
	if s := b.Source.Secret; s != nil {
		for _, root := range s.Roots {
			if !pki.HasID(b.Roots, pki.KeyID(root)) {
				out.Lacks = append(out.Lacks, pki.ID(root))
			}
		}
	}
	return out
}

// optional returns nil for the zero time.
func optional(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}
