package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log"
	"strings"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/yaml"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/clientcmd/api"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// rights has what the three programs need. As with cert-manager's chart, they approve only for its own issuers.
const rights = `
apiVersion: v1
kind: Namespace
metadata: {name: cert-manager}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: cert-manager, namespace: cert-manager}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: cert-manager}
rules:
- apiGroups: [cert-manager.io]
  resources: [certificates, certificates/status, certificates/finalizers, certificaterequests,
    certificaterequests/status, certificaterequests/finalizers, issuers, issuers/status, clusterissuers,
    clusterissuers/status]
  verbs: [get, list, watch, create, update, patch, delete]
- apiGroups: [cert-manager.io]
  resources: [signers]
  resourceNames: [issuers.cert-manager.io/*, clusterissuers.cert-manager.io/*]
  verbs: [approve]
- {apiGroups: [""], resources: [secrets, events], verbs: [get, list, watch, create, update, patch, delete]}
- {apiGroups: [authorization.k8s.io], resources: [subjectaccessreviews], verbs: [create]}
- apiGroups: [admissionregistration.k8s.io, apiregistration.k8s.io, apiextensions.k8s.io]
  resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations, apiservices, customresourcedefinitions]
  verbs: [get, list, watch, update, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: cert-manager}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cert-manager}
subjects: [{kind: ServiceAccount, name: cert-manager, namespace: cert-manager}]
`

// cluster is a cluster admin's client.
type cluster struct {
	config *rest.Config
	client client.Client
}

func connect(kubeconfig string) cluster {
	config := must(clientcmd.BuildConfigFromFlags("", kubeconfig))
	config.QPS = -1
	check(rest.LoadTLSFiles(config))
	return cluster{config, must(client.New(config, client.Options{}))}
}

// apply applies the objects of a YAML stream.
func (c cluster) apply(ctx context.Context, manifest []byte) {
	for decoder := yaml.NewYAMLOrJSONDecoder(bytes.NewReader(manifest), 4096); ; {
		var o unstructured.Unstructured
		err := decoder.Decode(&o.Object)
		if errors.Is(err, io.EOF) {
			return
		}
		check(err)
		if o.Object != nil {
			check(c.client.Apply(ctx, client.ApplyConfigurationFromUnstructured(&o), client.ForceOwnership,
				client.FieldOwner("install")))
		}
	}
}

// writeKubeconfig writes the kubeconfig of cert-manager's service account, and returns its path.
func (c cluster) writeKubeconfig(ctx context.Context, path string) string {
	request := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{ExpirationSeconds: new(int64(86400))}}
	token := must(kubernetes.NewForConfigOrDie(c.config).CoreV1().ServiceAccounts("cert-manager").
		CreateToken(ctx, "cert-manager", request, metav1.CreateOptions{}))
	check(clientcmd.WriteToFile(api.Config{
		Clusters: map[string]*api.Cluster{"test": {
			Server: c.config.Host, CertificateAuthorityData: c.config.CAData, TLSServerName: c.config.ServerName,
		}},
		AuthInfos:      map[string]*api.AuthInfo{"test": {Token: token.Status.Token}},
		Contexts:       map[string]*api.Context{"test": {Cluster: "test", AuthInfo: "test"}},
		CurrentContext: "test",
	}, path))
	return path
}

// awaitWebhook waits until the API server serves the CRDs, and the webhook refuses a Certificate without names.
func (c cluster) awaitWebhook(ctx context.Context) {
	probe := unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "cert-manager.io/v1", "kind": "Certificate",
		"metadata": map[string]any{"name": "probe", "namespace": "cert-manager"},
		"spec":     map[string]any{"secretName": "probe", "issuerRef": map[string]any{"name": "none"}},
	}}
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(100 * time.Millisecond) {
		err := c.client.Create(ctx, probe.DeepCopy(), client.DryRunAll)
		if err != nil && strings.Contains(err.Error(), "denied the request") {
			return
		}
		if ctx.Err() != nil || time.Now().After(deadline) {
			log.Fatalf("the API server does not call the webhook: %v", err)
		}
	}
}
