package main

import (
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"net/http"

	config "github.com/cert-manager/cert-manager/internal/apis/config/webhook"
	"github.com/cert-manager/cert-manager/internal/webhook"
	"github.com/cert-manager/cert-manager/pkg/webhook/admission"
	"k8s.io/client-go/util/cert"
	"k8s.io/klog/v2"
)

// serveWebhook serves cert-manager's admission plugins. Its own server would listen on every address.
func serveWebhook(kubeconfig string) (url string, roots []byte) {
	s := must(webhook.NewCertManagerWebhookServer(klog.Background(), config.WebhookConfiguration{KubeConfig: kubeconfig}))
	mux := http.NewServeMux()
	mux.Handle("/mutate", admission.NewCustomMutationWebhook(s.MutationWebhook))
	mux.Handle("/validate", admission.NewCustomValidationWebhook(s.ResourceScheme, s.ValidationWebhook))
	chain, key, err := cert.GenerateSelfSignedCertKey("127.0.0.1", nil, nil)
	check(err)
	listener := must(tls.Listen("tcp", "127.0.0.1:0", &tls.Config{
		Certificates: []tls.Certificate{must(tls.X509KeyPair(chain, key))}, NextProtos: []string{"h2", "http/1.1"},
	}))
	go func() { check(http.Serve(listener, mux)) }()
	return "https://" + listener.Addr().String(), chain
}

// webhookConfigurations returns what makes the API server call the webhook, for the same requests as in an installation
// from cert-manager's chart.
func webhookConfigurations(url string, roots []byte) []byte {
	return fmt.Appendf(nil, `
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: cert-manager-webhook}
webhooks:
- name: webhook.cert-manager.io
  rules: [{apiGroups: [cert-manager.io], apiVersions: [v1], operations: [CREATE], resources: [certificaterequests]}]
  admissionReviewVersions: [v1]
  sideEffects: None
  timeoutSeconds: 30
  clientConfig: {url: "%[1]s/mutate", caBundle: %[2]s}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: cert-manager-webhook}
webhooks:
- name: webhook.cert-manager.io
  namespaceSelector:
    matchExpressions: [{key: cert-manager.io/disable-validation, operator: NotIn, values: ["true"]}]
  rules: [{apiGroups: [cert-manager.io], apiVersions: [v1], operations: [CREATE, UPDATE], resources: ["*/*"]}]
  admissionReviewVersions: [v1]
  sideEffects: None
  timeoutSeconds: 30
  clientConfig: {url: "%[1]s/validate", caBundle: %[2]s}
`, url, base64.StdEncoding.EncodeToString(roots))
}
