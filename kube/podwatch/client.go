package podwatch

import (
	"bytes"
	"net/http"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/reload"
	"github.com/chancery-project/chancery/kube/volumes"
)

// Client reads the pods of one API server.
type Client struct {
	brief, detailed, whole decoder // for briefPod, detailedPod and corev1.Pod
	api                    *kube.API
}

// decoder is a client that decodes the events of a watch into one type.
type decoder struct {
	client rest.Interface
	scheme *runtime.Scheme
	object runtime.Object
}

// NewClient returns a Client. It sends no request.
func NewClient(cfg *rest.Config, transport *http.Client) (c Client, err error) {
	c.brief.object = &briefPod{}
	c.detailed.object = &detailedPod{}
	c.whole.object = &corev1.Pod{}
	for _, d := range []*decoder{&c.brief, &c.detailed, &c.whole} {
		d.scheme = runtime.NewScheme()
		d.scheme.AddKnownTypeWithName(corev1.SchemeGroupVersion.WithKind("Pod"), d.object)
		d.scheme.AddKnownTypes(corev1.SchemeGroupVersion, &corev1.PodList{})
		metav1.AddToGroupVersion(d.scheme, corev1.SchemeGroupVersion)
		d.client, err = kube.Group(cfg, transport, d.scheme, corev1.SchemeGroupVersion)
		if err != nil {
			return Client{}, err
		}
	}
	c.api, err = kube.NewAPI(cfg, transport)
	return c, err
}

// briefPod is a pod that skips its containers, volumes and managed fields when it is decoded from protobuf. They make
// up most of a pod.
type briefPod struct{ corev1.Pod }

// needsWhole reports whether an encoded pod must be decoded in full, because its record depends on its volumes and
// containers. That is so for a pending pod with a volume of the driver (see waitOf), for any pod with a volume of files
// (see volumes.Use), for one whose proxy has exited, and for one with the annotation of package reload. A running pod
// that is merely injected has no such volume. The search for substrings may say yes too often, which is harmless.
func needsWhole(data []byte) bool {
	const metadata, spec, status, phase = 1, 2, 3, 1 // protobuf field numbers
	if bytes.Contains(kube.Field(data, metadata), []byte(reload.Annotation)) ||
		hasExitedSidecar(kube.Field(data, status)) {
		return true
	}
	if string(kube.Field(kube.Field(data, status), phase)) == string(corev1.PodPending) {
		return bytes.Contains(data, []byte(volumes.Driver))
	}
	body := kube.Field(data, spec)
	has := func(s string) bool { return bytes.Contains(body, []byte(s)) }
	return has(volumes.Driver) && (has(volumes.PEM) || has(volumes.PKCS12))
}

// Unmarshal decodes the fields that a record needs. The numbers are those of Kubernetes' protobuf messages.
func (p *briefPod) Unmarshal(data []byte) error {
	if needsWhole(data) {
		return p.Pod.Unmarshal(data)
	}
	return eachField(data, func(n protowire.Number, field []byte) error {
		body := kube.Field(field, n)
		switch n {
		case 1: // name, namespace, uid, resourceVersion, the two timestamps, labels, annotations, ownerReferences
			return decodeOnly(body, p.ObjectMeta.Unmarshal, 1, 3, 5, 6, 8, 9, 11, 12, 13)
		case 2: // serviceAccountName, nodeName, hostNetwork
			return decodeOnly(body, p.Spec.Unmarshal, 8, 10, 11)
		case 3: // phase, podIP, podIPs, and the condition Ready
			return eachField(body, func(n protowire.Number, field []byte) error {
				if n == 1 || n == 6 || n == 12 || (n == 2 && string(kube.Field(kube.Field(field, 2), 1)) == "Ready") {
					return p.Status.Unmarshal(field)
				}
				return nil
			})
		}
		return nil
	})
}

// decodeOnly passes each wanted field of a message to merge, a generated Unmarshal method that adds it to its receiver.
func decodeOnly(message []byte, merge func([]byte) error, wanted ...protowire.Number) error {
	return eachField(message, func(n protowire.Number, field []byte) error {
		if slices.Contains(wanted, n) {
			return merge(field)
		}
		return nil
	})
}

// eachField calls visit with the number and the encoding, including the tag, of each field of a protobuf message.
func eachField(message []byte, visit func(protowire.Number, []byte) error) error {
	for len(message) > 0 {
		n, _, size := protowire.ConsumeField(message)
		if size < 0 {
			return protowire.ParseError(size)
		}
		if err := visit(n, message[:size]); err != nil {
			return err
		}
		message = message[size:]
	}
	return nil
}
