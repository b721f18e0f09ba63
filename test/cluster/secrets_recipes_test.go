package cluster

import (
	"slices"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/test/internal/manual"
)

// The parts of TestSecrets that follow a recipe of the guide.

// guideObject decodes a YAML block of the guide, for an operator that the cluster lacks.
func guideObject(n *node, heading string, index int, into any) {
	n.Helper()
	n.check(yaml.Unmarshal([]byte(manual.Blocks(n, "identities/secrets.md", heading, "yaml")[index]), into))
}

func (s *secretsTest) move(n *node) {
	const heading = "Move from cert-manager's CA issuer"
	n.await("kubectl apply -f "+secretsData+"old-ca.yaml && echo 'all applied'", "all applied")
	n.sh("kubectl -n shop wait --for=condition=Ready --timeout=3m certificate --all")
	s.watch(n, "client")
	s.admit(n, "shop")
	for _, command := range []string{"create configmap", "patch certificate", "delete configmap"} {
		follow(n, heading, command)
	}
	n.await(`echo "pods=$(kubectl -n shop get pods -o name | wc -l)."`, "pods=2.")
	bundle := n.sh("kubectl get validatingwebhookconfiguration shop -o jsonpath={..caBundle}")
	if roots := rootsIn(n, bundle); len(roots) != 1 || !roots[0].Equal(currentRoots(n)[0]) {
		n.Errorf("the caBundle has %d roots, and not Chancery's alone", len(roots))
	}
	n.sh("kubectl -n shop delete issuer/old-ca certificate/old-ca secret/old-ca")
}

func (s *secretsTest) webhook(n *node) {
	follow(n, "An admission webhook", "kind: Certificate")
	n.await("kubectl apply -f "+secretsData+"webhook.yaml && echo 'all applied'", "all applied")
	s.admit(n, "hooks")
	follow(n, "An admission webhook", "kubectl -n hooks get certificaterequests")

	// A name of another namespace is refused, on the request.
	n.sh(`kubectl apply -f - <<<'{"apiVersion": "cert-manager.io/v1", "kind": "Certificate",
		"metadata": {"namespace": "shop", "name": "mistake"}, "spec": {"secretName": "mistake",
		"dnsNames": ["checker.hooks.svc"],
		"issuerRef": {"group": "chancery.dev", "kind": "ClusterIssuer", "name": "chancery"}}}'`)
	defer n.sh("kubectl -n shop delete certificate mistake")
	const request = "kubectl -n shop get certificaterequest mistake-1 -o json | jq -c '.status.conditions[]'"
	n.await(request, `"reason":"Failed"`)
	n.Log(n.sh(request + "; kubectl chancery why -n shop certificate/mistake || true"))
}

// operatorRules are the lines that CloudNativePG puts before a Cluster's pg_hba.
const operatorRules = `hostssl postgres streaming_replica all cert map=cnpg_streaming_replica
hostssl replication streaming_replica all cert map=cnpg_streaming_replica
`

func postgresRecipe(n *node) {
	const heading = "PostgreSQL under CloudNativePG"
	follow(n, heading, "kind: Certificate")
	var db struct {
		Spec struct {
			Certificates map[string]string
			PostgreSQL   struct {
				HBA   []string `json:"pg_hba"`
				Ident []string `json:"pg_ident"`
			}
		}
	}
	guideObject(n, heading, 0, &db)
	for field, mounted := range map[string]string{
		"serverTLSSecret": "db-server-tls", "serverCASecret": "db-server-tls",
		"replicationTLSSecret": "db-replication-tls", "clientCASecret": "db-replication-tls",
	} {
		if got := db.Spec.Certificates[field]; got != mounted {
			n.Errorf("the guide's %s is %q, but the test's server mounts %s", field, got, mounted)
		}
	}
	rules := db.Spec.PostgreSQL
	n.sh("kubectl -n data create configmap db --from-literal 'hba=" + operatorRules + strings.Join(rules.HBA, "\n") +
		"' --from-literal 'ident=" + strings.Join(rules.Ident, "\n") + "'")
	n.await("kubectl apply -f "+secretsData+"postgres.yaml && echo 'all applied'", "all applied")

	asApp := strings.Join(strings.Fields(manual.Blocks(n, "identities/secrets.md", heading, "text")[0]), " ")
	psql := func(pod, files, connection, query string) string {
		return "kubectl exec " + pod + ` -- sh -c '/usr/lib/postgresql/*/bin/psql "$0" -Atc "$1"' "` +
			strings.ReplaceAll(connection, "/tls/", files) + ` connect_timeout=20" "` + query + `"`
	}
	const whoAmI = "SELECT 'logged in as ' || current_user"
	asReplica := asApp + " user=streaming_replica dbname=postgres replication=true"
	n.await(psql("-n data db", "/app/", asApp, whoAmI), "logged in as app")
	n.sh(psql("-n data db", "/replication/", asReplica, "IDENTIFY_SYSTEM"))
	n.fails(psql("-n data db", "/app/", asReplica, "IDENTIFY_SYSTEM"), "certificate authentication failed")
	n.await(psql("-n other psql", "/app/", asApp, whoAmI), "certificate authentication failed")
}

func (s *secretsTest) gateway(n *node) {
	const heading = "A gateway that verifies its backends"
	follow(n, heading, "kind: Certificate")
	type references []struct{ Name string }
	var gateway struct {
		Spec struct {
			Listeners []struct {
				Hostname string
				TLS      struct{ CertificateRefs references }
			}
		}
	}
	var policy struct {
		Spec struct {
			Validation struct {
				Hostname          string
				CACertificateRefs references
			}
		}
	}
	guideObject(n, heading, 0, &gateway)
	guideObject(n, heading, 1, &policy)
	listener, validation := gateway.Spec.Listeners[0], policy.Spec.Validation
	n.await(`address() { kubectl -n $1 get service $2 -o jsonpath={.spec.clusterIP}; }
		sed -e s/LISTENER_NAME/`+listener.Hostname+`/ -e s/LISTENER_SECRET/`+listener.TLS.CertificateRefs[0].Name+`/ \
			-e s/BACKEND_NAME/`+validation.Hostname+`/ -e s/ROOTS_MAP/`+validation.CACertificateRefs[0].Name+`/ \
			-e s/WEB_IP/$(address shop web)/ -e s/OTHER_IP/$(address hooks checker)/ `+secretsData+`gateway.yaml |
			kubectl apply -f - && echo 'all applied'`, "all applied")
	s.watch(n, "gateway")
	n.await("tail -n 1 /results/impostor", "503 Service Unavailable")
	if slices.Contains(resultLines(n, "impostor"), "ok") {
		n.Error("the gateway has accepted another namespace's backend")
	}
}
