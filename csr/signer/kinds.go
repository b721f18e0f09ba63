package signer

import (
	"cmp"
	"context"
	"slices"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// podRequests implements api for PodCertificateRequests.
type podRequests struct{ signer *Signer }

func (podRequests) resource() string      { return "podcertificaterequests" }
func (podRequests) empty() runtime.Object { return &certificatesv1.PodCertificateRequest{} }
func (podRequests) list() runtime.Object  { return &certificatesv1.PodCertificateRequestList{} }

// read gives the result an object only if the request is undecided and is not being deleted.
func (podRequests) read(o runtime.Object) Request {
	p := o.(*certificatesv1.PodCertificateRequest)
	r := Request{
		Namespace: p.Namespace, Name: p.Name, UID: string(p.UID), Group: string(p.Spec.NodeName),
		Member: p.Namespace + "/" + p.Spec.ServiceAccountName,
	}
	if len(p.Status.Conditions) == 0 && p.DeletionTimestamp == nil {
		p.ManagedFields = nil // nearly half of the object's size
		r.Object = p
	}
	return r
}

func (k podRequests) decide(ctx context.Context, o runtime.Object) (*Signed, *Refusal) {
	p := o.(*certificatesv1.PodCertificateRequest)
	lifetime := 24 * time.Hour // the API's default
	if s := p.Spec.MaxExpirationSeconds; s != nil {
		lifetime = time.Duration(*s) * time.Second
	}
	return k.signer.Pod(ctx, Pod{
		Namespace: p.Namespace, Name: p.Spec.PodName, UID: string(p.Spec.PodUID),
		ServiceAccount: p.Spec.ServiceAccountName, Node: string(p.Spec.NodeName),
		Request: p.Spec.StubPKCS10Request, MaxLifetime: lifetime, Annotations: p.Spec.UnverifiedUserAnnotations,
		Object: p.Name,
	})
}

func (podRequests) withStatus(o runtime.Object, s *Signed, r *Refusal) runtime.Object {
	p := o.(*certificatesv1.PodCertificateRequest)
	out := &certificatesv1.PodCertificateRequest{
		TypeMeta: typeMeta("PodCertificateRequest"), ObjectMeta: objectRef(p.ObjectMeta), Spec: p.Spec,
	}
	condition := metav1.Condition{Status: metav1.ConditionTrue, LastTransitionTime: metav1.Now()}
	if s == nil {
		condition.Type = certificatesv1.PodCertificateRequestConditionTypeDenied
		condition.Reason = r.Reason
		condition.Message = conditionMessage(r.Detail)
		out.Status.Conditions = []metav1.Condition{condition}
		return out
	}
	condition.Type = certificatesv1.PodCertificateRequestConditionTypeIssued
	condition.Reason = "Issued"
	condition.Message = "issued " + s.ID
	out.Status = certificatesv1.PodCertificateRequestStatus{
		Conditions: []metav1.Condition{condition}, CertificateChain: string(s.Chain),
		NotBefore: &metav1.Time{Time: s.NotBefore}, NotAfter: &metav1.Time{Time: s.NotAfter},
		BeginRefreshAt: &metav1.Time{Time: s.Refresh},
	}
	return out
}

// signingRequests implements api for CertificateSigningRequests.
type signingRequests struct{ signer *Signer }

func (signingRequests) resource() string      { return "certificatesigningrequests" }
func (signingRequests) empty() runtime.Object { return &certificatesv1.CertificateSigningRequest{} }
func (signingRequests) list() runtime.Object  { return &certificatesv1.CertificateSigningRequestList{} }

// read gives the result an object only if the request is approved, undecided and not being deleted. Such a request has
// no node, so its user is the key for fair queuing.
func (signingRequests) read(o runtime.Object) Request {
	c := o.(*certificatesv1.CertificateSigningRequest)
	r := Request{Name: c.Name, UID: string(c.UID), Group: c.Spec.Username, Member: c.Spec.Username}
	refused := hasCondition(c, certificatesv1.CertificateDenied) || hasCondition(c, certificatesv1.CertificateFailed)
	decided := refused || len(c.Status.Certificate) > 0
	if hasCondition(c, certificatesv1.CertificateApproved) && !decided && c.DeletionTimestamp == nil {
		c.ManagedFields = nil
		r.Object = c
	}
	return r
}

// hasCondition reports whether a condition is true. One without a status counts as true.
func hasCondition(c *certificatesv1.CertificateSigningRequest, t certificatesv1.RequestConditionType) bool {
	return slices.ContainsFunc(c.Status.Conditions, func(x certificatesv1.CertificateSigningRequestCondition) bool {
		return x.Type == t && cmp.Or(x.Status, corev1.ConditionTrue) == corev1.ConditionTrue
	})
}

func (k signingRequests) decide(ctx context.Context, o runtime.Object) (*Signed, *Refusal) {
	c := o.(*certificatesv1.CertificateSigningRequest)
	n := Named{Object: c.Name + " " + string(c.UID), User: c.Spec.Username, Request: c.Spec.Request}
	n.Usages = collect.Map(c.Spec.Usages, func(u certificatesv1.KeyUsage) string { return string(u) })
	if s := c.Spec.ExpirationSeconds; s != nil {
		n.Lifetime = time.Duration(*s) * time.Second
	}
	return k.signer.Named(ctx, n)
}

func (signingRequests) withStatus(o runtime.Object, s *Signed, r *Refusal) runtime.Object {
	c := o.(*certificatesv1.CertificateSigningRequest)
	out := &certificatesv1.CertificateSigningRequest{
		TypeMeta: typeMeta("CertificateSigningRequest"), ObjectMeta: objectRef(c.ObjectMeta), Spec: c.Spec,
		Status: certificatesv1.CertificateSigningRequestStatus{Conditions: slices.Clone(c.Status.Conditions)},
	}
	if s != nil {
		out.Status.Certificate = s.Chain
		return out
	}
	now := metav1.Now()
	out.Status.Conditions = append(out.Status.Conditions, certificatesv1.CertificateSigningRequestCondition{
		Type: certificatesv1.CertificateFailed, Status: corev1.ConditionTrue, Reason: r.Reason,
		Message: conditionMessage(r.Detail), LastUpdateTime: now, LastTransitionTime: now,
	})
	return out
}

func typeMeta(kind string) metav1.TypeMeta {
	return metav1.TypeMeta{APIVersion: certificatesv1.SchemeGroupVersion.String(), Kind: kind}
}

// objectRef returns the metadata that identifies an object and its version in an update.
func objectRef(m metav1.ObjectMeta) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: m.Namespace, Name: m.Name, UID: m.UID, ResourceVersion: m.ResourceVersion}
}

// conditionMessage bounds the text of a condition.
func conditionMessage(s string) string { return text.Shorten(s, 1000) }
