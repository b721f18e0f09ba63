package inject

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/internal/mesh/capture"
	"github.com/chancery-project/chancery/internal/policies/gateway"
)

const (
	// httpsVolume starts the names of the volumes with a gateway's certificates.
	httpsVolume = "chancery-proxy-https-"
	httpsDir    = "/etc/chancery-https/"
)

// httpsSecrets validates what a pod declares as a gateway, and returns the Secrets with its certificates.
func httpsSecrets(pod *corev1.Pod) ([]string, error) {
	edge, list := gateway.Of(pod.Labels, false), pod.Annotations[gateway.SecretsAnnotation]
	excluded, _ := capture.ParsePorts(pod.Annotations[excludeInboundPorts]) // setup reports the error
	switch {
	case edge.Err != nil || list == "" && len(edge.HTTPS) == 0:
		return nil, edge.Err
	case list == "" || len(edge.HTTPS) == 0:
		return nil, fmt.Errorf("HTTPS needs both the label %s and the annotation %s",
			gateway.HTTPSLabel, gateway.SecretsAnnotation)
	case slices.ContainsFunc(excluded, edge.Terminates):
		return nil, fmt.Errorf("a port of the label %s is also in the annotation %s, so it would bypass the proxy",
			gateway.HTTPSLabel, excludeInboundPorts)
	case strings.Count(list, ",") >= gateway.MaxCertificates:
		return nil, fmt.Errorf("annotation %s names more than %d Secrets",
			gateway.SecretsAnnotation, gateway.MaxCertificates)
	}
	names := strings.Split(list, ",")
	for i, name := range names {
		names[i] = strings.TrimSpace(name)
		if len(validation.IsDNS1123Subdomain(names[i])) > 0 {
			return nil, fmt.Errorf("annotation %s: %.80q is not the name of a Secret in the pod's namespace",
				gateway.SecretsAnnotation, name)
		}
	}
	return names, nil
}

// mountCertificates gives the Secrets to the proxy and to the containers that check them, and returns their volumes.
// The kubelet keeps these up to date.
func mountCertificates(secrets []string, containers []corev1.Container) (all []corev1.Volume) {
	for i, secret := range secrets {
		name, dir := httpsVolume+strconv.Itoa(i), httpsDir+strconv.Itoa(i)+"/"+secret
		all = append(all, corev1.Volume{
			Name: name, VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: secret}},
		})
		for j := range containers {
			c := &containers[j]
			if i == 0 && c.Name == initContainer {
				c.Args = append(c.Args, "--shared-volume")
			}
			if i == 0 && c.Name == drainContainer {
				c.Args = append(c.Args, "--bootstrap="+bootstrapFile)
				c.VolumeMounts = append(c.VolumeMounts,
					corev1.VolumeMount{Name: socketVolume, MountPath: socketDir, ReadOnly: true})
			}
			if c.Name == initContainer || c.Name == drainContainer {
				c.Args = append(c.Args, "--https-cert-dir="+dir)
			}
			if c.Name != probesContainer {
				c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: name, MountPath: dir, ReadOnly: true})
			}
		}
	}
	return all
}
