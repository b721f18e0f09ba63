package control

import (
	"testing"
	"testing/synctest"
)

func TestTypoInTheKindKeepsOrClosesARule(t *testing.T) {
	const rest = `, metadata: {name: cart, namespace: shop}, spec: {host: cart, trafficPolicy: {tls: {mode: ISTIO_MUTUAL}}}}`
	for _, typo := range []string{
		"{apiVersion: networking.istio.io/v1, kind: DestinatonRule", "{apiVersion: security.istio.io/v1, kind: DestinationRule",
	} {
		synctest.Test(t, func(t *testing.T) {
			m := startFileMesh(t)
			m.write(cartService + cartPod + typo + rest)
			if invalid := m.registry.Invalid(); len(invalid) != 1 || !invalid[0].Closed {
				t.Errorf("%s: got %+v; want a closed rule", typo, invalid)
			}
			m.write(cartService + cartPod + "{apiVersion: networking.istio.io/v1, kind: DestinationRule" + rest)
			m.write(cartService + cartPod + typo + rest)
			if invalid := m.registry.Invalid(); len(invalid) != 1 || !invalid[0].LastGood {
				t.Errorf("%s: got %+v; want the last valid version", typo, invalid)
			}
		})
	}
}
