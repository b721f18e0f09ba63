package inject

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func gatewayPod(labels, annotations string) string {
	return fmt.Sprintf("{metadata: {labels: {%s}, annotations: {%s}}, spec: {containers: [{name: nginx}]}}",
		labels, annotations)
}

const httpsPorts = `chancery.dev/https-ports: "8443_9443"`

func TestOnlyInjectedContainersGetAGatewaysSecrets(t *testing.T) {
	admitted, rejection := admit(gatewayPod(httpsPorts, `chancery.dev/https-secrets: "a, b.example"`))
	if rejection != "" {
		t.Fatal(rejection)
	}
	copied, _ := admit(strings.Replace(admitted, injectedUID, "", 1))
	for _, data := range []string{admitted, copied} {
		pod, _ := decode(data)
		var got []string
		for _, v := range pod.Spec.Volumes {
			for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
				i := slices.IndexFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == v.Name })
				if v.Secret != nil && i >= 0 {
					named := slices.Contains(c.Args, "--https-cert-dir="+c.VolumeMounts[i].MountPath)
					got = append(got, fmt.Sprint(v.Secret.SecretName, " ", c.Name, " ", named))
				}
			}
		}
		want := "a chancery-init true, a chancery-proxy false, a chancery-drain true, " +
			"b.example chancery-init true, b.example chancery-proxy false, b.example chancery-drain true"
		if strings.Join(got, ", ") != want {
			t.Errorf("the Secrets are mounted as %q", got)
		}
	}
}

func TestInvalidGatewaysAreRejected(t *testing.T) {
	const secret = "chancery.dev/https-secrets: a"
	for _, x := range [][3]string{
		{httpsPorts, "", "needs both"},
		{"", secret, "needs both"},
		{"chancery.dev/https-ports: https", secret, "use ports from 1 to 65535"},
		{`chancery.dev/trusted-proxies: "17"`, "", "use a number from 0 to 16"},
		{httpsPorts, "chancery.dev/https-secrets: other/a", "not the name of a Secret"},
		{httpsPorts, `chancery.dev/https-secrets: "a` + strings.Repeat(",a", 64) + `"`, "more than 64"},
		{httpsPorts, secret + `, chancery.dev/exclude-inbound-ports: "9443"`, "would bypass the proxy"},
	} {
		if _, rejection := admit(gatewayPod(x[0], x[1])); !strings.Contains(rejection, x[2]) {
			t.Errorf("%q: the rejection is %q", x, rejection)
		}
	}
}

func TestOnlyTheProxyGetsEgressSecrets(t *testing.T) {
	admitted, _ := admit(gatewayPod("", `chancery.dev/egress-secrets: "b, a, b"`))
	copied, _ := admit(strings.Replace(admitted, injectedUID, "", 1))
	for _, data := range []string{admitted, copied} {
		pod, _ := decode(data)
		var got []string
		for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			for _, m := range c.VolumeMounts {
				for _, v := range pod.Spec.Volumes {
					if v.Name == m.Name && v.Secret != nil {
						got = append(got, c.Name, v.Secret.SecretName, m.MountPath)
					}
				}
			}
		}
		if strings.Join(got, " ") != "chancery-proxy a /etc/chancery-secrets/a chancery-proxy b /etc/chancery-secrets/b" {
			t.Errorf("the Secrets are mounted as %q", got)
		}
	}
	if _, rejection := admit(gatewayPod("", "chancery.dev/egress-secrets: ../a")); !strings.Contains(rejection, "not the name of a Secret") {
		t.Errorf("the rejection is %q", rejection)
	}
}
