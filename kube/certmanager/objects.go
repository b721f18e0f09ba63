package certmanager

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube"
)

// This file has the wire types. Times, durations and base64 are strings here, and integers are floats, because the API
// server accepts more spellings than Go's decoders do, and one tenant's object must not fail the list of all.

const (
	group      = "cert-manager.io"
	apiVersion = group + "/v1"
	// maxMessage bounds the text of a condition, which a tenant may have written.
	maxMessage = 1000
)

var (
	certificateKind = kube.JSONKind[certificateObject](group, "Certificate", "certificates", "v1")
	requestKind     = kube.JSONKind[requestObject](group, "CertificateRequest", "certificaterequests", "v1")
)

type certificateObject struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`

	Spec struct {
		SecretName string    `json:"secretName"`
		IssuerRef  issuerRef `json:"issuerRef"`
		Renewal    struct {
			Policy  string `json:"policy"`
			Windows []struct {
				Cron           string `json:"cron"`
				Timezone       string `json:"timezone"`
				WindowDuration string `json:"windowDuration"`
			} `json:"windows"`
		} `json:"renewal"`
	} `json:"spec"`
	Status struct {
		Conditions  conditions `json:"conditions"`
		Revision    float64    `json:"revision"`
		NotAfter    timestamp  `json:"notAfter"`
		RenewalTime timestamp  `json:"renewalTime"`
	} `json:"status"`
}

// DeepCopyObject implements runtime.Object.
func (o *certificateObject) DeepCopyObject() runtime.Object { return new(*o) }

type requestObject struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`

	Spec struct {
		IssuerRef issuerRef `json:"issuerRef"`
		Request   string    `json:"request"`
		Duration  string    `json:"duration"`
		IsCA      bool      `json:"isCA"`
		Usages    []string  `json:"usages"`
		Username  string    `json:"username"`
	} `json:"spec,omitzero"`
	Status struct {
		Conditions  conditions `json:"conditions"`
		Certificate string     `json:"certificate,omitempty"`
		CA          string     `json:"ca,omitempty"`
		FailureTime timestamp  `json:"failureTime,omitempty"`
	} `json:"status"`
}

// DeepCopyObject implements runtime.Object.
func (o *requestObject) DeepCopyObject() runtime.Object { return new(*o) }

type issuerRef struct {
	Group string `json:"group"`
	Kind  string `json:"kind"`
	Name  string `json:"name"`
}

// ours is true for every issuer in Chancery's group, so that a mistyped kind or name gets an answer.
func (r issuerRef) ours() bool { return r.Group == IssuerGroup }

type condition struct {
	Type               string    `json:"type"`
	Status             string    `json:"status"`
	LastTransitionTime timestamp `json:"lastTransitionTime,omitempty"`
	Reason             string    `json:"reason,omitempty"`
	Message            string    `json:"message,omitempty"`
	ObservedGeneration float64   `json:"observedGeneration,omitempty"`
}

func newCondition(kind string, holds bool, reason, message string) condition {
	c := condition{
		Type: kind, Status: "False", Reason: reason, Message: printable(message),
		LastTransitionTime: timestamp(text.Time(time.Now())),
	}
	if holds {
		c.Status = "True"
	}
	return c
}

func (c condition) holds() bool { return c.Status == "True" }

// refusal describes a request that the condition has stopped.
func (c condition) refusal(request string, final bool) *Refusal {
	return &Refusal{Final: final, Request: request, Message: printable(c.Message), Since: c.LastTransitionTime.time()}
}

type conditions []condition

// of returns the condition of a type, or the zero value.
func (all conditions) of(kind string) condition {
	return collect.Find(all, func(c condition) bool { return c.Type == kind })
}

// timestamp is a time in RFC 3339.
type timestamp string

// time returns zero for a missing or invalid time.
func (s timestamp) time() time.Time {
	t, _ := time.Parse(time.RFC3339, string(s))
	return t
}

func printable(message string) string {
	return text.ReplaceUnprintable(text.Shorten(message, maxMessage), ' ')
}
