package meshconfig

import (
	"fmt"
	"strings"
	"testing"

	meshconfig "istio.io/api/mesh/v1alpha1"

	"github.com/chancery-project/chancery/test/fields"
)

func TestEverySettingIsAppliedOrReported(t *testing.T) {
	table := fields.Table{}
	for class, paths := range map[fields.Class]string{
		fields.Enforced: `rootNamespace trustDomain trustDomainAliases pathNormalization.normalization extensionProviders.*
			meshMTLS.minProtocolVersion meshMTLS.cipherSuites`,
		fields.Reported: `outboundTrafficPolicy.* inboundTrafficPolicy.* tlsDefaults.* meshMTLS.ecdhCurves
			discoverySelectors.* defaultServiceExportTo defaultDestinationRuleExportTo serviceSettings.*
			serviceScopeConfigs.* serviceEntryVisibility.* defaultConfig.gatewayTopology.* defaultConfig.proxyHeaders.*
			defaultConfig.connectionSettings.*`,
		// Chancery always does what enableAutoMtls and verifyCertificateAtClient ask for.
		fields.Irrelevant: `proxyListenPort proxyInboundListenPort proxyHttpPort connectTimeout hboneIdleTimeout
			protocolDetectionTimeout tcpKeepalive.* ingressClass ingressService ingressControllerMode ingressSelector
			enableTracing accessLogFile accessLogFormat accessLogEncoding enableEnvoyAccessLogService
			disableEnvoyListenerLog defaultConfig.* configSources.* enableAutoMtls caCertificates.* certificates.* ca.*
			defaultVirtualServiceExportTo localityLbSetting.* zoneAwareLbSetting.* dnsRefreshRate h2UpgradePolicy
			inboundClusterStatName outboundClusterStatName enablePrometheusMerge verifyCertificateAtClient
			defaultProviders.* defaultHttpRetryPolicy.* defaultInboundHttpRetryPolicy.*
			defaultTrafficPolicy.connectionPool.* defaultTrafficPolicy.outlierDetection.*`,
	} {
		for path := range strings.FieldsSeq(paths) {
			table[path] = class
		}
	}
	paths := fields.Proto(new(meshconfig.MeshConfig).ProtoReflect().Descriptor())
	table.Check(t, paths)
	for _, path := range paths {
		if table.Class(path) == fields.Enforced {
			continue
		}
		c, err := Read([]byte(strings.ReplaceAll(path, ".", ": {") + ": x" + strings.Repeat("}", strings.Count(path, "."))))
		if err != nil || len(c.Unenforced) > 0 != (table.Class(path) == fields.Reported) {
			t.Errorf("%s: %+v, %v", path, c, err)
		}
	}
}

func TestSettingsThatDoNotApplyAsWritten(t *testing.T) {
	for text, want := range map[string]string{
		"meshMTLS: {minProtocolVersion: TLSV1_3}":  "true []",
		"meshMTLS: {minProtocolVersion: 1.3}":      "true [meshMTLS: is invalid, so only TLS 1.3",
		"meshMTLS: {cipherSuites: [RC4]}":          "true [meshMTLS: is invalid",
		"meshMTLS: {minProtocolVersion: }":         "false [meshMTLS.minProtocolVersion: has no value, so TLSV1_2 applies]",
		"meshMTLS: {minVersion: TLSV1_3}":          "false [meshMTLS.minVersion: is unknown",
		"meshMtls: {minProtocolVersion: TLSV1_3}":  "false [meshMtls: is unknown",
		"outboundTrafficPolicy: {mode: ALLOW_ANY}": "false []",
	} {
		c, err := Read([]byte(text))
		if err != nil || !strings.HasPrefix(fmt.Sprint(c.TLS.Only13(), c.Unenforced), want) {
			t.Errorf("%s: %+v, %v", text, c, err)
		}
	}
}
