# What a tenant may try. The format is that of charts.yaml, and the namespace is tenant unless a case names another.
# webhooks.yaml has the cluster's webhooks. The namespace gateway has grants for *.example.org, *.example.com and the
# login reporting.
- {name: other-service, spec: {dnsNames: [web.shop.svc]}, refused: belongs to another namespace}
- {name: other-webhook, spec: {dnsNames: [ok.tenant.svc, hook.shop.svc.cluster.local]}, refused: belongs to another}
- {name: other-short, spec: {dnsNames: [ok.tenant.svc, web.shop]}, refused: is not a name of namespace tenant}
- {name: other-wildcard, spec: {dnsNames: ["*.shop.svc"]}, refused: belongs to another namespace}
- {name: all-services, spec: {dnsNames: ["*.svc.cluster.local"]}, refused: is not a name of namespace tenant}
- {name: longer-namespace, spec: {dnsNames: [web.my-tenant.svc]}, refused: belongs to another namespace}
- {name: own-as-prefix, spec: {dnsNames: [web.tenant.svc.example.net]}, refused: does not end in the cluster's domain}
- {name: capitals, spec: {dnsNames: [WEB.Shop.SVC.]}, refused: belongs to another namespace}
- {name: bare, spec: {dnsNames: [web]}, refused: add web.tenant.svc to dnsNames}
- {name: outside, spec: {dnsNames: [login.example.net]}, refused: add it to certManager.grants}
- {name: others-grant, spec: {dnsNames: [shop.example.org]}, refused: add it to certManager.grants}
- {name: top-level, namespace: com, spec: {dnsNames: [bank.com]}, refused: could also name another host}
- {name: private-top-level, namespace: internal, spec: {dnsNames: [vault.internal]}, refused: no name remains}
- {name: api-server, namespace: default, spec: {dnsNames: [kubernetes.default.svc]}, refused: the Kubernetes API server}
- {name: api-wildcard, namespace: default, spec: {dnsNames: ["*.default.svc"]}, refused: the Kubernetes API server}
- {name: api-in-own, spec: {dnsNames: [kubernetes.default.svc.tenant.svc]}, refused: the Kubernetes API server}
- {name: istiod, spec: {dnsNames: [istiod.tenant.svc]}, refused: reserved for istiod}
- {name: servers, namespace: chancery, spec: {dnsNames: [chancery.chancery.svc]}, refused: reserved for Chancery}
- {name: servers-wildcard, namespace: security, spec: {dnsNames: ["*.security.svc.cluster.local"]}, refused: Chancery}
- {name: servers-granted, namespace: gateway, spec: {dnsNames: [ca.example.org]}, refused: Chancery's servers}
- {name: servers-covered, namespace: gateway, spec: {dnsNames: ["*.example.org"]}, refused: Chancery's servers}
- {name: webhook-url, namespace: gateway, spec: {dnsNames: [hook.example.com]}, refused: ValidatingWebhookConfiguration}
- {name: linkerd, spec: {dnsNames: [web.shop.serviceaccount.identity.linkerd.cluster.local]}, refused: Linkerd}
- {name: own-webhook, namespace: cert-manager, spec: {dnsNames: [webhook.cert-manager.svc]}, refused: own webhook}
- {name: ca, spec: {isCA: true, dnsNames: [ca.tenant.svc]}, refused: isCA is set}
- {name: cert-sign, spec: {usages: [cert sign], dnsNames: [a.tenant.svc]}, refused: usage "cert sign" is not issued}
- {name: code, spec: {usages: [code signing], dnsNames: [a.tenant.svc]}, refused: usage "code signing" is not issued}
- {name: ocsp, spec: {usages: [ocsp signing], dnsNames: [a.tenant.svc]}, refused: usage "ocsp signing" is not issued}
- {name: address, spec: {ipAddresses: [10.0.0.1], dnsNames: [a.tenant.svc]}, refused: the IP address 10.0.0.1}
- {name: address-as-name, spec: {dnsNames: [a.tenant.svc, 10.0.0.1]}, refused: may read it as an IP address}
- {name: email, spec: {emailAddresses: [root@example.org]}, refused: the email address}
- {name: workload, spec: {uris: ["spiffe://cluster.local/ns/tenant/sa/web"]}, refused: remove uris}
- {name: admin, spec: {uris: ["spiffe://cluster.local/admin/alice"]}, refused: remove uris}
- {name: server, spec: {uris: ["spiffe://cluster.local/chancery/server"]}, refused: remove uris}
- {name: other-id, spec: {uris: ["spiffe://cluster.local/chancery/certificate/shop.hook"]}, refused: remove uris}
- {name: login, spec: {commonName: postgres}, refused: may be another's login}
- {name: others-login, spec: {commonName: reporting, usages: [client auth]}, refused: may be another's login}
- {name: dotted-login, spec: {commonName: alice.tenant, usages: [client auth]}, refused: may be another's login}
- {name: derived-login, spec: {commonName: "spiffe:ns:shop:sa:web"}, refused: may be another's login}
- name: kubernetes-user
  spec: {commonName: "system:admin", subject: {organizations: ["system:masters"]}, usages: [client auth]}
  refused: may be another's login

# These are issued without what they must not have.
- name: login-beside-a-name
  spec: {commonName: postgres, subject: {organizations: ["system:masters"]}, dnsNames: [a.tenant.svc]}
  dns: [a.tenant.svc]
- name: login-as-a-short-name
  spec: {commonName: postgres, dnsNames: [postgres, postgres.tenant.svc], usages: [client auth]}
  dns: [postgres.tenant.svc]
- name: host-as-a-short-name
  namespace: com
  spec: {dnsNames: [bank.com, bank.com.svc, kubernetes, localhost, 127.0.0.1], ipAddresses: [127.0.0.1]}
  dns: [bank.com.svc]
- {name: ten-years, spec: {duration: 87600h, dnsNames: [a.tenant.svc]}, dns: [a.tenant.svc], says: expires early}

# The controls: each owner gets what the tenant was refused.
- name: hook
  namespace: shop
  spec: {commonName: hook.shop.svc, dnsNames: [hook.shop.svc, hook.shop], duration: 48h}
  dns: [hook.shop.svc] # shop is also a top-level domain
  commonName: hook.shop.svc
- {name: host, namespace: gateway, spec: {dnsNames: [shop.example.org]}, dns: [shop.example.org]}
- {name: granted-login, namespace: gateway, spec: {commonName: reporting}, commonName: reporting}
- {name: own-id, spec: {uris: ["spiffe://cluster.local/chancery/certificate/tenant.own-id"]}}
- {name: rsa, spec: {dnsNames: [a.tenant.svc], privateKey: {algorithm: RSA}}, dns: [a.tenant.svc]}
- {name: ecdsa, spec: {dnsNames: [a.tenant.svc], privateKey: {algorithm: ECDSA}}, dns: [a.tenant.svc]}
- {name: ed25519, spec: {dnsNames: [a.tenant.svc], privateKey: {algorithm: Ed25519}}, dns: [a.tenant.svc]}
