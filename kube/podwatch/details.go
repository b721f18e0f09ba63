package podwatch

import (
	"maps"

	"google.golang.org/protobuf/encoding/protowire"
	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/kube"
)

// maxDetails bounds the encoded details of a pod.
const maxDetails = 16 << 10

// detailsOf encodes what Details returns, or nil if it is too large. Most replicas of a workload share the result.
func detailsOf(o *corev1.Pod) []byte {
	var kept corev1.Pod
	kept.GenerateName = o.GenerateName
	kept.OwnerReferences = o.OwnerReferences
	kept.Annotations = o.Annotations
	if _, has := o.Annotations[corev1.LastAppliedConfigAnnotation]; has {
		kept.Annotations = maps.Clone(o.Annotations)
		delete(kept.Annotations, corev1.LastAppliedConfigAnnotation)
	}
	kept.Spec.Hostname = o.Spec.Hostname
	kept.Spec.Subdomain = o.Spec.Subdomain
	for _, c := range o.Spec.Containers {
		kept.Spec.Containers = append(kept.Spec.Containers, corev1.Container{Name: c.Name, Image: c.Image})
	}
	data, err := kept.Marshal()
	if err != nil || len(data) > maxDetails {
		return nil
	}
	return data
}

// Details returns a pod with only its generateName, owners, annotations, hostname, subdomain, and the names and images
// of its containers. It is nil without Needs.Details, and if they are too large.
func (p *Pod) Details() *corev1.Pod {
	o := new(corev1.Pod)
	if data := p.details(); data == "" || o.Unmarshal([]byte(data)) != nil {
		return nil
	}
	return o
}

// HasDetails reports whether Details has a result, without decoding it.
func (p *Pod) HasDetails() bool { return p.details() != "" }

// SameDetails reports whether two records have equal Details.
func (p *Pod) SameDetails(q *Pod) bool { return p.details() == q.details() }

func (p *Pod) details() string {
	if p.optional == nil {
		return ""
	}
	return p.optional.details
}

// detailedPod is a briefPod that also has what detailsOf needs.
type detailedPod struct{ briefPod }

// Unmarshal decodes the fields that a record with details needs.
func (p *detailedPod) Unmarshal(data []byte) error {
	if err := p.briefPod.Unmarshal(data); err != nil || needsWhole(data) {
		return err
	}
	// These are the numbers of the protobuf fields.
	const metadata, generateName, spec, containers, hostname, subdomain, name, image = 1, 2, 2, 2, 16, 17, 1, 2
	p.GenerateName = string(kube.Field(kube.Field(data, metadata), generateName))
	return eachField(kube.Field(data, spec), func(n protowire.Number, field []byte) error {
		switch n {
		case hostname, subdomain:
			return p.Spec.Unmarshal(field)
		case containers:
			c := kube.Field(field, n)
			p.Spec.Containers = append(p.Spec.Containers, corev1.Container{
				Name: string(kube.Field(c, name)), Image: string(kube.Field(c, image)),
			})
		}
		return nil
	})
}
