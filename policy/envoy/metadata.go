package envoy

import corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

// DecisionFields returns the fields of an access log that name the dry-run and AUDIT rules of the ECDS filters, as
// Envoy's format strings.
func DecisionFields(http bool) map[string]string {
	filter := tcpRBAC
	if http {
		filter = httpRBAC
	}
	shadow := func(key string) string { return "%DYNAMIC_METADATA(" + filter + ":" + key + ")%" }
	const rule, result = "shadow_effective_policy_id", "shadow_engine_result"
	return map[string]string{
		"audit":                shadow(audited + rule),
		"dry_run_deny":         shadow(dryRunDeny + rule),
		"dry_run_allow":        shadow(dryRunAllow + rule),
		"dry_run_allow_result": shadow(dryRunAllow + result),
	}
}

// Claims returns the claims that the JWT filter has verified, from a request's metadata, or nil.
func Claims(m *corev3.Metadata) map[string]any {
	if claims := m.GetFilterMetadata()[TokenMetadata].GetFields()[payload].GetStructValue(); claims != nil {
		return claims.AsMap()
	}
	return nil
}
