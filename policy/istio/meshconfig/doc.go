// Package meshconfig parses the parts of Istio's mesh config that affect policies: the root namespace, the trust domain
// and its aliases, path normalization, mesh mTLS, and external authorizers.
//
// Other fields are reported and ignored. An unusable authorizer is kept and marked invalid, so that requests which need
// it are denied.
//
// # Settings that are not applied
//
// The finding policy.ignored reports inboundTrafficPolicy, tlsDefaults, meshMTLS.ecdhCurves, discoverySelectors,
// defaultServiceExportTo, defaultDestinationRuleExportTo, serviceEntryVisibility, serviceSettings and
// serviceScopeConfigs. Of defaultConfig, it reports connectionSettings, gatewayTopology and proxyHeaders. It also
// reports outboundTrafficPolicy, if mesh.enforceRegistryOnly is false. istiod still applies all of them to its
// own proxies.
package meshconfig
