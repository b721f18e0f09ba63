# cert-manager's own CA issuer, and a namespace whose server, client and webhook have its certificates.
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Namespace, metadata: {name: shop}}
- apiVersion: cert-manager.io/v1
  kind: Issuer
  metadata: {name: self-signed, namespace: shop}
  spec: {selfSigned: {}}
- apiVersion: cert-manager.io/v1
  kind: Certificate
  metadata: {name: old-ca, namespace: shop}
  spec: {secretName: old-ca, isCA: true, commonName: old-ca, issuerRef: {name: self-signed}}
- apiVersion: cert-manager.io/v1
  kind: Issuer
  metadata: {name: old-ca, namespace: shop}
  spec: {ca: {secretName: old-ca}}
- apiVersion: cert-manager.io/v1
  kind: Certificate
  metadata: {name: web, namespace: shop}
  spec: {secretName: web-tls, dnsNames: [web.shop.svc, web.shop.svc.cluster.local], issuerRef: {name: old-ca}}
- apiVersion: cert-manager.io/v1
  kind: Certificate
  metadata: {name: client, namespace: shop}
  spec:
    secretName: client-tls
    dnsNames: [client.shop.svc]
    usages: [digital signature, client auth]
    privateKey: {algorithm: ECDSA}
    issuerRef: {name: old-ca}
- apiVersion: v1
  kind: Service
  metadata: {name: web, namespace: shop}
  spec: {selector: {app: web}, ports: [{name: https, port: 443, targetPort: 8443}, {name: mutual, port: 9443}]}
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: web, namespace: shop}
  spec:
    selector: {matchLabels: {app: web}}
    template:
      metadata: {labels: {app: web}}
      spec:
        volumes: [{name: tls, secret: {secretName: web-tls}}]
        containers:
        - name: app
          image: images.test/secrets:1
          args: [serve]
          readinessProbe: {httpGet: {scheme: HTTPS, port: 8443}, periodSeconds: 1, timeoutSeconds: 10}
          volumeMounts: [{name: tls, mountPath: /tls}]
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: client, namespace: shop}
  spec:
    selector: {matchLabels: {app: client}}
    template:
      metadata: {labels: {app: client}}
      spec:
        volumes: [{name: tls, secret: {secretName: client-tls}}, {name: results, hostPath: {path: /results}}]
        containers:
        - name: app
          image: images.test/secrets:1
          args: [call, client, "https://web.shop.svc.cluster.local.:9443"]
          volumeMounts: [{name: tls, mountPath: /tls}, {name: results, mountPath: /results}]
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingWebhookConfiguration
  metadata: {name: shop, annotations: {cert-manager.io/inject-ca-from: shop/web}}
  webhooks:
  - name: shop.example.org
    admissionReviewVersions: [v1]
    sideEffects: None
    objectSelector: {matchLabels: {hooked: shop}}
    rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [configmaps]}]
    clientConfig: {service: {namespace: shop, name: web}}
