package inject

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/policy/gateway"
)

const (
	// httpsVolume starts the names of the volumes with certificates.
	httpsVolume = "chancery-proxy-https-"
	httpsDir    = "/etc/chancery-https/"
	// egressSecrets lists the Secrets that DestinationRules and ExternalServices may name.
	egressSecrets = annotationPrefix + "egress-secrets"
)

// httpsSecrets validates what a pod declares as a gateway, and returns the Secrets with its certificates.
func httpsSecrets(pod *corev1.Pod) ([]string, error) {
	edge := gateway.Of(pod.Labels, false)
	list := pod.Annotations[gateway.SecretsAnnotation]
	excluded, _ := capture.ParsePorts(pod.Annotations[excludeInboundPorts]) // exclusionFlags reports the error
	switch {
	case edge.Err != nil || (list == "" && len(edge.HTTPS) == 0):
		return nil, edge.Err
	case list == "" || len(edge.HTTPS) == 0:
		return nil, fmt.Errorf("HTTPS needs both the label %s and the annotation %s",
			gateway.HTTPSLabel, gateway.SecretsAnnotation)
	case slices.ContainsFunc(excluded, edge.Terminates):
		return nil, fmt.Errorf("a port of the label %s is also in the annotation %s, so it would bypass the proxy",
			gateway.HTTPSLabel, excludeInboundPorts)
	}
	return secretNames(pod, gateway.SecretsAnnotation)
}

// secretNames returns the Secrets that an annotation lists.
func secretNames(pod *corev1.Pod, annotation string) (names []string, _ error) {
	list := pod.Annotations[annotation]
	if list == "" {
		return nil, nil
	}
	if strings.Count(list, ",") >= gateway.MaxCertificates {
		return nil, fmt.Errorf("annotation %s names more than %d Secrets", annotation, gateway.MaxCertificates)
	}
	for name := range strings.SplitSeq(list, ",") {
		names = append(names, strings.TrimSpace(name))
		if len(validation.IsDNS1123Subdomain(strings.TrimSpace(name))) > 0 {
			return nil, fmt.Errorf("annotation %s: %.80q is not the name of a Secret in the pod's namespace", annotation, name)
		}
	}
	return names, nil
}

func secretVolume(name, secret string) corev1.Volume {
	return corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: secret}}}
}

// mountClientSecrets gives the proxy the Secrets for its own connections, and returns their volumes.
func mountClientSecrets(secrets []string, proxy *corev1.Container) (all []corev1.Volume) {
	for i, secret := range slices.Compact(slices.Sorted(slices.Values(secrets))) {
		name := fmt.Sprint(httpsVolume, "client-", i)
		all = append(all, secretVolume(name, secret))
		proxy.VolumeMounts = append(proxy.VolumeMounts,
			corev1.VolumeMount{Name: name, MountPath: mesh.SecretsDir + secret, ReadOnly: true})
	}
	return all
}

// mountCertificates gives a gateway's Secrets to the proxy and to the two containers that check them, and returns their
// volumes. The kubelet keeps these up to date.
func mountCertificates(secrets []string, setup, proxy, helper *corev1.Container) (all []corev1.Volume) {
	if len(secrets) > 0 {
		helper.Args = append(helper.Args, "--bootstrap="+bootstrapFile)
		helper.VolumeMounts = append(helper.VolumeMounts, socketMount)
	}
	for i, secret := range secrets {
		name := httpsVolume + strconv.Itoa(i)
		dir := httpsDir + strconv.Itoa(i) + "/" + secret
		all = append(all, secretVolume(name, secret))
		setup.Args = append(setup.Args, "--https-cert-dir="+dir)
		helper.Args = append(helper.Args, "--https-cert-dir="+dir)
		for _, c := range []*corev1.Container{setup, proxy, helper} {
			c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: name, MountPath: dir, ReadOnly: true})
		}
	}
	return all
}
