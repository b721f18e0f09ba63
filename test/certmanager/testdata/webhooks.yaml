# The webhooks that hostile.yaml assumes. They have no rules, so the API server never calls them.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: cases, annotations: {cert-manager.io/inject-ca-from: shop/hook}}
webhooks:
- name: service.example.org
  clientConfig: {service: {namespace: shop, name: hook}}
  admissionReviewVersions: [v1]
  sideEffects: None
- name: url.example.org
  clientConfig: {url: "https://hook.example.com"}
  admissionReviewVersions: [v1]
  sideEffects: None
- name: webhook.cert-manager.io
  clientConfig: {service: {namespace: cert-manager, name: webhook}}
  admissionReviewVersions: [v1]
  sideEffects: None
