# For `policy.webhook: {listen: 0.0.0.0:9444}`. Add chancery-policy.chancery.svc to `serverNames`, and open port 9444
# in ../network.yaml. The leader maintains caBundle, also during a root rotation. To validate DestinationRules or
# Kuma's kinds too, add the rules of the chart's templates/webhook.yaml. Managed control planes often cannot reach
# port 9444 (docs/install/platforms.md): there, use 10250 in the config, in targetPort and in ../network.yaml.
apiVersion: v1
kind: Service
metadata:
  name: chancery-policy
  namespace: chancery
spec:
  selector: {app.kubernetes.io/name: chancery}
  ports:
  - {name: webhook, port: 443, targetPort: 9444}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: chancery-policy
  annotations: {admissions.enforcer/disabled: "true"}
webhooks:
- name: policy.chancery.dev
  admissionReviewVersions: [v1]
  sideEffects: None
  timeoutSeconds: 5
  # An invalid object fails closed anyway, and Fail would block urgent changes while no server runs.
  failurePolicy: Ignore
  clientConfig:
    service: {namespace: chancery, name: chancery-policy, path: /validate}
  rules:
  - apiGroups: [security.istio.io]
    apiVersions: [v1, v1beta1]
    operations: [CREATE, UPDATE]
    resources: [authorizationpolicies, peerauthentications, requestauthentications]
    scope: Namespaced
  # Validated only if the server's config has the group `linkerd`.
  - apiGroups: [policy.linkerd.io]
    apiVersions: ["*"]
    operations: [CREATE, UPDATE]
    resources:
    - servers
    - authorizationpolicies
    - meshtlsauthentications
    - networkauthentications
    - serverauthorizations
    - httproutes
    - egressnetworks
    - httplocalratelimitpolicies
    scope: Namespaced
  - apiGroups: [gateway.networking.k8s.io]
    apiVersions: ["*"]
    operations: [CREATE, UPDATE]
    resources: [httproutes, grpcroutes]
    scope: Namespaced
  matchConditions:
  - name: routes-of-servers-only
    expression: >-
      !request.kind.kind.endsWith('Route') || has(object.spec.parentRefs) &&
      object.spec.parentRefs.exists(p, has(p.kind) && p.kind.lowerAscii() == 'server')
