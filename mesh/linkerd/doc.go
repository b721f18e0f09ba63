// Package linkerd serves Linkerd proxies. It validates the config group `linkerd` and runs the listener that stands in
// for Linkerd's identity and policy controllers.
//
// A Linkerd proxy that gets no answer about a port admits everyone, and one that gets none about a Service dials it in
// plaintext. So a proxy is served even with a revoked certificate, a revoked identity is sent a denial, and each
// Service has an outbound policy.
//
// # Certificates
//
// A proxy's certificate has two names: its Linkerd identity, SA.NS.serviceaccount.identity.linkerd.cluster.local, and
// its SPIFFE ID, which logs, revocations and Envoy peers use. A proxy renews after 70% of the remaining lifetime, and
// waits by the same rule after a failure. It rejects chains with ML-DSA keys, RSA-PSS signatures or URI name
// constraints.
//
// If a proxy's certificate is revoked by time, node or serial, or its issuer is tainted, the proxy keeps getting its
// policies until the certificate expires, and renews as usual. If its identity is revoked, it gets a policy that denies
// all inbound traffic, including probes, and no more outbound policies. "chancery restore" undoes that.
//
// Other proxies lose a revoked identity from each authorization that names it, by either name or as a ServiceAccount.
// An authorization that loses its last identity admits nobody. Linkerd's protocol cannot make an exception to a
// wildcard, a Namespace or a default policy, so those admit the identity until its certificate expires. After a
// restore, proxies accept the identity's revoked certificates again.
//
// # Values of Linkerd's chart
//
// With linkerd.listen and policy, the server follows these values in the ConfigMap linkerd-config:
//
//   - proxy.defaultInboundPolicy;
//   - clusterNetworks, which limits the cluster-* policies and each ServerAuthorization without networks;
//   - policyController.probeNetworks, where an empty list admits no probes;
//   - identity.issuer.issuanceLifetime, which is only reported, if it was changed and is shorter than
//     profile.defaultTTL.
//
// If the ConfigMap is missing, invalid or forbidden, the last values stay in effect, also across restarts. A server
// that has never read them gives each proxy the default policy and the cluster networks in its pod's spec, and admits
// probes from all networks. Where Linkerd's proxies run, the finding linkerd.unread reports that.
//
// The server does not read identityTrustDomain, identityTrustAnchorsPEM, identity.issuer.tls,
// identity.serviceAccountTokenProjection or egress.globalEgressNetworkNamespace. The finding policy.ignored names each
// EgressNetwork and rate limit. proxy.requireIdentityOnInboundPorts only sets a variable of the proxy, so it is not
// read either, but the annotation for the same purpose is enforced.
//
// Linkerd's own components still apply webhookFailurePolicy, proxyInjector, policyValidator, profileValidator and
// proxyInit, and the proxy's enableShutdownEndpoint, enableExternalProfiles and logHTTPHeaders.
//
// # Beside Linkerd's own programs
//
// The procedure in docs/move-in/linkerd.md works with Helm 3, Helm 4 and server-side apply. The webhook keeps the
// identity service out of the labeled Deployment through upgrades of Linkerd's chart too. To bring it back, remove the
// label and upgrade that chart. If the pods' proxy is a native sidecar, the webhook scales the Deployment to zero
// instead, and Linkerd's CLI then needs --ignore-cluster.
//
// "linkerd check" verifies the Secret linkerd-identity-issuer against the roots in that Secret or in Linkerd's values,
// although no proxy uses that issuer any more. Leave identityTrustAnchorsPEM as it is, and renew the issuer if you rely
// on that command. "linkerd multicluster check" compares the same value between clusters.
//
// "linkerd inject --manual" copies identityTrustAnchorsPEM into its output. Whenever such a pod is created, the webhook
// replaces that copy with the contents of the ConfigMap linkerd-identity-trust-roots.
//
// Chancery's pods have the label linkerd.io/control-plane-component, which the default proxyInjector.objectSelector
// exempts. So they are never injected, and are admitted while no injector runs. If you replace that selector, keep the
// expression, or label Chancery's namespaces config.linkerd.io/admission-webhooks=disabled.
//
// # Inbound policies
//
// A proxy applies its injected default policy until the server's first answer for a port. At start, that lasts until
// the proxy has its certificate and has reconnected with it, and the pod may already be ready. For a port that the pod
// does not declare, it happens on the first connection, and again after the port was idle. While the servers are down,
// such a port keeps the default.
//
// A proxy can watch 1,000 ports through each server. Requests for further ports wait.
//
// # Outbound policies
//
// The server tells a proxy which Service a cluster IP belongs to. The proxy then gets the endpoints and their
// identities from Linkerd's destination service, which also applies config.linkerd.io/opaque-ports and ServiceProfiles.
//
// A port's appProtocol, in any letter case, makes the proxy skip protocol detection: http is HTTP/1, kubernetes.io/h2c
// is HTTP/2, and every other value is opaque. The proxy refuses a connection to a TCP port that the Service does not
// declare.
//
// If the server's watch of Services breaks, proxies use plaintext for those that were created since. Until the server
// has read the Services, a proxy reaches only the addresses that it was already using.
//
// # Root rotations
//
// The gate restarts waits until the pods have restarted, or until the rotation's deadline. Proxies keep renewing
// meanwhile, and the status names up to 20 pods. The gate reads a proxy's roots from
// LINKERD2_PROXY_IDENTITY_TRUST_ANCHORS in its pod's spec, and ignores pods that trust no root of this CA. If a proxy
// gets its roots in another way, or the server does not watch pods, the gate consumers names it instead.
// Restart that proxy, and override the gate.
//
// While pods depend on a cross-certificate, "chancery rotate cross-certificate stop" names them and needs --force. The
// finding cross.ending names them from 30 days before the certificate expires.
package linkerd
