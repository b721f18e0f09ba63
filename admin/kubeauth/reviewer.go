package kubeauth

import (
	"context"
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/trust"
)

// maxSkew is how far ahead of the server's clock the API server's may be.
const maxSkew = 5 * time.Minute

// reviewer asks the API server about sessions and users.
type reviewer struct {
	requests, reviews *rest.RESTClient
}

func newReviewer(cluster *kube.API) *reviewer {
	scheme := runtime.NewScheme()
	scheme.AddKnownTypes(certificatesv1.SchemeGroupVersion, &certificatesv1.CertificateSigningRequest{})
	scheme.AddKnownTypes(authorizationv1.SchemeGroupVersion, &authorizationv1.SubjectAccessReview{})
	metav1.AddToGroupVersion(scheme, certificatesv1.SchemeGroupVersion)
	metav1.AddToGroupVersion(scheme, authorizationv1.SchemeGroupVersion)
	return &reviewer{
		requests: cluster.Group(scheme, certificatesv1.SchemeGroupVersion),
		reviews:  cluster.Group(scheme, authorizationv1.SchemeGroupVersion),
	}
}

// session returns the named request if it is a current session for this key.
func (r *reviewer) session(ctx context.Context, name string, key crypto.PublicKey, now time.Time,
) (*certificatesv1.CertificateSigningRequest, error) {
	s := new(certificatesv1.CertificateSigningRequest)
	err := r.requests.Get().Resource("certificatesigningrequests").Name(name).Do(ctx).Into(s)
	created := s.CreationTimestamp.Time
	switch {
	case apierrors.IsNotFound(err):
		return nil, refuse("admin_unknown_session", "does not exist in the server's cluster")
	case err != nil:
		return nil, unavailable(err)
	case s.Spec.SignerName != roles.SessionSigner:
		return nil, refuse("admin_wrong_signer", "is a request to another signer")
	case !trust.SameKey(key, requestKey(s.Spec.Request)):
		return nil, refuse("admin_wrong_key", "is for another key")
	case now.Sub(created) >= roles.SessionLifetime:
		return nil, refuse("admin_expired", "has expired; if it is new, check the clocks in the cluster")
	case created.Sub(now) > maxSkew:
		return nil, refuse("admin_not_yet_valid", "is from the future; check the clocks in the cluster")
	}
	return s, nil
}

func requestKey(data []byte) crypto.PublicKey {
	if block, _ := pem.Decode(data); block != nil {
		if request, err := x509.ParseCertificateRequest(block.Bytes); err == nil {
			return request.PublicKey
		}
	}
	return nil
}

// allowed reports whether a session's user has a verb on the servers.
func (r *reviewer) allowed(ctx context.Context, user certificatesv1.CertificateSigningRequestSpec, verb string,
) (bool, error) {
	review := &authorizationv1.SubjectAccessReview{Spec: authorizationv1.SubjectAccessReviewSpec{
		User: user.Username, UID: user.UID, Groups: user.Groups, Extra: map[string]authorizationv1.ExtraValue{},
		ResourceAttributes: &authorizationv1.ResourceAttributes{
			Group: roles.RBACGroup, Resource: roles.RBACResource, Verb: verb,
		},
	}}
	for key, values := range user.Extra {
		review.Spec.Extra[key] = authorizationv1.ExtraValue(values)
	}
	if err := r.reviews.Post().Resource("subjectaccessreviews").Body(review).Do(ctx).Into(review); err != nil {
		return false, unavailable(err)
	}
	return review.Status.Allowed, nil
}

func refuse(reason, problem string) error {
	return &access.Refusal{Reason: reason, Message: "the Kubernetes session " + problem}
}

func unavailable(err error) error {
	remedy := "retry once the server can reach the API server, or use the admin socket in its pod"
	if apierrors.IsForbidden(err) {
		remedy = "bind the server to the ClusterRole chancery-server-sessions"
	}
	return &access.Refusal{
		Reason: "admin_api_unavailable", Temporary: true,
		Message: fmt.Sprintf("the server cannot check your Kubernetes permissions: %v; %s", err, remedy),
	}
}
